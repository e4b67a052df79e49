/* zklock: the update from 1.3 to 1.4. Complain if it is run by psql and not by ALTER EXTENSION. */
\echo Use "ALTER EXTENSION zklock UPDATE TO '1.4'" to load this file. \quit

-- A server that still runs the library of 1.3 does not find this function, and the update fails. Such a
-- server would otherwise show version 1.4 without having its corrections.
CREATE FUNCTION @extschema@.zk_library_1_4() RETURNS pg_catalog.void AS 'MODULE_PATHNAME', 'zkl_library_1_4' LANGUAGE c;
DROP FUNCTION @extschema@.zk_library_1_4();

COMMENT ON COLUMN @extschema@.zk_session.session_timeout IS 'shortest timeout that the coordinator has granted to this session; can differ from zklock.session_timeout';
