/* zklock: the update from 1.5 to 1.6. Complain if it is run by psql and not by ALTER EXTENSION. */
\echo Use "ALTER EXTENSION zklock UPDATE TO '1.6'" to load this file. \quit

-- A server that still runs an older library does not find this function, and the update fails. Such a
-- server would otherwise show version 1.6 without having its corrections.
DO LANGUAGE plpgsql $$
BEGIN
	CREATE FUNCTION zk_library_1_6() RETURNS pg_catalog.void AS 'MODULE_PATHNAME', 'zkl_library_1_6' LANGUAGE c;
EXCEPTION WHEN undefined_function THEN
	RAISE undefined_function USING MESSAGE = 'the loaded library of zklock is older than version 1.6',
		HINT = 'Restart the server, and repeat the update. If the server does not preload zklock, a new connection is enough.';
END $$;
DROP FUNCTION @extschema@.zk_library_1_6();
