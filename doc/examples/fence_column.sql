-- fence_column.sql - write through postgres_fdw to the table with a token column of doc/fencing-rules.md.
--
-- postgres_fdw uses REPEATABLE READ remotely, so the newer of two conflicting writers may get 40001.

IMPORT FOREIGN SCHEMA public LIMIT TO (inbox) FROM SERVER books INTO books;

SELECT zk_lock_acquire('billing/nightly');
INSERT INTO books.inbox VALUES ('through postgres_fdw', zk_fencing_token('billing/nightly'));
SELECT zk_lock_release('billing/nightly');
