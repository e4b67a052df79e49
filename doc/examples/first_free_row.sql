-- Take the first unfinished job whose lock is free. Use it in READ COMMITTED:
--
--	BEGIN;
--	SELECT take_next_job();		-- NULL: every job is finished or locked
--	...				-- do the work
--	UPDATE job SET done = true WHERE id = ...;
--	COMMIT;
--
-- If a holder loses its lock while it commits, the next one can find the job unfinished. So make the work safe to
-- repeat, or guard the table by its key and present the token before the second query; see doc/fencing-keys.md.

CREATE TABLE job (id bigint PRIMARY KEY, priority integer NOT NULL, done boolean NOT NULL DEFAULT false);

CREATE FUNCTION take_next_job() RETURNS bigint LANGUAGE plpgsql AS $$
DECLARE
	candidate bigint;
BEGIN
	-- This query takes no lock, so it can have any condition, join or order.
	FOR candidate IN SELECT id FROM job WHERE NOT done ORDER BY priority, id
	LOOP
		CONTINUE WHEN zk_xact_lock_try_acquire('job/' || candidate) IS NULL;
		-- The previous holder may have finished the job since the loop's query began.
		-- The lock of such a job is kept until the transaction ends.
		IF EXISTS (SELECT FROM job WHERE id = candidate AND NOT done) THEN
			RETURN candidate;
		END IF;
	END LOOP;
	RETURN NULL;
END $$;
