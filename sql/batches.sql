-- Batches inside one database: a NULL source or destination means this one. The tests in test/t/batch
-- have other servers, and faults.
\set VERBOSITY terse
CREATE TABLE event (id int PRIMARY KEY, kind text);
CREATE TABLE old_event (LIKE event INCLUDING INDEXES);
INSERT INTO event SELECT i, CASE WHEN i % 2 = 0 THEN 'click' ELSE 'sale' END FROM generate_series(1, 10) i;

-- A dry run counts the rows, and changes nothing.
CALL zk_batch_move('event', 'id <= 4', NULL, NULL, 'old_event', dry_run => true);

-- Any other call needs a lock. In a job, that is the job's own.
SELECT zk_lock_acquire('regress/archive') > 0 AS is_acquired;

-- A move commits each chunk.
CALL zk_batch_move('event', 'id <= 4', NULL, NULL, 'old_event', chunk_rows => 3, resource => 'regress/archive');

-- A copy adds the rows that the destination lacks, so it can be repeated.
CALL zk_batch_copy('event', $$kind = 'sale'$$, NULL, NULL, 'old_event', resource => 'regress/archive');
CALL zk_batch_copy('event', $$kind = 'sale'$$, NULL, NULL, 'old_event', resource => 'regress/archive');

-- A purge deletes without a copy.
CALL zk_batch_purge('event', $$kind = 'click'$$, NULL, resource => 'regress/archive');
SELECT (SELECT array_agg(id ORDER BY id) FROM event) AS event, (SELECT array_agg(id ORDER BY id) FROM old_event) AS old_event;

-- An order moves together with its lines.
CREATE TABLE orders (id int PRIMARY KEY, is_paid boolean);
CREATE TABLE order_line (order_id int REFERENCES orders, line int, PRIMARY KEY (order_id, line));
CREATE TABLE old_orders (LIKE orders INCLUDING INDEXES);
CREATE TABLE old_order_line (LIKE order_line INCLUDING INDEXES);
INSERT INTO orders VALUES (1, true), (2, false);
INSERT INTO order_line VALUES (1, 1), (1, 2), (2, 1);

-- The dry run finds a child table that the list lacks.
CALL zk_batch_move_with_children('orders', 'is_paid', NULL, NULL, 'old_orders', children => '{}', dry_run => true);
CALL zk_batch_move_with_children('orders', 'is_paid', NULL, NULL, 'old_orders', resource => 'regress/archive',
	children => ARRAY['order_line'], destination_children => ARRAY['old_order_line']);
SELECT * FROM orders JOIN order_line ON order_id = id;
SELECT * FROM old_orders JOIN old_order_line ON order_id = id ORDER BY line;

SELECT zk_lock_release('regress/archive');
DROP TABLE event, old_event, orders, order_line, old_orders, old_order_line;
DELETE FROM zk_fence WHERE resource = 'regress/archive';
