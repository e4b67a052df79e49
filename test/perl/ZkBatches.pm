# ZkBatches - run the jobs of doc/batches.md and doc/job-commands.md, interrupt them, and compare the final rows.
#
# A "step" is a writing statement or the commit of written rows. Triggers number the steps in each database.
# A "trial" runs two ticks of a recipe, holds it at one step, and causes one fault there. An application
# inserts rows meanwhile, and one of its transactions stays open during the whole first tick.
#
# Copyright (c) 2026, zklock developers

package ZkBatches;

use strict;
use warnings;

use Carp;
use Exporter 'import';
use List::Util qw(shuffle sum);
use PostgreSQL::Test::Utils;
use Test::More;
use ZkManual qw(blocks_of check_output reader_session);
use ZkTest;

our @EXPORT_OK = qw(set_up tear_down guide twice recipe trial interruptions check_recipes);

my %block = map { ($_->{name} => $_) } map { blocks_of("doc/$_.md") } qw(batches job-commands);

# The procedures of day_jobs.sql count as blocks, under the names that their comments begin with.
my $day_jobs = PostgreSQL::Test::Utils::slurp_file('doc/examples/day_jobs.sql');
$block{ lc $1 } = { text => $2 } while $day_jobs =~ /^-- ([\w-]+): [^\n]*\n(CREATE .*?^END \$\$;\n)/msg;

# The head of that file has a schedule and a call.
my ($day_schedule, $day_call) = $day_jobs =~ /^--   (.*;\n)/mg;
$block{'fan-out-run'} = { text => $day_call };
my %database = (src => 'shop', dst => 'history', dst2 => 'mirror', here => 'jobs');
my ($zk, $node, $caller, %admin, %writer);

# The ticks are at 02:00 on two past days. Each row has an id, and its time in minutes after the first tick.
my $first_tick = $^T - $^T % 86400 - 3 * 86400 + 7200;
my %minutes = (1 => -600, 2 => -660, 3 => -540, 4 => -2, 5 => -1, 6 => 300, 7 => 360, 8 => 1500);
my @arrivals = ([ 6, 7 ], [8]);    # during each tick

