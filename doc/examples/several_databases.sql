-- several_databases.sql - one job that sends the day before its tick to two databases, once to each.
--
-- This is the command of a job named "send-both", in mode "retry": CALL send_to_both($1). The schema src
-- has the source's table item. The schemas dst and dst2 have item and zk_fence_remote of the two
-- destinations, which must be different databases. doc/job-commands.md has the rules.
--
-- Separate jobs are safer. Here, a destination that is down blocks the later ones, and one that is restored
-- from a backup does not get its lost ticks again.
--
-- Each destination records the tick in the transaction that writes its rows. "passed" is false if an
-- earlier attempt has done that. Keep the calls of zk_fence_present: they make the commit fail if a
-- caught error has ended the remote transaction.

CREATE PROCEDURE send_to_both(tick timestamptz) LANGUAGE plpgsql AS $$
DECLARE
	day_start src.item.at%TYPE;
	day_end src.item.at%TYPE;
	is_new boolean;
BEGIN
	-- A timestamp column is taken to have UTC. A procedure that commits cannot have a SET clause.
	SET LOCAL timezone = 'UTC';
	day_end := date_trunc('day', tick);
	day_start := day_end - interval '1 day';

	PERFORM zk_fence_present('dst.zk_fence_remote', 'send-both');
	INSERT INTO dst.zk_fence_remote (resource, token, tick)
	VALUES ('send-both', zk_fencing_token('send-both'), tick) RETURNING passed INTO is_new;
	IF is_new THEN
		INSERT INTO dst.item (id, amount, at)
		SELECT id, amount, at FROM src.item WHERE at >= day_start AND at < day_end;
	END IF;
	COMMIT;

	PERFORM zk_fence_present('dst2.zk_fence_remote', 'send-both');
	INSERT INTO dst2.zk_fence_remote (resource, token, tick)
	VALUES ('send-both', zk_fencing_token('send-both'), tick) RETURNING passed INTO is_new;
	IF is_new THEN
		INSERT INTO dst2.item (id, amount, at)
		SELECT id, amount, at FROM src.item WHERE at >= day_start AND at < day_end;
	END IF;
	COMMIT;
END $$;
