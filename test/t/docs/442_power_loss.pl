# The job of doc/job-commands.md meets each failure of "When a machine fails" in doc/operations.md, in the middle
# of a transaction, and each account is billed once. This gives the times of that section. Meanwhile, connections
# with each of the manual's TCP values survive an outage of 30 s. The cases "remote" have no setting, and
# do the work with one statement of zk_job_run_remote.
#
# The cases run side by side, each with its own databases and job. The file runs in its own network namespace,
# where nftables drops the packets.
#
# The file asserts those times, so it runs alone.
#
# Either coordinator will do.

use strict;
use warnings;

BEGIN
{
	my $prepare = 'ip link set lo up && nft add table inet faults && exec "$@"';
	my @isolate = (qw(unshare --map-current-user --keep-caps --net sh -c), $prepare, 'sh');
	local $ENV{PATH} = "$ENV{PATH}:/usr/sbin";
	exec @isolate, 'env', 'ZKLOCK_ISOLATED=1', $^X, (map { "-I$_" } @INC), $0
	  if !$ENV{ZKLOCK_ISOLATED} && system(@isolate, 'true') == 0;
}

use PostgreSQL::Test::Utils qw(append_to_file system_or_bail);
use Test::More;
use Time::HiRes qw(sleep time);
use ZkHosts qw(require_packages on_host shell create_cluster configure installed_server);
use ZkManual qw(named_blocks);
use ZkPooler qw(has_pgbouncer start_pgbouncer);
use ZkTarget qw(run_file);
use ZkTest;

plan skip_all => 'this user cannot filter packets in a network namespace' unless $ENV{ZKLOCK_ISOLATED};
plan skip_all => 'no pgbouncer' unless has_pgbouncer();
require_packages();    # pg_cron and openssl

my %block = named_blocks('test/perl/billing.md', map { "doc/$_.md" } qw(job-commands operations fencing-rules install applications));
my $zk = coordinator(tick => 500, proxy => 1)->start;
my %node = map { ($_ => installed_server($_, $zk)) } qw(pg1 pg2 pg3);
foreach my $host (qw(pg2 pg3))
{
	configure($host, "zklock.hosts = '" . $zk->direct_hosts . "'\n");
	$node{$host}->restart;
}
my $ledger = $node{ledger} = create_cluster('ledger', remote => 1);
shell('ledger', $block{'billing-access'} =~ s/'\*'/0.0.0.0/r);
system_or_bail('nft', 'add chain inet faults input { type filter hook input priority 0; }');

sub drop { my ($match) = @_; return system_or_bail('nft', "add rule inet faults input $match drop"); }

# A job starts on pg1, which fails, or on pg3, which does not. pg2 takes over. The first server reaches the ledger
# at an address that falls silent, that goes on answering, or that is silent for 115 s.
my ($SILENT, $ANSWERS, $RETURNS) = map { "127.0.0.$_" } 2 .. 4;

# The job works locally at the failure, unless it "waits" on the ledger. "Off" is zklock.end_former_writer,
# "role" has settings on the ledger, and "limit" is the seconds until pg2 has finished.
my %defaults = (host => 'pg1', address => $SILENT, limit => 20, role => '');
my %case = (
	idle => {},
	busy => { waits => 1 },
	statement => { waits => 1 },
	managed => { role => 'ALTER ROLE clerk SET tcp_keepalives_idle = 300' },
	frozen => { address => $ANSWERS },
	pooler => {},
	off_idle => { off => 1, limit => 150 },
	off_statement => { off => 1, limit => 150, waits => 1 },
	off_frozen => { off => 1, limit => 150, address => $ANSWERS, role => $block{'idle-limit'} =~ s/10min/1min/r },
	role_busy => { off => 1, limit => 150, waits => 1, role => $block{timeouts} },
	role_statement => { off => 1, limit => 150, waits => 1, role => $block{timeouts} },
	dead_target => { host => 'pg3', limit => 120, waits => 1 },
	outage => { host => 'pg3', limit => 120, waits => 1, address => $RETURNS },
	frozen_target => { host => 'pg3', limit => 80, waits => 1, address => $ANSWERS },
	remote_busy => { remote => 1, waits => 1 },
	remote_frozen => { remote => 1, waits => 1, address => $ANSWERS },
	remote_statement => { remote => 1, waits => 1 },
	remote_dead_target => { remote => 1, host => 'pg3', limit => 120, waits => 1 });
$case{$_} = { %defaults, %{ $case{$_} } } foreach keys %case;
my @cases = sort keys %case;

