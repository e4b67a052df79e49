// Runs doc/examples/ScheduledJob.java for 313_job_client_examples.pl: java RunScheduledJob URL CALLER.

import java.sql.Connection;
import java.sql.SQLException;
import java.sql.Statement;
import java.time.OffsetDateTime;
import java.util.Scanner;

public class RunScheduledJob {
	private static final Scanner input = new Scanner(System.in);

	private static void work(Connection connection, OffsetDateTime tick, long token) throws SQLException {
		System.out.println("working " + tick.toEpochSecond() + " " + token);
		String next = input.nextLine();
		try (Statement statement = connection.createStatement()) {
			if (!next.isEmpty())
				statement.execute(next);
		}
	}

	public static void main(String[] args) throws Exception {
		while (input.hasNextLine()) {
			try {
				System.out.println(ScheduledJob.runDue(args[0], input.nextLine(), args[1], RunScheduledJob::work));
			} catch (SQLException e) {
				System.out.println("error " + e.getSQLState());
			}
		}
	}
}
