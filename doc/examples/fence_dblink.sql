-- fence_dblink.sql - write through dblink to the guarded table of doc/fencing.md.
--
-- Run it on the server that acquires the lock, after CREATE EXTENSION dblink.

SELECT zk_lock_acquire('billing/nightly');
SELECT dblink_connect('ledger', 'host=ledger.example dbname=accounts user=billing password=change-me');
SELECT dblink_exec('ledger', 'BEGIN');
SELECT * FROM dblink('ledger', format('SELECT zk_fence_check(%L, %s)', 'billing/nightly', zk_fencing_token('billing/nightly'))) AS t (passed text);
SELECT dblink_exec('ledger', $$INSERT INTO ledger VALUES ('through dblink')$$);
SELECT dblink_exec('ledger', 'COMMIT');
SELECT dblink_disconnect('ledger');
SELECT zk_lock_release('billing/nightly');