sub guide { my ($name) = @_; return $block{$name}{text} // croak "the guide has no block $name"; }

# Adds the statements for a second destination.
sub twice { my ($sql) = @_; return $sql . $sql =~ s/\b(dst|send|send_day)\b/${1}2/gr; }

sub run
{
	my ($session, $statements) = @_;
	my $answer = $session->query($statements);
	croak "$statements: $answer" if $answer =~ /ERROR|FATAL/;
	return $answer;
}

# The step whose number is in hold_at waits for advisory lock 1. Sequences ignore snapshots and rollbacks.
sub add_triggers
{
	my ($session, @tables) = @_;
	run($session, <<'END');
SET session_replication_role = replica;
SET search_path = public, here;
CREATE SEQUENCE step MINVALUE 0;
CREATE SEQUENCE hold_at MINVALUE 0;
CREATE FUNCTION step() RETURNS void LANGUAGE plpgsql SECURITY DEFINER SET lock_timeout = 0 AS $$
BEGIN
	IF nextval('public.step') = pg_sequence_last_value('public.hold_at') THEN
		PERFORM pg_advisory_xact_lock_shared(1);
	END IF;
END $$;
CREATE FUNCTION count_step() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
	IF TG_NAME = 'at_write' THEN
		PERFORM public.step();
	ELSIF current_setting('test.counted', true) IS DISTINCT FROM 'yes' THEN
		-- The procedures run all deferred triggers early. Only the commit runs the query of this cursor.
		SET LOCAL test.counted = 'yes';
		EXECUTE format('DECLARE commit_%s CURSOR WITH HOLD FOR SELECT public.step()', pg_current_xact_id());
	END IF;
	RETURN NULL;
END $$
END
	run($session, <<"END") foreach @tables;
CREATE TRIGGER at_write AFTER INSERT OR DELETE ON $_ EXECUTE FUNCTION count_step();
CREATE CONSTRAINT TRIGGER at_commit AFTER INSERT OR DELETE ON $_ INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION count_step()
END
	return;
}

# Follows the guide's example, and adds what its other recipes need. Returns the server.
sub set_up
{
	$zk = coordinator(tick => 2000)->start;
	$node = zk_server('a', $zk, conf => "listen_addresses = '127.0.0.1'\ntimezone = UTC\nzklock.session_timeout = 40s\nlog_statement = none");
	unlink $node->data_dir . '/pg_hba.conf';
	$node->append_conf('pg_hba.conf', "local all all trust\nhost all all 127.0.0.1/32 scram-sha-256");
	$node->reload;
	$_->{text} =~ s/\b5440\b/$node->port/ge foreach values %block;

	# The README has created this database.
	sql($node, 'CREATE DATABASE jobs');
	sql($node, 'CREATE EXTENSION zklock', 'jobs');

	my $reader = reader_session($node, 'postgres');
	my $follow = sub { check_output($block{$_}, $reader->query(guide($_)), "block $_") foreach @_ };
	$follow->(qw(databases source destination servers schedule dry-run run));
	is(join(' ', map { sql($node, 'SELECT count(*) FROM event', $_) } qw(shop history)), '1 2500',
		'the example moves the old rows');

	# What day_jobs.sql presupposes, and a second destination
	run($reader, "RESET ROLE; CREATE EXTENSION postgres_fdw; CREATE DATABASE mirror");
	sql($node, q{CREATE EXTENSION zklock; SELECT zk_grant('archiver', 'fence')}, 'mirror');
	foreach my $name (qw(shop history mirror))
	{
		my $privileges = $name eq 'shop' ? 'SELECT, UPDATE, DELETE' : 'SELECT, INSERT';
		sql($node, <<"END", $name);
CREATE TABLE item (id bigint PRIMARY KEY, amount numeric, at timestamptz);
GRANT $privileges ON item TO archiver
END
		run($reader, <<"END");
CREATE SERVER $name FOREIGN DATA WRAPPER postgres_fdw
	OPTIONS (host '127.0.0.1', port '@{[ $node->port ]}', dbname '$name', batch_size '100');
CREATE USER MAPPING FOR PUBLIC SERVER $name OPTIONS (user 'archiver', password 'change me');
GRANT USAGE ON FOREIGN SERVER $name TO archiver
END
	}
	run($reader, <<"END");
CREATE SCHEMA AUTHORIZATION archiver;
CREATE SCHEMA src AUTHORIZATION archiver;
CREATE SCHEMA dst AUTHORIZATION archiver;
$day_schedule
SET ROLE archiver;
IMPORT FOREIGN SCHEMA public LIMIT TO (item) FROM SERVER shop INTO src;
IMPORT FOREIGN SCHEMA public LIMIT TO (item, zk_fence_remote) FROM SERVER history INTO dst
END
	$follow->(qw(fan-out fan-out-run));
	run($reader, <<'END');
RESET ROLE;
CREATE SCHEMA dst2 AUTHORIZATION archiver;
IMPORT FOREIGN SCHEMA public LIMIT TO (item, zk_fence_remote) FROM SERVER mirror INTO dst2;
GRANT ALL ON ALL TABLES IN SCHEMA dst2 TO archiver
END
	$reader->quit;

	%admin = map { ($_ => ZkTest::Session->new($node, database => $database{$_})) } keys %database;
	%writer = map { ($_ => ZkTest::Session->new($node, database => $database{$_})) } qw(src here);
	run($_, 'SET session_replication_role = replica; SET search_path = public, here') foreach values %writer;
	run($admin{dst}, 'CREATE TABLE total (day timestamptz, amount numeric); GRANT ALL ON total TO archiver');
	run($admin{here}, <<'END');
SELECT zk_grant('archiver', 'fence');
CREATE SCHEMA here AUTHORIZATION archiver CREATE TABLE item (LIKE src.item, PRIMARY KEY (id));
SET ROLE archiver;
IMPORT FOREIGN SCHEMA public LIMIT TO (total) FROM SERVER history INTO dst;
RESET ROLE
END
	add_triggers($admin{$_}, 'item', $_ eq 'dst' ? 'total' : ()) foreach keys %admin;
	$caller = ZkTest::Session->new($node, database => 'jobs', user => 'archiver');
	return $node;
}

sub tear_down
{
	$_->quit foreach $caller, values %admin, values %writer;
	$node->stop;
	return;
}

# recipe($block, %options): a job with chunks of two rows. The job has the block's name.
#
#	sql			its procedures, instead of the block's
#	from, to	the schemas of the source and of the destinations; "here" is in the job's database
#	removes		it deletes the rows that are 30 days old from the source
#	sums		it writes to the table total
#	target		it has mode target
#	command		instead of a call of its first procedure
#	calls		instead of the call of one job
#	bad_row		the id of a row that the destination refuses, so that each attempt splits a chunk and fails
#	keyed		the tables keep their primary keys, which would otherwise hide repeated rows
sub recipe
{
	my ($name, %options) = @_;
	my %recipe = (from => 'src', to => ['dst'], %options);
	my %schema = (src => $recipe{from}, dst => $recipe{to}[0]);
	$recipe{sql} = ($recipe{sql} // guide($name)) =~ s/\b(src|dst)\./$schema{$1}./gr =~ s/CREATE PROCEDURE/CREATE OR REPLACE PROCEDURE/gr;
	$recipe{command} //= 'CALL ' . ($recipe{sql} =~ /PROCEDURE (\w+)/)[0] . '($1)';
	$recipe{calls} //= [ "CALL zk_job_run_due('$name', \$job\$$recipe{command}\$job\$" . ($recipe{target} ? ", 'dst.zk_fence_remote')" : ')') ];
	return \%recipe;
}

# built_in($procedure, $from, $to): a recipe that calls zk_batch_$procedure.
sub built_in
{
	my ($procedure, @places) = @_;
	my $removes = $procedure ne 'copy';
	my @arguments = map { $_ eq 'here' ? 'NULL' : "'$database{$_}'" } @places;
	my @tables = map { $_ eq 'here' ? q{'here.item'} : q{'item'} } @places;
	my $condition = q{format('at < %L', $1} . ($removes ? q{ - interval '30 days')} : ')');
	return recipe($procedure, sql => '', keyed => 1, removes => $removes, from => $places[0], to => [ @places[ 1 .. $#places ] ],
		command => "CALL zk_batch_$procedure(" . join(', ', shift @tables, $condition, @arguments, @tables, 'chunk_rows => 2') . ')');
}

sub job_of { my ($call) = @_; return ($call =~ /'(.*?)'/)[0]; }
sub waiters { return split /\n/, run($admin{here}, 'SELECT pid FROM pg_locks WHERE NOT granted'); }
sub await { my ($what, $condition) = @_; return poll_until($condition) // croak "timed out waiting for $what"; }

sub terminate_caller
{
	my ($call) = @_;
	run($admin{here}, 'SELECT pg_terminate_backend(' . $caller->backend . ')');
	$caller->wait // croak 'the caller does not end';
	$caller = ZkTest::Session->new($node, database => 'jobs', user => 'archiver');
	await('the release', sub { run($admin{here}, "SELECT count(*) FROM zk_lock_queue('" . job_of($call) . "')") eq '0' });
	return;
}

# Each gets the call and the process that is held. Afterwards, the caller has an answer outstanding.
my %faults = (
	break => sub { run($admin{here}, "SELECT zk_lock_break('" . job_of($_[0]) . "')") },
	error => sub { run($admin{here}, "SELECT pg_cancel_backend($_[1])"); await('the error', sub { $caller->answered }) },
	terminate => sub { terminate_caller($_[0]); $caller->send('SELECT') },

	# All other remote databases end their connections.
	disconnect => sub {
		run($admin{here}, "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE client_addr IS NOT NULL AND pid <> $_[1]");
	},

	# The next attempt begins before the held step ends.
	overtake => sub {
		my ($call, $held) = @_;
		terminate_caller($call);
		$caller->send($call);
		await('the next attempt', sub { $caller->answered || grep { $_ != $held } waiters() });
	});

sub insert_rows
{
	my ($recipe, @ids) = @_;
	my $base = $first_tick - ($recipe->{removes} ? 30 * 86400 : 0);
	return join '', map { "INSERT INTO item VALUES ($_, 2 ^ $_, to_timestamp($base + 60 * $minutes{$_}));" } @ids;
}

# Returns how the tables differ from the correct result. $amount has the latest amount of each id.
sub differences
{
	my ($recipe, $amount) = @_;
	my @wrong;
	my $compare = sub {
		my ($schema, $query, @expected) = @_;
		my $rows = run($admin{$schema}, $query) =~ s/\n/ /gr;
		push @wrong, "$schema has ($rows) instead of (@expected)" if $rows ne "@expected";
	};
	my $items = 'SELECT id, amount FROM item ORDER BY id';
	my @bad = $recipe->{bad_row} // ();
	$compare->($recipe->{from}, $items, map { "$_|$amount->{$_}" } $recipe->{removes} ? (@bad, 8) : 1 .. 8);
	foreach my $schema (@{ $recipe->{to} })
	{
		if ($recipe->{sums}) { $compare->($schema, 'SELECT amount FROM total ORDER BY day', sum(@$amount{ 1 .. 3 }), sum(@$amount{ 4 .. 7 })); }
		else { $compare->($schema, $items, map { "$_|$amount->{$_}" } grep { $_ ne "@bad" } 1 .. 7); }
	}
	return join '; ', @wrong;
}

sub prepare_trial
{
	my ($recipe) = @_;
	my @jobs = map { job_of($_) } @{ $recipe->{calls} };
	my $reset = join '', map { "SELECT zk_fence_once_reset('$_');" } @jobs;
	my $key = 'ALTER TABLE item DROP CONSTRAINT IF EXISTS item_pkey' . ($recipe->{keyed} ? ', ADD PRIMARY KEY (id)' : '');
	run($_, "$reset DELETE FROM item; $key; SELECT setval('step', 0), setval('hold_at', 0)") foreach values %admin;
	run($admin{dst}, 'DELETE FROM total');
	run($admin{$_}, 'ALTER TABLE item DROP CONSTRAINT IF EXISTS bad') foreach qw(dst here);
	run($admin{ $recipe->{to}[0] }, "ALTER TABLE item ADD CONSTRAINT bad CHECK (id <> $recipe->{bad_row})") if $recipe->{bad_row};
	run($admin{here}, "SELECT zk_tick_reset('$_')") foreach @jobs;
	run($caller, $recipe->{sql});
	run($writer{ $recipe->{from} }, insert_rows($recipe, 1, 2, 3, 5) . 'BEGIN;' . insert_rows($recipe, 4));
	return;
}

# trial($recipe, $schema, $step, $fault): returns what is wrong at the end, or ''. Only $recipe is required.
sub trial
{
	my ($recipe, $schema, $step, $fault) = @_;
	my $source = $admin{ $recipe->{from} };
	my $mode = $recipe->{target} ? 'target' : 'retry';
	my %amount = map { ($_ => 2**$_) } keys %minutes;
	prepare_trial($recipe);
	run($admin{$schema}, "SELECT setval('hold_at', $step), pg_advisory_lock(1)") if $fault;

	foreach my $day (0, 1)
	{
		my @arriving = @{ $arrivals[$day] };
		my $tick = "to_timestamp($first_tick + $day * 86400)";
		foreach my $call (@{ $recipe->{calls} })
		{
			my $job = job_of($call);
			my $held;
			run($admin{here}, "SELECT zk_job_unschedule('$job'); SELECT zk_job_schedule('$job', '30 days', mode => '$mode', first_at => $tick)");
			$caller->send($call);
			await('the step', sub { $caller->answered || (($held) = waiters()) }) if $fault;
			if ($held)
			{
				run($source, insert_rows($recipe, splice @arriving));
				my $update = 'UPDATE item SET amount = amount + 1000 WHERE id IN (SELECT id FROM item FOR UPDATE SKIP LOCKED) RETURNING id';
				$amount{$_} += 1000 foreach $recipe->{removes} ? split /\n/, run($source, $update) : ();
				$faults{$fault}->($call, $held);
				run($admin{$schema}, 'SELECT pg_advisory_unlock(1)');
				undef $fault;
			}
			my $answer = $caller->wait // croak "$call does not end";
			if ($recipe->{bad_row})
			{
				await("$job to leave only the bad row", sub { $answer =~ /\(left 1 row/ || ($answer = $caller->query($call)) =~ /\(left 1 row/ });
				next;
			}
			croak "$call fails without a fault: $answer" if !$held && $answer =~ /ERROR/;

			# If a failed attempt has committed its tick, a later call finds that out.
			my $state = "SELECT state, last_tick = $tick FROM zk_jobs WHERE name = '$job'";
			await("$job to be idle", sub { $caller->query($call) if $held; return run($admin{here}, $state) eq 'idle|t' });
		}
		run($writer{ $recipe->{from} }, ($day == 0 ? 'COMMIT;' : '') . insert_rows($recipe, @arriving));
	}
	croak "step $step in $schema was not reached" if $fault;
	return differences($recipe, \%amount);
}

# interruptions(@faults): the arguments for trial() for each step of the previous trial, and each fault.
sub interruptions
{
	my (@names) = @_;
	my @all;
	foreach my $schema (sort keys %admin)
	{
		foreach my $step (1 .. run($admin{$schema}, 'SELECT last_value FROM step'))
		{
			push @all, map { [ $schema, $step, $_ ] } @names;
		}
	}
	return @all;
}

# check_recipes($sample): tests each recipe with that many interruptions, or with all. BATCH_SEED chooses them.
sub check_recipes
{
	my ($sample) = @_;
	my %recipes = (
		'purge' => built_in(qw(purge src)),
		'local purge' => built_in(qw(purge here)),
		'move' => built_in(qw(move src dst)),
		'move in' => built_in(qw(move src here)),
		'move out' => built_in(qw(move here dst)),
		'move with a split' => { %{ built_in(qw(move src dst)) }, bad_row => 2 },
		'move in with a split' => { %{ built_in(qw(move src here)) }, bad_row => 2 },
		'copy' => built_in(qw(copy src dst)),
		'copy in' => built_in(qw(copy src here)),
		'fan-out' => recipe('fan-out', sql => twice(guide('fan-out')), target => 1, to => [qw(dst dst2)], calls => [ split /;\n/, twice(guide('fan-out-run')) ]),
		'watermark' => recipe('watermark', target => 1),
		'roll-up' => recipe('roll-up', target => 1, sums => 1));
	srand($ENV{BATCH_SEED} // 1);
	foreach my $name (sort keys %recipes)
	{
		is(trial($recipes{$name}), '', "$name: without a fault");
		my @trials = shuffle interruptions(sort keys %faults);
		splice @trials, $sample if $sample;
		my @wrong = grep { !/: \z/ } map { "@$_: " . trial($recipes{$name}, @$_) } @trials;
		ok(@trials && !@wrong, "$name: the rows are right in " . @trials . ' trials') or diag join "\n", @wrong;
	}
	return;
}

1;
