-- Once per tick: arguments and answers, one connection. What several do to each other, kills and
-- clocks are in test/t/jobs/110_ticks.pl.
SET client_min_messages = warning;
SET timezone = 'UTC';
\set VERBOSITY terse
\pset format unaligned
\pset tuples_only on
CREATE FUNCTION outcome(statement text) RETURNS text LANGUAGE plpgsql AS $$
DECLARE
	message text;
	detail text;
	hint text;
BEGIN
	EXECUTE statement;
	RETURN 'passed';
EXCEPTION WHEN OTHERS THEN
	GET STACKED DIAGNOSTICS message = MESSAGE_TEXT, detail = PG_EXCEPTION_DETAIL, hint = PG_EXCEPTION_HINT;
	RETURN regexp_replace(concat_ws(E'\n', SQLSTATE || ': ' || message, 'detail: ' || nullif(detail, ''), 'hint: ' || nullif(hint, '')),
		'2\d\d\d-[-0-9:.+ ]*\d', 'THEN', 'g');
END $$;
-- tokens must have been issued
DO $$
BEGIN
	FOR i IN 1..20 LOOP
		PERFORM zk_lock_acquire('count');
		PERFORM zk_lock_release('count');
	END LOOP;
END $$;
SELECT zk_lock_acquire('count') AS token \gset
SELECT zk_lock_release('count');

-- the ledger: a tick is taken once, and ticks go forward
SELECT zk_fence_once_last('job');
SELECT zk_fence_once('job', '2020-01-01 02:00', 5);
SELECT zk_fence_once('job', '2020-01-01 02:00', 5);
SELECT zk_fence_once('job', '2020-01-01 01:00', 6);
SELECT zk_fence_once('job', '2020-01-02 02:00', 6), zk_fence_once('job', '2020-01-02 02:00', 6), zk_fence_once('job', '2020-01-03 02:00', 6);
SELECT zk_fence_once_last('job');
SELECT resource, token, tick FROM zk_fence WHERE resource = 'job';
-- another job has its own
SELECT zk_fence_once('job/other', '2020-01-01 02:00', 1);
-- before the epochs of Unix and of PostgreSQL, and at the latter
SELECT zk_fence_once('old', '0044-03-15 BC', 1), zk_fence_once('old', '1969-12-31', 1), zk_fence_once('old', '1999-12-31', 1),
	zk_fence_once('old', '2000-01-01', 1), zk_fence_once('old', '2000-01-01', 1), zk_fence_once('old', '1999-12-31', 1);
