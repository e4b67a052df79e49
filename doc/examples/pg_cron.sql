-- pg_cron.sql - a nightly job that pg_cron starts on every server, and that commits once per night.
--
-- doc/scheduled-jobs.md explains it. The role billing and its table orders (at, amount) exist on each server.

-- ---------------------------------------------------------------------
-- 1. In the target database, here "accounts" on ledger.example, as a superuser.

CREATE EXTENSION IF NOT EXISTS zklock;
CREATE ROLE billing LOGIN PASSWORD 'change me';
SELECT zk_grant('billing', 'fence');

CREATE TABLE entry (day date, amount numeric);
CREATE TRIGGER guard BEFORE INSERT OR UPDATE OR DELETE OR TRUNCATE ON entry
	FOR EACH STATEMENT EXECUTE FUNCTION zk_fence_guard('billing/nightly');
GRANT SELECT, INSERT ON entry TO billing;

-- ---------------------------------------------------------------------
-- 2. On each server, as a superuser, in the database that cron.database_name names.
--    postgresql.conf has shared_preload_libraries = 'zklock, pg_cron'
--    and, with pg_cron 1.5 or later, cron.use_background_workers = on.

CREATE EXTENSION IF NOT EXISTS zklock;
CREATE EXTENSION IF NOT EXISTS pg_cron;
CREATE EXTENSION IF NOT EXISTS postgres_fdw;
SELECT zk_grant('billing', 'job');
GRANT USAGE ON SCHEMA cron TO billing;

CREATE SERVER ledger FOREIGN DATA WRAPPER postgres_fdw
	OPTIONS (host 'ledger.example', dbname 'accounts', connect_timeout '10');
GRANT USAGE ON FOREIGN SERVER ledger TO billing;
CREATE SCHEMA ledger AUTHORIZATION billing;

-- ---------------------------------------------------------------------
-- 3. Once, on any server, as a superuser. The schedule begins three nights ago.

SELECT zk_job_schedule('billing/nightly', '0 2 * * *', 'Europe/Berlin', mode => 'target',
	max_delay => '3 days', timeout => '2 h', first_at => now() - interval '3 days');

-- ---------------------------------------------------------------------
-- 4. On each server, as the role billing.

CREATE USER MAPPING FOR CURRENT_USER SERVER ledger OPTIONS (user 'billing', password 'change me');
IMPORT FOREIGN SCHEMA public LIMIT TO (zk_fence_remote, entry) FROM SERVER ledger INTO ledger;

CREATE PROCEDURE ledger.bill(tick timestamptz) LANGUAGE sql AS $$
	INSERT INTO ledger.entry
	SELECT (tick AT TIME ZONE 'Europe/Berlin')::date, sum(amount) FROM orders
	WHERE (at AT TIME ZONE 'Europe/Berlin')::date = (tick AT TIME ZONE 'Europe/Berlin')::date - 1;
$$;

SELECT cron.schedule('billing', '* * * * *', $$
	CALL zk_job_run_due('billing/nightly', 'CALL ledger.bill($1)', target => 'ledger.zk_fence_remote') $$);

-- ---------------------------------------------------------------------
-- 5. After a minute, on any server, as a member of pg_monitor.

SELECT name, state, last_tick, next_tick, last_caller, last_error FROM zk_jobs;
