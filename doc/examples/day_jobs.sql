-- day_jobs.sql - three commands for a job in mode "target". See doc/job-target.md.
--
-- The schemas src and dst have the foreign tables of the source and the destination. Both have a table
-- item (id bigint PRIMARY KEY, amount numeric, at timestamptz), and dst also has zk_fence_remote. The option
-- batch_size '100' on the destination's foreign server makes the inserts faster.
--
--   SELECT zk_job_schedule('send', '0 2 * * *', mode => 'target', max_delay => '7 days');
--   CALL zk_job_run_due('send', 'CALL send_day($1)', target => 'dst.zk_fence_remote');
--
-- With max_delay, the job catches up on up to seven days on which the destination was down.
--
-- send_day runs at 02:00 UTC, so that the transactions of the day before have ended. A row that commits later is
-- not copied. Give each further destination its own job.
--
-- A command such as add_up can read any number of databases, each in its own snapshot.
--
-- For copy_new, the source must receive only inserts, with id from one sequence without CACHE, and with now() in
-- the column "at". The destination must keep its newest row. A row can commit after one with a higher id, so the job
-- leaves the last ten minutes to the next tick. That margin must be more than twice the source's longest
-- transaction. If you cannot ensure all that, use zk_batch_copy.
--
-- The procedures set the time zone, so that they also work for a timestamp column that has UTC. They
-- compute times in variables, because postgres_fdw does not send arithmetic on timestamptz.

-- Fan-out: sends the day before the tick.
CREATE PROCEDURE send_day(tick timestamptz) LANGUAGE plpgsql SET timezone = 'UTC' AS $$
DECLARE
	day_end src.item.at%TYPE := date_trunc('day', tick);
	day_start src.item.at%TYPE := day_end - interval '1 day';
BEGIN
	INSERT INTO dst.item (id, amount, at)
	SELECT id, amount, at FROM src.item WHERE at >= day_start AND at < day_end;
END $$;

-- Roll-up: needs a table total (day timestamptz, amount numeric) in the destination, imported into dst.
CREATE PROCEDURE add_up(tick timestamptz) LANGUAGE plpgsql SET timezone = 'UTC' AS $$
DECLARE
	day_end src.item.at%TYPE := date_trunc('day', tick);
	day_start src.item.at%TYPE := day_end - interval '1 day';
BEGIN
	INSERT INTO dst.total (day, amount)
	SELECT day_start, coalesce(sum(amount), 0) FROM src.item WHERE at >= day_start AND at < day_end;
END $$;

-- Watermark: the highest id in the destination is the progress.
CREATE PROCEDURE copy_new(tick timestamptz) LANGUAGE plpgsql SET timezone = 'UTC' AS $$
DECLARE
	watermark bigint := (SELECT coalesce(max(id), 0) FROM dst.item);
	cutoff src.item.at%TYPE := tick - interval '10 minutes';
	settled bigint := (SELECT max(id) FROM src.item WHERE at < cutoff);
BEGIN
	INSERT INTO dst.item (id, amount, at)
	SELECT id, amount, at FROM src.item WHERE id > watermark AND id <= settled;
END $$;
