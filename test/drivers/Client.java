// Runs the commands of ZkDriver.pm on the HikariCP pool of doc/examples: java Client URL.

import com.zaxxer.hikari.HikariConfig;
import java.sql.CallableStatement;
import java.sql.Connection;
import java.sql.PreparedStatement;
import java.sql.ResultSet;
import java.sql.SQLException;
import java.sql.Types;
import java.util.Scanner;
import javax.sql.DataSource;

public class Client {
	private static DataSource pool;
	private static Connection connection;

	private static String query(String[] words) throws SQLException {
		try (PreparedStatement statement = connection.prepareStatement(words[1])) {
			if (words.length > 2)
				statement.setString(1, words[2]);
			ResultSet result = statement.executeQuery();
			result.next();
			return String.valueOf(result.getObject(1));
		}
	}

	private static String callproc(String[] words) throws SQLException {
		String function = words[1];
		try (CallableStatement statement = connection.prepareCall("{? = call " + function + (words.length > 2 ? "(?)}" : "()}"))) {
			statement.registerOutParameter(1, function.endsWith("acquire") ? Types.BIGINT : function.endsWith("all") ? Types.INTEGER : Types.BOOLEAN);
			if (words.length > 2)
				statement.setString(2, words[2]);
			statement.execute();
			return String.valueOf(statement.getObject(1));
		}
	}

	private static String run(String[] words) throws SQLException {
		switch (words[0]) {
			case "borrow" -> connection = pool.getConnection();
			case "release" -> connection.close();
			case "begin" -> connection.setAutoCommit(false);
			case "commit" -> {
				connection.commit();
				connection.setAutoCommit(true);
			}
			case "rollback" -> {
				connection.rollback();
				connection.setAutoCommit(true);
			}
			case "callproc" -> {
				return callproc(words);
			}
			default -> {
				return query(words);
			}
		}
		return "ok";
	}

	public static void main(String[] args) {
		HikariConfig config = new HikariConfig();
		config.setJdbcUrl(args[0]);
		config.setMaximumPoolSize(1);
		pool = new LockReleasingDataSource(config);
		for (Scanner input = new Scanner(System.in); input.hasNextLine();) {
			try {
				System.out.println(run(input.nextLine().split("\t")));
			} catch (SQLException e) {
				System.out.println("error " + (e.getSQLState() == null ? "none " : e.getSQLState() + " ") + e.toString().replace('\n', ' '));
			}
		}
	}
}
