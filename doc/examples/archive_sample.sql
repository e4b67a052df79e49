-- archive_sample.sql - sample tables for the source of the nightly archive in doc/archive.md.
--
-- All rows but the last event are old enough to be archived.

CREATE TABLE orders (id bigint PRIMARY KEY, placed_at timestamptz NOT NULL);
CREATE TABLE order_line (order_id bigint REFERENCES orders, line_no int, item text,
                         PRIMARY KEY (order_id, line_no));
CREATE TABLE event (id bigint PRIMARY KEY, at timestamptz NOT NULL);

INSERT INTO orders SELECT n, now() - interval '40 days' FROM generate_series(1, 100) n;
INSERT INTO order_line SELECT id, n, 'tea' FROM orders, generate_series(1, 3) n;
INSERT INTO event SELECT n, now() - interval '40 days' FROM generate_series(1, 2500) n;
INSERT INTO event VALUES (2501, now());