-- it presents the token, as zk_fence_check does
SELECT outcome($$SELECT zk_fence_once('job', '2020-01-04 02:00', 5)$$) LIKE 'ZK002: fencing token 5 for "job" is stale%';
SELECT zk_fence_once_last('job');
CREATE TABLE ledger (entry text);
CREATE TRIGGER guard BEFORE INSERT ON ledger FOR EACH STATEMENT EXECUTE FUNCTION zk_fence_guard('job');
BEGIN;
SELECT zk_fence_once('job', '2020-01-04 02:00', 7);
INSERT INTO ledger VALUES ('presented');
ROLLBACK;
SELECT zk_fence_once_last('job');
-- a_second_tick_answered_from_memory: each is looked up, and a savepoint takes its own back
BEGIN;
SELECT zk_fence_once('job', '2020-01-04 02:00', 7), zk_fence_once('job', '2020-01-04 02:00', 7);
SAVEPOINT s;
SELECT zk_fence_once('job', '2020-01-05 02:00', 7);
ROLLBACK TO s;
SELECT zk_fence_once_last('job');
SELECT zk_fence_once('job', '2020-01-05 02:00', 7), zk_fence_once('job', '2020-01-05 02:00', 7);
COMMIT;
-- the mark's reset leaves the tick alone, and the other way round
SELECT zk_fence_reset('job', 3);
SELECT token, tick FROM zk_fence WHERE resource = 'job';
SELECT zk_fence_once_reset('job', '2020-01-01');
SELECT token, tick FROM zk_fence WHERE resource = 'job';
SELECT zk_fence_once_reset('job');
SELECT token, tick IS NULL FROM zk_fence WHERE resource = 'job';
SELECT zk_fence_once('job', '2019-01-01', 3);
SELECT zk_fence_once_reset('job/new', '2020-01-01');
SELECT zk_fence_once('job/new', '2020-01-01', 1), zk_fence_once('job/new', '2020-01-02', 1);
-- arguments
SELECT outcome($$SELECT zk_fence_once(NULL, now(), 1)$$);
SELECT outcome($$SELECT zk_fence_once('job', NULL, 1)$$);
SELECT outcome($$SELECT zk_fence_once('job', now(), NULL)$$);
SELECT outcome($$SELECT zk_fence_once('job', now(), 0)$$);
SELECT outcome($$SELECT zk_fence_once('job', 'infinity', 3)$$);
SELECT outcome($$SELECT zk_fence_once('job', '-infinity', 3)$$);
SELECT outcome($$SELECT zk_fence_once('job', now() + interval '1 day', 3)$$);
SELECT outcome($$SELECT zk_fence_once('job', clock_timestamp() + interval '62 s', 3)$$);
SELECT zk_fence_once('job', clock_timestamp() + interval '50 s', 3);
SELECT outcome($$SELECT zk_fence_once('', now(), 3)$$);
SELECT outcome($$SELECT zk_fence_once_last(NULL)$$);
SELECT outcome($$SELECT zk_fence_once_reset(NULL)$$);
SELECT outcome($$SELECT zk_fence_once_reset('job', 'infinity')$$);
SELECT outcome($$SELECT zk_fence_once_reset('job', now() + interval '1 day')$$);
BEGIN READ ONLY;
SELECT zk_fence_once_last('old');
SELECT zk_fence_once('old', now(), 1);
ROLLBACK;
DROP TABLE ledger;
-- Three days, the second of which has 25 hours: each is one tick, from whatever time zone it is asked for.
SELECT count(*), count(*) FILTER (WHERE zk_fence_once('day', date_trunc('day', at, 'Europe/Berlin'), 1))
FROM generate_series(timestamptz '2025-10-24 22:30+0', '2025-10-27 22:30+0', '1 hour') at;
SET timezone = 'Pacific/Auckland';
SELECT count(*) FILTER (WHERE zk_fence_once('day', date_trunc('day', at, 'Europe/Berlin'), 1))
FROM generate_series(timestamptz '2025-10-24 22:30+0', '2025-10-27 22:30+0', '1 hour') at;
-- the hour that comes twice is two ticks
SELECT count(*) FILTER (WHERE zk_fence_once('hour', date_trunc('hour', at, 'Europe/Berlin'), 1))
FROM generate_series(timestamptz '2025-10-25 22:30+0', '2025-10-26 22:30+0', '1 hour') at;
SET timezone = 'UTC';

-- The coordinator keeps the ticks of an earlier run of this test.
DO $$
BEGIN
	PERFORM zk_tick_reset(job) FROM unnest(ARRAY['mail', 'retry', 'kinds', 'x/y', 'x!y', 'x%2Fy', 'old']) job;
