-- lock_or_null.sql - wait for a transaction-level lock, and return its token, or NULL at the timeout.
--
-- Call the function in the transaction that does the work. It catches only 55P03, so an unavailable coordinator
-- (ZK003), a lost lock (ZK001) and a deadlock (40P01) remain errors. Do not catch OTHERS, because an outage would then
-- look as if another server were doing the work. A request that was already waiting behind a holder when an outage
-- began still returns NULL, if its timeout ends before the server's lease does.

CREATE FUNCTION lock_or_null(name text, timeout interval) RETURNS bigint LANGUAGE plpgsql AS $$
BEGIN
    RETURN zk_xact_lock_acquire(name, timeout => timeout);
EXCEPTION WHEN lock_not_available THEN
    RETURN NULL;
END $$;
