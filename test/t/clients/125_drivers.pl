# CALL zk_lock_wait from programs, by their drivers: psycopg and JDBC in autocommit get the token, and
# in a transaction, which both begin by themselves, an error that says what to do.
#
# Either coordinator will do.

use strict;
use warnings;

use Test::More;
use PostgreSQL::Test::Utils;
use ZkTest;

my $zk = coordinator(tick => 500)->start;
# JDBC knows no Unix sockets
my $node = zk_server('a', $zk, conf => "listen_addresses = '127.0.0.1'\n");
my $port = $node->port;
my $dir = PostgreSQL::Test::Utils::tempdir_short();

# What each says of: a CALL with parameters, the lock, a CALL in a transaction, and the hint of that
my $said = qr/^token \d+\nheld true\nstate 25001\nHINT:  Call it before BEGIN, with autocommit enabled; or use zk_lock_acquire\.$/mi;

my $python = (grep { system("$_ -c 'import psycopg2' 2>/dev/null") == 0 } qw(/usr/bin/python3 python3))[0];
SKIP:
{
	skip 'no Python with psycopg2 (package python3-psycopg2)', 2 unless defined $python;
	append_to_file("$dir/wait.py", <<"END");
import psycopg2
c = psycopg2.connect(host='127.0.0.1', port=$port, dbname='postgres', user='@{[ scalar getpwuid $< ]}')
c.autocommit = True
cursor = c.cursor()
cursor.execute('CALL zk_lock_wait(%s, timeout => %s)', ('python', '5 s'))
print('token', cursor.fetchone()[0])
cursor.execute("SELECT zk_lock_is_held('python')")
print('held', cursor.fetchone()[0])
c.autocommit = False
try:
    cursor.execute('CALL zk_lock_wait(%s)', ('python',))
except psycopg2.Error as e:
    print('state', e.pgcode)
    print('HINT: ', e.diag.message_hint)
END
	my ($out, $err) = run_command([ $python, "$dir/wait.py" ]);
	like($out, $said, 'psycopg_waits_by_call_in_autocommit');
	is($err, '', 'and complains of nothing');
}

my $driver = '/usr/share/java/postgresql.jar';
SKIP:
{
	skip 'no JDBC driver or no Java compiler (packages libpostgresql-jdbc-java, default-jdk-headless)', 2
	  unless -e $driver && system('java --list-modules 2>/dev/null | grep -q jdk.compiler') == 0;
	append_to_file("$dir/Wait.java", <<"END");
import java.sql.*;

class Wait {
	static Connection connect(String more) throws SQLException {
		return DriverManager.getConnection("jdbc:postgresql://127.0.0.1:$port/postgres?user=@{[ scalar getpwuid $< ]}" + more);
	}

	static String wait(Connection c, String call) {
		try (PreparedStatement s = c.prepareStatement(call)) {
			s.setString(1, "java");
			ResultSet r = s.executeQuery();
			r.next();
			return "token " + r.getLong(1);
		} catch (SQLException e) {
			return "state " + e.getSQLState() + "\\n" + e.getMessage().replaceAll("(?s).*(?=Hint:)", "").replace("Hint:", "HINT: ");
		}
	}

	public static void main(String[] args) throws SQLException {
		Connection c = connect("");
		System.out.println(wait(c, "CALL zk_lock_wait(?)"));
		ResultSet r = c.createStatement().executeQuery("SELECT zk_lock_is_held('java')");
		r.next();
		System.out.println("held " + r.getBoolean(1));
		c.setAutoCommit(false);
		System.out.println(wait(c, "CALL zk_lock_wait(?)"));
		c.rollback();
		c.setAutoCommit(true);
		System.out.println("escaped " + wait(c, "{call zk_lock_wait(?)}").startsWith("token"));
	}
}
END
	my ($out, $err) = run_command([ 'java', '-Xmx128m', '-XX:+UseSerialGC', '-XX:TieredStopAtLevel=1', '-cp', $driver, "$dir/Wait.java" ]);
	like($out, $said, 'jdbc_waits_by_call_in_autocommit') or diag $err;
	like($out, qr/^escaped false$/m, 'documented: {call …} is made a SELECT, which fails');
}

$node->stop;
done_testing();
