-- job_server.sql - a server of the nightly job in doc/scheduled-jobs.md.
--
-- Run it on each server, after job_target.sql, as a superuser in the database that cron.database_name names:
--
--   psql -v target_host=ledger.example -v target_port=5432 -f job_server.sql postgres

\set ON_ERROR_STOP on

-- After an error nothing remains, so the file can be run again.
BEGIN;

CREATE EXTENSION IF NOT EXISTS zklock;
CREATE EXTENSION IF NOT EXISTS pg_cron;
CREATE EXTENSION IF NOT EXISTS postgres_fdw;

CREATE ROLE billing LOGIN PASSWORD 'change me';
SELECT zk_grant('billing', 'job');
GRANT USAGE ON SCHEMA cron TO billing;

CREATE TABLE orders (at timestamptz, amount numeric);
GRANT SELECT ON orders TO billing;

CREATE SERVER ledger FOREIGN DATA WRAPPER postgres_fdw
	OPTIONS (host :'target_host', port :'target_port', dbname 'accounts', connect_timeout '10');
GRANT USAGE ON FOREIGN SERVER ledger TO billing;
CREATE SCHEMA ledger AUTHORIZATION billing;

SET ROLE billing;

-- postgres_fdw refuses an ordinary role unless the target requires this password.
CREATE USER MAPPING FOR CURRENT_USER SERVER ledger OPTIONS (user 'billing', password 'change me');
IMPORT FOREIGN SCHEMA public LIMIT TO (zk_fence_remote, entry) FROM SERVER ledger INTO ledger;

CREATE PROCEDURE ledger.bill(tick timestamptz) LANGUAGE sql AS $$
	INSERT INTO ledger.entry
	SELECT (tick AT TIME ZONE 'Europe/Berlin')::date, sum(amount) FROM orders
	WHERE (at AT TIME ZONE 'Europe/Berlin')::date = (tick AT TIME ZONE 'Europe/Berlin')::date - 1;
$$;

SELECT cron.schedule('billing', '* * * * *', $$
	CALL zk_job_run_due('billing/nightly', 'CALL ledger.bill($1)', target => 'ledger.zk_fence_remote') $$);

-- pg_cron keeps a row for each call. The row of a call that could not connect has no end_time.
SELECT cron.schedule('purge', '0 12 * * *', $$
	DELETE FROM cron.job_run_details WHERE end_time < now() - interval '7 days' OR (end_time IS NULL AND status = 'failed') $$);

RESET ROLE;

-- The coordinator stores this for all servers. On the others, the same call changes nothing.
SELECT zk_job_schedule('billing/nightly', '0 2 * * *', 'Europe/Berlin',
	mode => 'target', max_delay => '3 days', timeout => '2 h');

COMMIT;
