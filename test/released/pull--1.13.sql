-- pull.sql - a job that pulls new and changed rows from another database into a local table.
--
-- It uses the servers and the role of doc/job-commands.md. Run both parts as a superuser.
--
-- A position by a serial key or a time would miss a row that commits after a later one. So each row has the ID of
-- the transaction that wrote it, and the job gets it only when all older transactions have ended. An open
-- transaction that has written on the source's server therefore delays the rows. Deleted rows stay in the copy.

-- 1. In the source, on ledger. The first statement stands for your table.

CREATE TABLE payment (id serial PRIMARY KEY, amount numeric);

BEGIN;
ALTER TABLE payment ADD written_by xid8 NOT NULL DEFAULT '1';
CREATE FUNCTION note_writer() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    NEW.written_by := pg_current_xact_id();
    RETURN NEW;
END $$;
CREATE TRIGGER note_writer BEFORE INSERT OR UPDATE ON payment
    FOR EACH ROW EXECUTE FUNCTION note_writer();
ALTER TABLE payment ENABLE ALWAYS TRIGGER note_writer;
CREATE VIEW settled_payment AS
    SELECT * FROM payment WHERE written_by < pg_snapshot_xmin(pg_current_snapshot());
GRANT SELECT ON settled_payment TO app;
COMMIT;
CREATE INDEX CONCURRENTLY ON payment (written_by);

-- 2. Beside the copy, on pg1.

CREATE SCHEMA report AUTHORIZATION app;
SET ROLE app;
IMPORT FOREIGN SCHEMA public LIMIT TO (settled_payment) FROM SERVER ledger INTO ledger;

CREATE TABLE report.payment (
    id bigserial PRIMARY KEY,
    source_id int UNIQUE,
    amount numeric,
    first_seen timestamptz DEFAULT now());
CREATE TABLE report.progress AS SELECT '0'::xid8 AS pulled_to;

CREATE PROCEDURE report.pull() LANGUAGE plpgsql AS $$
DECLARE
    since xid8;
BEGIN
    -- This waits for a former holder that is still committing.
    SELECT pulled_to INTO STRICT since FROM report.progress FOR UPDATE;

    -- The rows and the position commit together.
    WITH pulled AS (
        SELECT * FROM ledger.settled_payment WHERE written_by > since
    ), copied AS (
        INSERT INTO report.payment (source_id, amount) SELECT id, amount FROM pulled
        ON CONFLICT (source_id) DO UPDATE SET amount = excluded.amount
    )
    UPDATE report.progress SET pulled_to = coalesce((SELECT max(written_by) FROM pulled), since);
END $$;
RESET ROLE;

SELECT zk_job_schedule('pull', '*/5 * * * *', timeout => '1 h');

-- Call it each minute as app, on pg1 and its standbys only:
--
--   CALL zk_job_run_due('pull', 'CALL report.pull()');
--
-- Transaction IDs can repeat after a restore of the source, or a failover that loses commits. Pull all rows
-- again then, with one statement in the source and one beside the copy:
--
--   UPDATE payment SET written_by = DEFAULT;
--   UPDATE report.progress SET pulled_to = '0';
