// Runs one tick of a job with a stored schedule in a JDBC program. See doc/job-rules.md.

import java.sql.Connection;
import java.sql.DriverManager;
import java.sql.PreparedStatement;
import java.sql.ResultSet;
import java.sql.SQLException;
import java.time.OffsetDateTime;

public final class ScheduledJob {
	/**
	 * The work must commit what it writes. If the lock is lost, the connection's next statement fails
	 * with ZK001. Work elsewhere continues, so present the fencing token there. Begin each transaction
	 * with SELECT zk_fencing_token(name), or guard the tables.
	 */
	public interface Work {
		void run(Connection connection, OffsetDateTime tick, long token) throws Exception;
	}

	/**
	 * Runs the work if a tick is open. Returns "done", or why nothing ran. Call this on every host, more
	 * often than the job is due, with the host's name as the caller.
	 */
	public static String runDue(String url, String name, String caller, Work work) throws Exception {
		// Closing the connection ends the attempt, whatever has happened. A pool would keep it open.
		try (Connection connection = DriverManager.getConnection(url);
				PreparedStatement begin = connection.prepareStatement("SELECT outcome, tick, token FROM zk_job_begin(?, ?)")) {
			begin.setString(1, name);
			begin.setString(2, caller);
			ResultSet row = begin.executeQuery();
			row.next();
			if (!row.getString("outcome").equals("started"))
				return row.getString("outcome");
			try {
				work.run(connection, row.getObject("tick", OffsetDateTime.class), row.getLong("token"));
			} catch (Exception error) {
				// All servers see this text, so it ends before a quoted value or a detail.
				String text = error.toString().split("[^\\w :.$]", 2)[0];
				// zk_jobs shows a failure even if this report is lost.
				try {
					end(connection, name, text);
				} catch (SQLException reportError) {
					error.addSuppressed(reportError);
				}
				throw error;
			}
			end(connection, name, null);
			return "done";
		}
	}

	private static void end(Connection connection, String name, String error) throws SQLException {
		try (PreparedStatement end = connection.prepareStatement("SELECT zk_job_end(?, ?)")) {
			end.setString(1, name);
			end.setString(2, error);
			end.execute();
		}
	}
}
