-- archive_server.sql - a server that runs the nightly archive in doc/install.md.
--
-- Run it on each primary, with the same variables, as a superuser in the database that is to run the job:
--
--   psql -v table=public.event -v condition="at < now() - interval '30 days'" \
--        -v source_host=live -v source_database=shop \
--        -v destination_host=archive -v destination_database=history \
--        -v password='change me' -f archive_server.sql jobs
--
-- The condition runs in the source. It must also cover the rows that an earlier night has left.
--
-- You can run the file again. That replaces the hosts, the password and the command. It keeps the
-- schedule and its timeout; change those with zk_job_schedule.

\set ON_ERROR_STOP on

-- These variables are optional. The job stops when the time in "duration" has passed since its tick.
\if :{?schedule} \else \set schedule '0 2 * * *' \\ \endif
\if :{?time_zone} \else \set time_zone UTC \\ \endif
\if :{?duration} \else \set duration '4 hours' \\ \endif
\if :{?source_port} \else \set source_port 5432 \\ \endif
\if :{?destination_port} \else \set destination_port 5432 \\ \endif

BEGIN;

CREATE EXTENSION IF NOT EXISTS zklock;
CREATE EXTENSION IF NOT EXISTS dblink;

SELECT 'CREATE ROLE archiver LOGIN' WHERE NOT EXISTS (SELECT FROM pg_roles WHERE rolname = 'archiver') \gexec
ALTER ROLE archiver PASSWORD :'password';
SELECT zk_grant('archiver', 'job');

-- Every server names the same two databases, even if it has one of them itself. With target_session_attrs,
-- a host can be a list of a primary and its standbys.
CREATE SERVER IF NOT EXISTS archive_source FOREIGN DATA WRAPPER dblink_fdw
	OPTIONS (host '', port '', dbname '', target_session_attrs 'read-write');
ALTER SERVER archive_source
	OPTIONS (SET host :'source_host', SET port :'source_port', SET dbname :'source_database');
CREATE SERVER IF NOT EXISTS archive_destination FOREIGN DATA WRAPPER dblink_fdw
	OPTIONS (host '', port '', dbname '', target_session_attrs 'read-write');
ALTER SERVER archive_destination
	OPTIONS (SET host :'destination_host', SET port :'destination_port', SET dbname :'destination_database');
GRANT USAGE ON FOREIGN SERVER archive_source, archive_destination TO archiver;

-- dblink refuses an ordinary role unless the other server requires this password.
CREATE USER MAPPING IF NOT EXISTS FOR archiver SERVER archive_source OPTIONS (user 'archiver', password '');
ALTER USER MAPPING FOR archiver SERVER archive_source OPTIONS (SET password :'password');
CREATE USER MAPPING IF NOT EXISTS FOR archiver SERVER archive_destination OPTIONS (user 'archiver', password '');
ALTER USER MAPPING FOR archiver SERVER archive_destination OPTIONS (SET password :'password');

CREATE SCHEMA IF NOT EXISTS archive;
GRANT USAGE ON SCHEMA archive TO archiver;

CREATE OR REPLACE FUNCTION archive.source_table() RETURNS text RETURN :'table';
CREATE OR REPLACE FUNCTION archive.condition() RETURNS text RETURN :'condition';
CREATE OR REPLACE FUNCTION archive.duration() RETURNS interval RETURN :'duration'::interval;

-- Returns the job's command, in which $1 is the tick. The command is a text and not a procedure, because
-- a batch with a deadline must be called directly.
CREATE OR REPLACE FUNCTION archive.command() RETURNS text RETURN $$
	SELECT zk_batch_stop_at($1 + archive.duration());
	CALL zk_batch_move(archive.source_table(), archive.condition(), 'archive_source', 'archive_destination')
$$;

-- Checks the connections, the tables and the privileges, and counts the rows. Call it as archiver.
CREATE OR REPLACE PROCEDURE archive.dry_run() LANGUAGE plpgsql AS $$
BEGIN
	CALL zk_batch_move(archive.source_table(), archive.condition(), 'archive_source', 'archive_destination',
		dry_run => true);
END $$;

-- The coordinator stores the schedule for all servers. A new server must not undo a later change.
-- The timeout takes the lock from an attempt that hangs.
SELECT zk_job_schedule('archive', :'schedule', :'time_zone', timeout => archive.duration() + interval '1 hour')
WHERE NOT EXISTS (SELECT FROM zk_jobs WHERE name = 'archive' AND schedule IS NOT NULL);

SELECT current_database() AS job_database, current_setting('cron.database_name') AS cron_database \gset
COMMIT;

-- pg_cron keeps its entries in one database, and can start them in any.
\connect :"cron_database"
BEGIN;
CREATE EXTENSION IF NOT EXISTS pg_cron;

SELECT cron.schedule_in_database('archive', '* * * * *',
	$$CALL zk_job_run_due('archive', archive.command())$$, :'job_database', 'archiver');

-- pg_cron adds a row for each call, and never removes one. The row of a call that could not connect has
-- no end_time. This procedure deletes the old rows of all roles, and needs no superuser's login.
CREATE OR REPLACE PROCEDURE public.purge_job_run_details() LANGUAGE sql
SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
	DELETE FROM cron.job_run_details
	WHERE end_time < now() - interval '7 days' OR (end_time IS NULL AND status = 'failed')
$$;
REVOKE ALL ON PROCEDURE public.purge_job_run_details FROM PUBLIC;
GRANT EXECUTE ON PROCEDURE public.purge_job_run_details TO archiver;

SELECT cron.schedule_in_database('purge', '0 12 * * *',
	'CALL public.purge_job_run_details()', :'cron_database', 'archiver');
COMMIT;
