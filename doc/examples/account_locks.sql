-- account_locks.sql - the job of doc/job-commands.md, with a lock for each account.
--
-- Use it if other programs change balances too. Every write then needs the token of its account, whichever column it
-- changes. Run both parts as a superuser.
--
-- On ZooKeeper, a million accounts take about three hours, because new lock names are limited. Raise the job's
-- timeout, or that limit; see "A loop slows to 100 locks a second" in doc/troubleshooting.md.

-- 1. On ledger, replace the job's guard with a guard by a key.

BEGIN;
DROP TRIGGER guard ON account;
CREATE TRIGGER guard AFTER INSERT OR UPDATE OR DELETE ON account
    FOR EACH ROW EXECUTE FUNCTION zk_fence_guard('account/', 'id', 'key');
CREATE TRIGGER guard_truncate BEFORE TRUNCATE ON account
    EXECUTE FUNCTION zk_fence_guard('all-accounts');
COMMIT;

-- 2. On pg1 and pg2, let the job present the account's token instead of its own.
--
-- Acquire the lock before the transaction first uses the foreign server. Otherwise a wait for the account's previous
-- holder ends in a serialization failure. Also acquire it outside any block with EXCEPTION, or
-- zklock.end_former_writer has no effect.

CREATE OR REPLACE PROCEDURE bill() LANGUAGE plpgsql AS $$
DECLARE
    ids int[] := ARRAY(SELECT id FROM ledger.account WHERE due <> 0);
    one int;
BEGIN
    COMMIT;  -- ends the transaction that read the keys
    FOREACH one IN ARRAY ids LOOP
        PERFORM zk_xact_lock_acquire('account/' || one);
        PERFORM zk_fence_present('ledger.zk_fence_remote', 'account/' || one);
        UPDATE ledger.account SET balance = balance + due, due = 0 WHERE id = one;
        COMMIT;
    END LOOP;
END $$;
