-- archive_destination.sql - the destination of the nightly archive in doc/install.md.
--
-- Run it as a superuser in the database that receives the rows:
--
--   psql -v table=public.event -v password='change me' -f archive_destination.sql history
--
-- Create the table first, with the name, the columns and the key that it has in the source.
--
-- Run it once for each table. Write the name as in SQL: -v table='"Sales"."Order"' keeps the capitals.
-- Each run sets the password, and keeps the privileges on other tables.
--
-- Add -v overwrite=on for a table that the command copies with "overwrite => true". That grants UPDATE,
-- with which the role can change archived rows. -v overwrite=off revokes it, and otherwise it stays.

\set ON_ERROR_STOP on

\if :{?table} \else \set table '' \\ \endif
\if :{?password} \else \set password '' \\ \endif

SELECT :'table' = '' AS lacks_table, :'password' = '' AS lacks_password \gset
\if :lacks_table
DO $$ BEGIN RAISE 'the variable "table" is missing or empty' USING HINT = 'Add -v table=NAME.'; END $$;
\elif :lacks_password
DO $$ BEGIN RAISE 'the variable "password" is missing or empty' USING HINT = 'Add -v password=PASSWORD.'; END $$;
\endif

BEGIN;

SELECT 'CREATE ROLE archiver LOGIN' WHERE NOT EXISTS (SELECT FROM pg_roles WHERE rolname = 'archiver') \gexec
ALTER ROLE archiver PASSWORD :'password';

-- The extension gets a schema of its own, because the owner of its schema could drop it. The database's
-- owner needs that schema for pg_dump.
SELECT NOT EXISTS (SELECT FROM pg_extension WHERE extname = 'zklock') AS needs_extension \gset
\if :needs_extension
CREATE SCHEMA zk;
CREATE EXTENSION zklock SCHEMA zk;
GRANT USAGE ON SCHEMA zk TO pg_database_owner, pg_monitor;
\endif

-- The job presents its fencing token here, so that a server that has lost the lock cannot write.
SELECT extnamespace::regnamespace AS zklock_schema FROM pg_extension WHERE extname = 'zklock' \gset
SELECT :zklock_schema.zk_grant('archiver'::text, 'fence'::text);

SELECT relnamespace::regnamespace AS table_schema FROM pg_class WHERE oid = :'table'::regclass \gset
GRANT USAGE ON SCHEMA :table_schema TO archiver;

-- The job reads each copy, and compares it with the original.
GRANT SELECT, INSERT ON :table TO archiver;

\if :{?overwrite}
SELECT :'overwrite'::boolean AS may_update \gset
\if :may_update
GRANT UPDATE ON :table TO archiver;
\else
REVOKE UPDATE ON :table FROM archiver;
\endif
\endif

COMMIT;
