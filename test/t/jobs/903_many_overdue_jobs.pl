# All jobs are overdue when their scheduler stops. zk_jobs then needs a few round trips for each page of
# jobs, not one for each job, and still names every holder. So does zk_job_runs().

use strict;
use warnings;

use List::Util qw(min);
use Test::More;
use ZkSchedules qw(job_server tick job);
use ZkTest;

use constant JOBS => 200;

my $zk = coordinator(tick => 2000, proxy => 1)->start;
my $node = job_server('a', $zk);
my $other = job_server('b', $zk, hosts => $zk->direct_hosts(1));
my ($reader, $holder, $waiter) = map { ZkTest::Session->new($_) } $node, $other, $other;
my $held = q{the job's lock is now held by};
my $named = qq{$held server "b", process } . $holder->backend;

# Calls the function with each of the names.
sub for_each
{
	my ($session, $call, $prefix, $count) = @_;
	my $answer = $session->query("SELECT count($call) FROM generate_series(1, $count) i, concat('$prefix', i) name");
	return $answer eq $count || die $answer;
}

sub schedule { my ($session, @names) = @_; return for_each($session, "zk_job_schedule(name, '1 hour', first_at => '" . tick(0) . q{')}, @names); }
sub summary { return $_[0]->query('SELECT state, last_error, count(*) FROM zk_jobs GROUP BY 1, 2 ORDER BY 1, 2'); }

# The fewest round trips of a listing. A heartbeat can lengthen a chain.
sub round_trips
{
	my ($listing) = @_;
	$listing //= 'zk_jobs';
	$zk->proxy(1, 'delay', 5);
	my @counts;
	foreach (1 .. 3)
	{
		$zk->proxy(1, 'round_trips');
		$reader->query("SELECT count(*) FROM $listing");
		push @counts, $zk->proxy(1, 'round_trips') =~ /(\d+)/;
	}
	$zk->proxy(1, 'delay', 0);
	return min(@counts);
}

schedule($holder, 'tenant/', JOBS);

# A page has 64 jobs, and needs up to three round trips. On a busy machine, the proxy counts some more.
my $limit = JOBS / 5;
is(summary($reader), 'overdue||' . JOBS, 'all jobs are overdue');
cmp_ok(round_trips(), '<=', $limit, 'they take a few round trips for each page');

# The first and the last job of the listing, with a waiter. The other locks have similar names.
$holder->query(q{SELECT zk_lock_acquire(name) FROM unnest('{tenant/1, tenant/99, tenant, tenant/2/part, tenant/3x}'::text[]) name});
$waiter->send(q{SELECT zk_xact_lock_acquire('tenant/99')});
nodes_become($zk, 'tenant/99', 2) // die 'the waiter does not queue';
my $foreign = hold_lock($zk, 'tenant/50', 'elsewhere');
is($reader->query('SELECT name, last_error FROM zk_jobs WHERE last_error IS NOT NULL ORDER BY name COLLATE "C"'),
	"tenant/1|$named\ntenant/50|$held another client\ntenant/99|$named", 'each job has its own holder');
is(job($node, 'tenant/99', 'last_error'), $named, 'a query for one job names its holder');
if (!on_etcd())
{
	$zk->zkcli_sh('setAcl', $_, 'world:anyone:cda') foreach lock_directory('tenant/2'), $foreign->{path};
	is($reader->query('SELECT count(last_error) FROM zk_jobs'), 2, 'an ACL hides only its own holder');
	$zk->zkcli_sh('setAcl', lock_directory('tenant/2'), 'world:anyone:cdrwa');
}
$foreign->release;
$holder->query('SELECT zk_lock_release_all()');
$waiter->wait;

for_each($holder, 'zk_lock_acquire(name)', 'tenant/', JOBS);
is(summary($reader), "overdue|$named|" . JOBS, 'one backend holds the locks of all jobs');
cmp_ok(round_trips(), '<=', $limit, 'that keeps the limit too');
$holder->query('SELECT zk_lock_release_all()');

for_each($holder, '(zk_job_begin(name)).token', 'tenant/', JOBS);
is($reader->query('SELECT count(running_tick), count(last_error) FROM zk_jobs'), JOBS . '|0', 'all jobs are running');
cmp_ok(round_trips(), '<=', $limit, 'and so does that');

for_each($holder, "zk_job_end(name, CASE WHEN i % 2 = 0 THEN 'broken' END)", 'tenant/', JOBS);
is($reader->query(q{SELECT outcome, count(DISTINCT name) FROM zk_job_runs() GROUP BY 1 ORDER BY 1}),
	join("\n", map { "$_|" . JOBS / 2 } qw(done failed)), 'each job has a history');
cmp_ok(round_trips('zk_job_runs()'), '<=', $limit, 'zk_job_runs() reads those page by page too');
is($reader->query(q{SELECT count(*) FROM (SELECT * FROM zk_job_runs() EXCEPT SELECT name, r.* FROM zk_jobs, zk_job_runs(name) r) d}),
	0, 'and shows the same rows as for single jobs');

# Names of the greatest length need several queries for a page.
my $long = 'n' x 253;
schedule($holder, $long, 20);
for_each($holder, 'zk_lock_acquire(name)', $long, 11);
is($reader->query(q{SELECT string_agg(substr(name, 254), ' ' ORDER BY length(name), name) FROM zk_jobs WHERE last_error ~ 'held by'}),
	join(' ', 1 .. 11), 'jobs with long names have their holders');
$_->quit foreach $reader, $holder, $waiter;
$_->stop foreach $node, $other;

if (on_etcd())
{
	my $small = coordinator(etcd => { name => 'small', args => ['--max-txn-ops=4'] })->start;
	$node = job_server('c', $small);
	$holder = ZkTest::Session->new($node);
	schedule($holder, 'job/', 30);
	for_each($holder, 'zk_lock_acquire(name)', 'job/', 13);
	is(sql($node, 'SELECT count(last_error), max(substr(name, 5)::int) FROM zk_jobs WHERE last_error IS NOT NULL'), '13|13', 'a member with small transactions');
	$holder->quit;
	$node->stop;
}
done_testing();