END $$;
-- claims: a tick is given to one claimant, with the lock
SELECT zk_tick_last('mail');
SELECT zk_tick_claim('mail', '2020-01-01') > :token AS claimed;
SELECT zk_lock_is_held('mail'), zk_tick_last('mail'), zk_tick_claim('mail', '2020-01-01') IS NULL, zk_lock_is_held('mail');
SELECT zk_tick_done('mail'), zk_lock_is_held('mail');
SELECT zk_tick_claim('mail', '2020-01-01') IS NULL, zk_tick_claim('mail', '2019-12-31') IS NULL, zk_lock_is_held('mail');
-- the next one under the same lock: one claim, one hold
SELECT zk_tick_claim('mail', '2020-01-02') = zk_fencing_token('mail'), zk_tick_claim('mail', '2020-01-03') = zk_fencing_token('mail');
SELECT zk_lock_release('mail'), zk_lock_is_held('mail'), zk_tick_last('mail');
SELECT zk_tick_done('mail');
-- beside a hold of one's own
SELECT zk_lock_acquire('mail') = zk_tick_claim('mail', '2020-01-04'), zk_tick_done('mail'), zk_lock_release('mail'), zk_lock_is_held('mail');
SELECT zk_lock_acquire('mail', 'write') > 0;
SELECT outcome($$SELECT zk_tick_claim('mail', '2020-01-05')$$) LIKE '55000: lock "mail" is held in another mode%', zk_tick_last('mail'), zk_lock_release('mail');
-- with retry: until it is done, and no other one before
SELECT zk_tick_claim('retry', '2020-01-01', true) > 0, zk_tick_last('retry'), zk_lock_release('retry');
SELECT regexp_replace(outcome($$SELECT zk_tick_claim('retry', '2020-01-02', true)$$), 'server "[^"]*", process \d+, user "[^"]*"', 'NNN');
SELECT outcome($$SELECT zk_tick_claim('retry', '2019-12-31')$$) LIKE '55000: another tick%', zk_lock_is_held('retry');
SELECT zk_tick_claim('retry', '2020-01-01', true) > 0, zk_tick_claim('retry', '2020-01-01', true) > 0, zk_tick_done('retry'), zk_lock_is_held('retry'), zk_tick_last('retry');
SELECT zk_tick_claim('retry', '2020-01-01', true) IS NULL, zk_tick_claim('retry', '2020-01-02', true) > 0;
-- a_tick_with_two_claimants_of_different_kinds: what was claimed with retry may have been begun
SELECT zk_tick_claim('kinds', '2020-01-01', true) > 0, zk_lock_release('kinds');
SELECT regexp_replace(outcome($$SELECT zk_tick_claim('kinds', '2020-01-01')$$), 'server "[^"]*", process \d+, user "[^"]*"', 'NNN');
SELECT zk_lock_is_held('kinds'), zk_tick_claim('kinds', '2020-01-01', true) > 0, zk_tick_done('kinds'), zk_tick_claim('kinds', '2020-01-02') > 0, zk_tick_done('kinds');
-- not before its work is committed
BEGIN;
CREATE TABLE work (x int);
SELECT zk_tick_done('retry');
ROLLBACK;
SELECT zk_tick_done('retry');
-- a rollback takes no claim back
BEGIN;
SELECT zk_tick_claim('retry', '2020-01-03') > 0;
ROLLBACK;
SELECT zk_tick_last('retry'), zk_lock_release('retry');
-- names that share nothing
SELECT zk_tick_claim('x/y', '2020-01-01') > 0, zk_tick_claim('x!y', '2020-01-01') > 0, zk_tick_claim('x%2Fy', '2020-01-01') > 0, zk_lock_release_all();
-- before the epochs, and at that of PostgreSQL
SELECT zk_tick_claim('old', '0044-03-15 BC') > 0, zk_tick_claim('old', '1969-12-31') > 0, zk_tick_claim('old', '2000-01-01') > 0, zk_tick_last('old'), zk_lock_release_all();
-- resets
SELECT zk_tick_claim('mail', '2020-01-10', true) > 0;
SELECT zk_tick_reset('mail', '2020-01-02');
SELECT outcome($$SELECT zk_tick_done('mail')$$);
SELECT zk_tick_last('mail'), zk_lock_release('mail'), zk_tick_claim('mail', '2020-01-03') > 0, zk_lock_release('mail');
-- a_claim_done_after_its_reset: without retry, too
SELECT zk_tick_claim('mail', '2020-01-04') > 0;
SELECT zk_tick_reset('mail', '2020-01-02');
SELECT outcome($$SELECT zk_tick_done('mail')$$), zk_lock_release('mail');
SELECT zk_tick_reset('mail');
SELECT zk_tick_last('mail'), zk_tick_claim('mail', '2019-01-01') > 0, zk_lock_release('mail');
SELECT zk_tick_reset('never/seen'), zk_tick_last('never/seen');
-- arguments
SELECT outcome($$SELECT zk_tick_claim(NULL, now())$$);
SELECT outcome($$SELECT zk_tick_claim('mail', NULL)$$);
SELECT outcome($$SELECT zk_tick_claim('mail', now(), NULL)$$);
SELECT outcome($$SELECT zk_tick_claim('mail', 'infinity')$$);
SELECT outcome($$SELECT zk_tick_claim('mail', '-infinity')$$);
SELECT regexp_replace(outcome($$SELECT zk_tick_claim('mail', now() + interval '1 day')$$), 'ZooKeeper|this server', 'WHOSE');
SELECT outcome($$SELECT zk_tick_reset('mail', now() + interval '1 day')$$) LIKE '22023: tick THEN of "mail" is in the future%';
SELECT outcome($$SELECT zk_tick_reset('mail', 'infinity')$$);
SELECT outcome($$SELECT zk_tick_claim('a//b', now())$$);
SELECT outcome($$SELECT zk_tick_done(NULL)$$), outcome($$SELECT zk_tick_last(NULL)$$), outcome($$SELECT zk_tick_reset(NULL)$$);
SELECT count(*) FROM zk_locks WHERE state <> 'releasing';

DROP FUNCTION outcome(text);
