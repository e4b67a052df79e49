-- archive.sql - the job of the nightly archive in doc/archive.md.
--
-- Put your own hosts and steps into a copy. Run that copy on each job server as a superuser, with the password
-- of the role archiver in the environment variable ARCHIVER_PASSWORD:
--
--   psql -f archive.sql jobs
--
-- You can run it again. That replaces the password, the hosts and the steps.

\set ON_ERROR_STOP on

-- List each primary and its standbys, without blanks. Give one port, or one for each host.
\set source_host live,live2
\set source_port 5432
\set source_database shop
\set destination_host archive,archive2
\set destination_port 5432
\set destination_database history

BEGIN;
SET LOCAL client_min_messages = warning;
CREATE SCHEMA IF NOT EXISTS archive;

CREATE OR REPLACE FUNCTION archive.is_dry_run() RETURNS boolean
RETURN current_setting('archive.dry_run', true) IS NOT DISTINCT FROM 'on';

-- Each step is one CALL. Its condition runs in the source, and must also cover the rows that an earlier night
-- has left. Write names as in SQL, inside the single quotes: '"Sales"."Order"'.
CREATE OR REPLACE FUNCTION archive.steps() RETURNS text[] RETURN ARRAY[
    $step$
    CALL zk_batch_move('event', $$at < now() - interval '30 days'$$,
                       source => 'archive_source', destination => 'archive_destination',
                       dry_run => archive.is_dry_run())
    $step$,

    -- List only children whose rows belong to an order, because those rows are deleted from the source.
    $step$
    CALL zk_batch_move_with_children('orders', $$placed_at < now() - interval '30 days'$$,
                                     source => 'archive_source', destination => 'archive_destination',
                                     children => ARRAY['order_line'], dry_run => archive.is_dry_run())
    $step$
];

-- The command stops four hours after $1, the tick. It is a text and not a procedure, because a batch with
-- a deadline must be called directly.
CREATE OR REPLACE FUNCTION archive.command() RETURNS text
RETURN $$SELECT zk_batch_stop_at($1 + interval '4 hours');$$ || array_to_string(archive.steps(), E'\n;');

-- The rest needs no change.

\set password ''
\getenv password ARCHIVER_PASSWORD
SELECT $$DO 'BEGIN RAISE ''ARCHIVER_PASSWORD is not set''; END'$$ WHERE :'password' = '' \gexec

CREATE EXTENSION IF NOT EXISTS zklock;
CREATE EXTENSION IF NOT EXISTS dblink;
SELECT 'CREATE ROLE archiver LOGIN' WHERE to_regrole('archiver') IS NULL \gexec
ALTER ROLE archiver PASSWORD :'password';
SELECT zk_grant('archiver', 'job') \gset
GRANT USAGE ON SCHEMA archive TO archiver;

CREATE SERVER IF NOT EXISTS archive_source FOREIGN DATA WRAPPER dblink_fdw
    OPTIONS (host '', port '', dbname '', target_session_attrs 'read-write');
ALTER SERVER archive_source
    OPTIONS (SET host :'source_host', SET port :'source_port', SET dbname :'source_database');
CREATE SERVER IF NOT EXISTS archive_destination FOREIGN DATA WRAPPER dblink_fdw
    OPTIONS (host '', port '', dbname '', target_session_attrs 'read-write');
ALTER SERVER archive_destination
    OPTIONS (SET host :'destination_host', SET port :'destination_port', SET dbname :'destination_database');
GRANT USAGE ON FOREIGN SERVER archive_source, archive_destination TO archiver;

DROP USER MAPPING IF EXISTS FOR archiver SERVER archive_source;
CREATE USER MAPPING FOR archiver SERVER archive_source OPTIONS (user 'archiver', password :'password');
DROP USER MAPPING IF EXISTS FOR archiver SERVER archive_destination;
CREATE USER MAPPING FOR archiver SERVER archive_destination OPTIONS (user 'archiver', password :'password');
COMMIT;

-- Make a dry run of each step. An error ends this file before pg_cron gets its entries.
SET ROLE archiver;
SET archive.dry_run = on;
SELECT unnest(archive.steps()) \gexec
RESET ROLE;

-- pg_cron keeps its entries in one database, and can start them in any.
SELECT current_database() AS job_database, current_setting('cron.database_name') AS cron_database \gset
\connect :"cron_database"
SET client_min_messages = warning;
CREATE EXTENSION IF NOT EXISTS pg_cron;
SELECT cron.schedule_in_database('archive', '* * * * *',
    $$CALL zk_job_run_due('archive', archive.command())$$, :'job_database', 'archiver') AS entry \gset

-- pg_cron 1.4 keeps the database of an entry that exists.
SELECT cron.alter_job(:entry, database => :'job_database') \gset

-- pg_cron keeps a row for each call, and a role can delete its own. A call that could not connect has no end_time.
GRANT USAGE ON SCHEMA cron TO archiver;
SELECT cron.schedule_in_database('archive-purge', '0 12 * * *', $$DELETE FROM cron.job_run_details
    WHERE end_time < now() - interval '7 days' OR (end_time IS NULL AND status = 'failed')$$,
    :'cron_database', 'archiver') \gset