my $pooler_port = PostgreSQL::Test::Cluster::get_free_port();
my $directory = PostgreSQL::Test::Utils::tempdir_short();
append_to_file("$directory/users", qq{"app" "change me"\n});
append_to_file("$directory/pgbouncer.ini", <<"END");
[databases]
pooler = host=127.0.0.1 port=@{[ $ledger->port ]}
[pgbouncer]
listen_addr = 0.0.0.0
listen_port = $pooler_port
unix_socket_dir = $directory
auth_type = scram-sha-256
auth_file = $directory/users
server_tls_sslmode = require
END
start_pgbouncer($directory, $pooler_port);

# Returns a block of the guide, with the case's database and job.
sub adapted
{
	my ($case, $host, $name) = @_;
	my $text = on_host($host, $block{$name}) =~ s/'(?:billing|postgres)'/'$case'/gr;
	my $hour = ((gmtime)[2] + 12) % 24;
	$text =~ s/'0 2 /'0 $hour /;
	$text =~ s/^CREATE ROLE.*//m if $case ne $cases[0];
	$text =~ s/PERFORM pg_sleep\(1\);//;
	$text =~ s/.*end_former_writer.*//g if $case{$case}{off} || $case{$case}{remote};
	$text =~ s/^CREATE EXTENSION .* zklock;//m if $case eq 'managed';
	$text =~ s/port '\d+'/port '$pooler_port'/ if $case eq 'pooler';
	$text =~ s/'2 h'/'1 min'/ if $case eq 'frozen_target';
	if ($case{$case}{remote})
	{
		return 'CREATE EXTENSION dblink' if $name eq 'billing-options';
		$text =~ s/timeout => '2 h'/mode => 'target'/;
		$text =~ s/_due\(.*/_remote('$case', 'UPDATE account SET balance = balance + due, due = 0', 'ledger');/;
	}

	# This case takes its options from doc/operations.md.
	$text = $block{'server-options'} if $case eq 'outage' && $name eq 'billing-options';
	return $text if $host ne $case{$case}{host};

	# The first server stops before its second commit.
	$text =~ s/127\.0\.0\.1/$case{$case}{address}/;
	return $text =~ s/(?=COMMIT;)/PERFORM pg_sleep(1000) WHERE 150 = ANY (ids); /r;
}

my (%gate, %first);
foreach my $case (@cases)
{
	my $first_host = $case{$case}{host};
	sql($ledger, "CREATE DATABASE $case");
	run_file($ledger, $case) if $case eq 'managed';
	sql($node{$_}, "CREATE DATABASE $case TEMPLATE jobs") foreach $first_host, 'pg2';
	foreach my $name (map { "billing-$_" } qw(table before guard options after schedule))
	{
		my ($hosts) = $block{$name} =~ /\A-- On (.*)/;
		sql($node{$_}, adapted($case, $_, $name), $case) foreach split / and /, $hosts =~ s/pg1/$first_host/r;
	}
	sql($ledger, $case{$case}{role} =~ s/clerk/app IN DATABASE $case/gr);
	$first{$case} = ZkTest::Session->new($node{$first_host}, database => $case);
	next unless $case{$case}{waits};

	# The first server's second UPDATE waits on the ledger.
	$gate{$case} = ZkTest::Session->new($ledger, database => $case);
	$gate{$case}->query(<<'END');
CREATE FUNCTION gate() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM pg_advisory_lock(1); RETURN NEW; END';
CREATE TRIGGER gate BEFORE UPDATE ON account FOR EACH ROW
	WHEN (NEW.id = 150 AND inet_server_addr() <> '127.0.0.1') EXECUTE FUNCTION gate();
SELECT pg_advisory_lock(1);
END
}
my %next = map { ($_ => ZkTest::Session->new($node{pg2}, database => $_)) } @cases;
$first{$_}->send(adapted($_, $case{$_}{host}, 'billing-start')) foreach @cases;
my $waiting = 'FROM pg_stat_activity WHERE wait_event = ';
answer_becomes($node{pg1}, "SELECT count(*) $waiting 'PgSleep'", @cases - keys %gate, 'some jobs work locally');
answer_becomes($ledger, "SELECT count(*) $waiting 'advisory'", scalar keys %gate, 'the others wait for a reply');
is(sql($ledger, 'SELECT count(*) FROM account WHERE due = 0', $_), 100, "$_: one part is committed")
  foreach grep { !$case{$_}{remote} } @cases;
sleep 1;    # for delayed acknowledgments

# The kernel ends each outage.
system_or_bail('nft', 'add set inet faults outage { type ipv4_addr; timeout 30s; }');
drop("ip $_ \@outage") foreach qw(saddr daddr);
system_or_bail('nft', "add element inet faults outage { $RETURNS timeout 115s }");

my ($proxy) = $zk->hosts =~ /(\d+)$/;
drop($_) foreach "ip saddr $SILENT", "ip daddr $SILENT", "tcp sport $proxy", "tcp dport $proxy";
my $frozen_backend = sql($ledger, "SELECT pid $waiting 'advisory' AND datname = 'frozen_target'");
my @stopped = (processes_of($node{pg1}), $frozen_backend);
kill 'STOP', @stopped;
END { kill 'CONT', @stopped; }
my $failed_at = time;
$gate{$_}->query('SELECT pg_advisory_unlock(1)') foreach qw(busy role_busy remote_busy remote_frozen);

# These targets' transactions are gone, and no packet tells the job.
sql($ledger, "SELECT pg_terminate_backend(pid) $waiting 'advisory' AND datname LIKE '%dead_target'");

# The healthy connections. Each has a name, its client's options, its settings, and the time of its first probe.
my ($leader) = $block{'leader-election'} =~ /(keepalives_idle=.*)\)/;
my $server = $block{'tcp-settings'} =~ s/^(\w+) = (.*)/SET $1 = '$2';/mgr;
my $role = $block{timeouts} =~ s/ALTER ROLE clerk //gr;
my $guide = join ' ', map { tr/ /=/r } $block{'server-options'} =~ /ADD (\w+ '\d+')/g;
my @values = (
	[ 'the guide', $guide, q{INSERT INTO zk_fence_remote VALUES ('p' || pg_backend_pid(), 1)}, 10 ],
	[ 'a role', '', $role, $role =~ /idle = (\d+)/ ],
	[ 'a server', '', $server, $server =~ /idle = '(\d+)/ ],
	[ 'a leader', $leader =~ tr/,//dr, 'SELECT', $leader =~ /idle=(\d+)/ ]);

# An outage begins at the worst time: just before the first probe, or before a reply.
my %healthy;
foreach my $value (@values)
{
	my ($name, $options, $settings, $probe) = @$value;
	foreach my $state (qw(idle busy))
	{
		my $address = '127.0.1.' . (1 + keys %healthy);
		my $delay = $state eq 'idle' ? $probe - 1 : 1;
		my $work = $state eq 'idle' ? '' : 'SELECT pg_sleep(2);';
		my $session = $healthy{"$name, $state"} = ZkTest::Session->new($ledger);
		$session->send(<<"END");
\\connect "host=$address port=@{[ $ledger->port ]} dbname=idle user=app password='change me' $options"
BEGIN; $settings;
\\! (sleep $delay; nft add element inet faults outage '{ $address }' && echo cut) &
$work
\\! sleep @{[ $state eq 'idle' ? 105 : 0 ]}
COMMIT; SELECT 'alive'
END
	}
}

# The frozen target thaws when pg2 has the lock.
my $has_lock = q{SELECT count(*) FROM zk_locks WHERE name = 'frozen_target' AND state = 'held'};
my (%seconds, %errors);
$next{$_}->send(adapted($_, 'pg2', 'billing-takeover')) foreach @cases;
while (keys %seconds < @cases && time - $failed_at <= 150)
{
	sleep 0.5;
	kill 'CONT', $frozen_backend if !$seconds{frozen_target} && sql($node{pg2}, $has_lock, 'jobs');
	foreach my $case (grep { !$seconds{$_} && $next{$_}->answered } @cases)
	{
		my $printed = $next{$case}->wait;
		$errors{$case} .= join ' ', $printed =~ /ERROR:  (\w{5})/g;
		$seconds{$case} = sprintf '%.0f', time - $failed_at if $printed =~ /^done/m;
		$next{$case}->send(adapted($case, 'pg2', 'billing-takeover')) unless $seconds{$case};
	}
}
foreach my $case (@cases)
{
	like($errors{$case}, qr/55P03/, "$case: the open transaction blocks pg2 at first") if $case{$case}{off};
	like($errors{$case}, qr/\A(?:55P03)*\z/, "$case: only that transaction makes a call of pg2 fail") if $case{$case}{remote};
	is($errors{$case}, '', "$case: no call of pg2 fails") unless $case{$case}{off} || $case{$case}{remote};
	like($first{$case}->wait, qr/ERROR/, "$case: the first call fails") if $case{$case}{host} eq 'pg3';
	cmp_ok($seconds{$case} // 'Inf', '<=', $case{$case}{limit}, "$case: pg2 takes over in time")
	  and diag "$case: done after $seconds{$case} s";
	is(sql($ledger, 'SELECT balance, count(*) FROM account GROUP BY 1', $case), '5|3000',
		"$case: each account is billed once");
}
like($healthy{$_}->wait, qr/\A\s*cut\s+alive\z/, "$_: the connection survives an outage") foreach sort keys %healthy;

kill 'CONT', splice @stopped;
$_->stop('immediate') foreach values %node;
done_testing();
