-- chunked_update.sql - update many rows of another database, and commit after each chunk.
--
-- This is the command of a job named "clear", in mode "retry": CALL clear_amounts($1). The schema src has
-- the foreign tables item and zk_fence_remote of that database. doc/job-commands.md has the rules.
--
-- The update must make its own condition false. The remaining rows then tell the next attempt where to
-- continue, and the loop ends.
--
-- Check with EXPLAIN VERBOSE that postgres_fdw sends the whole UPDATE, with its condition. Otherwise it
-- finds the rows by ctid, and can change rows of other partitions. For that reason the variables have
-- the types of the columns.

CREATE PROCEDURE clear_amounts(tick timestamptz) LANGUAGE plpgsql AS $$
DECLARE
	cutoff src.item.at%TYPE;
	ids bigint[];
	updated bigint;
BEGIN
	-- A timestamp column is taken to have UTC. A procedure that commits cannot have a SET clause.
	SET LOCAL timezone = 'UTC';
	cutoff := tick - interval '30 days';
	LOOP
		PERFORM zk_fence_present('src.zk_fence_remote', 'clear');
		ids := ARRAY(SELECT id FROM src.item WHERE at < cutoff AND amount IS NOT NULL LIMIT 1000);

		-- The condition is repeated, because id may be only a part of the key.
		UPDATE src.item SET amount = NULL WHERE id = ANY (ids) AND at < cutoff AND amount IS NOT NULL;
		GET DIAGNOSTICS updated = ROW_COUNT;
		EXIT WHEN updated = 0;
		COMMIT;
		PERFORM zk_job_progress(updated);
	END LOOP;
END $$;
