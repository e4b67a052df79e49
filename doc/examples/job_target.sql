-- job_target.sql - the target of the nightly job in doc/scheduled-jobs.md.
--
-- Run it once on the target's server, as a superuser or a managed service's administrator:
--
--   psql -f job_target.sql postgres
--
-- If that server lacks the extension, put zklock-target.sql into the current directory first.

\set ON_ERROR_STOP on

CREATE ROLE billing LOGIN PASSWORD 'change me';
CREATE DATABASE accounts;
\connect accounts

SELECT EXISTS (SELECT FROM pg_available_extensions WHERE name = 'zklock') AS has_extension \gset
\if :has_extension
CREATE EXTENSION zklock;
\else
\include zklock-target.sql
\endif
SELECT zk_grant('billing', 'fence');

CREATE TABLE entry (day date, amount numeric);
CREATE TRIGGER guard BEFORE INSERT OR UPDATE OR DELETE OR TRUNCATE ON entry
	FOR EACH STATEMENT EXECUTE FUNCTION zk_fence_guard('billing/nightly');
GRANT SELECT, INSERT ON entry TO billing;
