/* zklock: the update from 1.4 to 1.5. Complain if it is run by psql and not by ALTER EXTENSION. */
\echo Use "ALTER EXTENSION zklock UPDATE TO '1.5'" to load this file. \quit

-- A server that still runs an older library does not find this function, and the update fails. Such a
-- server would otherwise show version 1.5 without having its corrections.
CREATE FUNCTION @extschema@.zk_library_1_5() RETURNS pg_catalog.void AS 'MODULE_PATHNAME', 'zkl_library_1_5' LANGUAGE c;
DROP FUNCTION @extschema@.zk_library_1_5();
