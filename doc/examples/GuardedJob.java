// Run work under a lock with JDBC, and repeat it after a loss. See doc/applications.md.
//
// For the procedures, write CALL zk_lock_wait(?). By default the driver turns the escape syntax
// {call ...} into a SELECT, which fails.

import java.sql.Connection;
import java.sql.PreparedStatement;
import java.sql.SQLException;
import javax.sql.DataSource;

class GuardedJob {
	interface Work {
		void run(Connection connection) throws SQLException;
	}

	static void run(DataSource source, Work work) throws SQLException {
		for (int attempt = 1;; attempt++) {
			// With pgJDBC and HikariCP, close() rolls back an unfinished transaction.
			try (Connection connection = source.getConnection();
				PreparedStatement lock = connection.prepareStatement("SELECT zk_xact_lock_acquire(?)")) {
				connection.setAutoCommit(false);
				lock.setString(1, "billing/nightly");
				lock.execute();
				work.run(connection);
				connection.commit();
				return;
			} catch (SQLException e) {
				String state = String.valueOf(e.getSQLState());
				boolean lost = state.equals("ZK001") || state.startsWith("08");
				if (!lost || attempt == 3)
					throw e;
			}
		}
	}
}
