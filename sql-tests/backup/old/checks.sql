-- A restored backup must answer these as its original did.
\set VERBOSITY sqlstate
SET timezone = 'UTC';
SHOW work_mem;

-- Rows
SELECT * FROM every_type ORDER BY id;
SELECT * FROM shop.customers ORDER BY id;
SELECT * FROM shop.orders ORDER BY id;
SELECT * FROM journal ORDER BY 1;
SELECT count(*) FROM bare;
SELECT tableoid::regclass, * FROM events ORDER BY at;
SELECT tableoid::regclass, * FROM words ORDER BY word COLLATE "C";
SELECT * FROM shop.summary ORDER BY 1;
SELECT * FROM ranked ORDER BY 1;
SELECT * FROM "Odd Names"."All" ORDER BY 1;
SELECT * FROM shop.totals ORDER BY 1;
SELECT * FROM unfilled;
SELECT enum_range(NULL::shop.mood);

-- Definitions
SELECT conname, pg_get_constraintdef(oid) FROM pg_constraint WHERE oid >= 16384 ORDER BY 1, 2;
SELECT pg_get_indexdef(indexrelid) FROM pg_index WHERE indexrelid >= 16384 ORDER BY 1;
SELECT pg_get_expr(adbin, adrelid) FROM pg_attrdef ORDER BY 1;
SELECT pg_get_triggerdef(oid), tgenabled FROM pg_trigger WHERE NOT tgisinternal ORDER BY 1;
SELECT pg_get_viewdef('shop.summary'), pg_get_viewdef('ranked'), pg_get_partkeydef('words'::regclass);
SELECT policyname, permissive, roles, cmd, qual, with_check FROM pg_policies ORDER BY 1;
SELECT description FROM pg_description WHERE description ~ '^an? [a-z]+$' AND objoid >= 16384 ORDER BY 1;
SELECT reloptions, relreplident FROM pg_class WHERE relname = 'customers';
SELECT attstattarget FROM pg_attribute WHERE attrelid = 'shop.customers'::regclass AND attname = 'email';
SELECT tableowner FROM pg_tables WHERE tablename = 'bare';

-- Defaults, sequences and generated columns
INSERT INTO shop.customers (name, email) VALUES ('Cy', 'cy@c.example') RETURNING id, mood, ticket, seller;
INSERT INTO shop.orders (customer) VALUES (3) RETURNING *;
SELECT nextval('unused');
INSERT INTO events VALUES ('2024-06-01', 'refund') RETURNING tableoid::regclass, number;

-- Constraints
INSERT INTO shop.customers (name) VALUES ('ANN');
INSERT INTO shop.customers (name, email) VALUES ('Di', 'ANN@a.example');
INSERT INTO shop.customers (name, email) VALUES ('Di', 'none');
INSERT INTO shop.customers (name, mood) VALUES ('Di', 'sad');
INSERT INTO shop.orders (customer) VALUES (1);
INSERT INTO shop.orders (customer) VALUES (99);
INSERT INTO shop.orders (price) VALUES (0);
INSERT INTO shop.orders (price) VALUES (NULL);
INSERT INTO shop.orders (quantity) VALUES (3);
INSERT INTO shop.orders (quantity) VALUES (60);
INSERT INTO shop.orders (id) VALUES (1);
INSERT INTO shop.reservations VALUES (1, '[4,6)');
INSERT INTO "Odd Names"."Order" VALUES (3, 'Order');
UPDATE "Odd Names"."Order" SET "select" = 3 - "select";
INSERT INTO events VALUES ('2024-06-01', 'party');
INSERT INTO remarks VALUES ('2024-05-02', 'sale');
UPDATE shop.open_orders SET is_open = false WHERE id = 10;

-- Routines, triggers and referential actions
SELECT * FROM shop.moods('happy', 'sad');
SELECT product(price) FROM shop.orders;
SELECT name FROM shop.customers WHERE email % 'ben@b.exampel';
UPDATE shop.orders SET quantity = 6 WHERE id = 10 RETURNING total;
UPDATE shop.orders SET quantity = 2 WHERE id = 10;
INSERT INTO shop.reservations VALUES (7, '[1,2)'), (8, '[1,2)');
INSERT INTO shop.summary (who) VALUES ('Ed');
UPDATE shop.customers SET name = 'Cyd' WHERE id = 3 RETURNING changed IS NOT NULL;
DELETE FROM events WHERE kind = 'sale';
SELECT * FROM remarks;
SELECT * FROM journal ORDER BY 1;
CALL shop.close_orders(1);
DELETE FROM shop.customers WHERE id = 3;
SELECT id FROM shop.open_orders ORDER BY 1;
REFRESH MATERIALIZED VIEW CONCURRENTLY shop.totals;
SELECT * FROM shop.totals ORDER BY 1;

-- Privileges and policies
CREATE TABLE shop.later (id int);
SET ROLE clerk;
SELECT id, name FROM shop.customers ORDER BY 1;
SELECT email FROM shop.customers;
UPDATE shop.customers SET name = 'Nobody';
SELECT shop.count_customers(), nextval('shop.tickets');
SELECT * FROM shop.moods('sad');
SELECT * FROM shop.orders;
SET ROLE auditor;
SELECT id FROM shop.orders ORDER BY 1;
SELECT count(*) FROM shop.later;
RESET ROLE;

-- Dependencies hold, and follow new names.
DROP VIEW shop.open_orders;
DROP FUNCTION shop.is_even;
DROP TYPE shop.mood;
DROP SEQUENCE shop.tickets;
DROP TABLE shop.reservations;
ALTER TABLE shop.orders DROP total;
ALTER TABLE shop.orders RENAME quantity TO pieces;
ALTER TABLE shop.orders RENAME is_open TO is_pending;
ALTER TABLE shop.reservations RENAME room TO suite;
ALTER TABLE "Odd Names"."Order" RENAME TO "Group";
ALTER SEQUENCE shop.tickets RENAME TO numbers;
INSERT INTO shop.customers (name) VALUES ('Flo') RETURNING ticket;
INSERT INTO shop.orders (customer, pieces) VALUES (1, 8) RETURNING total;
INSERT INTO shop.orders (customer) VALUES (1);
INSERT INTO shop.orders (pieces) VALUES (3);
SELECT * FROM shop.summary ORDER BY 1;
SELECT count(*) FROM "Odd Names"."All";
SELECT pg_get_indexdef('shop.by_total'::regclass), pg_get_viewdef('shop.open_orders');
SELECT qual FROM pg_policies WHERE policyname = 'unbooked';
