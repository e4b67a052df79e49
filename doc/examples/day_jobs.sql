-- day_jobs.sql - three commands for a job in mode "target". doc/job-commands.md has their conditions.
--
-- The schemas src and dst have the foreign tables of the source and the destination.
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
