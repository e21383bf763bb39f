-- Exclusion constraints.
CREATE TABLE refused (room int, during int4range, EXCLUDE USING gist (room WITH =, during WITH &&));
CREATE EXTENSION btree_gist;
CREATE TABLE booked (id int PRIMARY KEY, room varchar(9), during tsrange, is_off bool DEFAULT false, note text,
  EXCLUDE USING gist (room WITH =, during WITH &&) WHERE (NOT is_off));
INSERT INTO booked VALUES (1, 'a', '[2025-01-01,2025-01-05)'), (2, 'a', '[2025-01-05,2025-01-09)'), (3, 'b', '[2025-01-01,)');
\set VERBOSITY default
INSERT INTO booked VALUES (4, 'b', '[2025-01-04,2025-01-06)');
INSERT INTO booked VALUES (4, 'c', '[2025-01-04,2025-01-06)'), (5, 'c', '[2025-01-05,2025-01-07)');
UPDATE booked SET during = '[2025-01-01,2025-01-06)' WHERE id = 1;
\set VERBOSITY terse
INSERT INTO booked VALUES (4, NULL, '(,)'), (5, NULL, '(,)'), (6, 'a', 'empty'), (7, 'a', 'empty'), (8, 'a', NULL);
INSERT INTO booked VALUES (9, 'a', '(,)', true);
UPDATE booked SET is_off = false WHERE id = 9;
UPDATE booked SET during = '[2025-01-02,2025-01-04)' WHERE id = 1;
UPDATE booked SET note = 'kept', id = id + 100;
UPDATE booked SET room = 'b' WHERE id = 102;
INSERT INTO booked VALUES (10, 'b', '(,)'), (11, 'd', '(,)'), (12, 'd', '(,)') ON CONFLICT DO NOTHING RETURNING id;
INSERT INTO booked VALUES (10, 'b', '(,)') ON CONFLICT ON CONSTRAINT booked_room_during_excl DO NOTHING;
INSERT INTO booked VALUES (10, 'b', '(,)') ON CONFLICT ON CONSTRAINT booked_room_during_excl DO UPDATE SET note = '';
INSERT INTO booked VALUES (10, 'b', '(,)') ON CONFLICT (id) DO NOTHING;
INSERT INTO booked VALUES (11, 'b', '(,)') ON CONFLICT (id) DO UPDATE SET room = excluded.room;
BEGIN;
DELETE FROM booked WHERE id = 103;
INSERT INTO booked VALUES (10, 'b', '(,)');
SAVEPOINT s;
INSERT INTO booked VALUES (12, 'b', '(,)');
ROLLBACK TO s;
ALTER TABLE booked DROP note;
INSERT INTO booked VALUES (12, 'e', '(,)');
COMMIT;
DO $$ BEGIN INSERT INTO booked VALUES (13, 'e', '(,)'); EXCEPTION WHEN exclusion_violation THEN RAISE NOTICE '%', SQLSTATE; END $$;
SELECT * FROM booked ORDER BY id;
ALTER TABLE booked RENAME during TO period;
ALTER TABLE booked ALTER room TYPE text USING 'x';
ALTER TABLE booked ALTER room TYPE text;
\d booked
SELECT contype, conkey, conexclop::regoperator[]::text, pg_get_constraintdef(oid) FROM pg_constraint WHERE conname = 'booked_room_during_excl';
SELECT indisexclusion, indisunique, pg_get_indexdef(indexrelid) FROM pg_index WHERE indexrelid = 'booked_room_during_excl'::regclass;
SELECT constraint_type FROM information_schema.table_constraints WHERE constraint_name LIKE 'booked%';
DROP INDEX booked_room_during_excl;
CREATE TABLE copied (LIKE booked INCLUDING ALL);
\d copied
\set VERBOSITY sqlstate
COPY copied (id, room, period) FROM STDIN;
1	a	(,)
2	a	(,)
\.
\set VERBOSITY terse
COPY copied (id, room, period) FROM STDIN;
1	a	(,2025-01-01)
2	a	[2025-01-01,)
\.
-- Expressions, existing rows and deferred checks.
CREATE TABLE shifts (who int, first int, last int);
INSERT INTO shifts VALUES (1, 0, 5), (2, 4, 8), (3, 8, 9);
ALTER TABLE shifts ADD EXCLUDE USING gist (int4range(first, last) WITH &&);
ALTER TABLE shifts ADD CONSTRAINT apart EXCLUDE USING gist (int4range(first, last) WITH &&) WHERE (who <> 2) DEFERRABLE;
UPDATE shifts SET first = first + 8, last = last + 8;
INSERT INTO shifts VALUES (4, 9, 10);
BEGIN; SET CONSTRAINTS apart DEFERRED; INSERT INTO shifts VALUES (4, 9, 10); DELETE FROM shifts WHERE who = 1; COMMIT;
BEGIN; SET CONSTRAINTS apart DEFERRED; INSERT INTO shifts VALUES (5, 9, 10); DELETE FROM shifts WHERE who = 5; COMMIT;
BEGIN; SET CONSTRAINTS apart DEFERRED; INSERT INTO shifts VALUES (5, 9, 10); COMMIT;
SELECT * FROM shifts ORDER BY who;
\d shifts
ALTER TABLE shifts DROP CONSTRAINT apart;
INSERT INTO shifts VALUES (5, 9, 10);
-- Other operators and methods.
CREATE TABLE zoo (cage int, animal text, EXCLUDE USING gist (cage WITH =, animal WITH <>), net inet, EXCLUDE USING gist (net inet_ops WITH &&),
  tag text, EXCLUDE USING hash (tag WITH =), EXCLUDE (lower(tag) WITH =) INITIALLY DEFERRED);
INSERT INTO zoo VALUES (1, 'zebra', '10.0.0.0/8', 'a'), (1, 'zebra', '11.0.0.0/8', 'b');
INSERT INTO zoo VALUES (1, 'lion');
INSERT INTO zoo (net) VALUES ('10.1.0.0/16');
INSERT INTO zoo (tag) VALUES ('a');
INSERT INTO zoo (tag) VALUES ('A');
\d zoo
CREATE SCHEMA other;
CREATE EXTENSION citext SCHEMA other;
CREATE TABLE names (name other.citext, EXCLUDE (name WITH OPERATOR(other.=)));
INSERT INTO names VALUES ('a'), ('A');
\d names
CREATE TEMP TABLE own (r int4range, EXCLUDE USING gist (r WITH &&));
INSERT INTO own VALUES ('[1,3)'), ('[3,5)');
ALTER TABLE own ADD n int;
INSERT INTO own VALUES ('[2,4)');
CREATE TABLE whole (k int, r int4range) PARTITION BY LIST (k);
CREATE TABLE part PARTITION OF whole (EXCLUDE USING gist (r WITH -|-)) DEFAULT;
INSERT INTO whole VALUES (1, '[1,3)');
INSERT INTO whole VALUES (1, '[3,5)');
CREATE TABLE refused (a int, EXCLUDE (a WITH <));
CREATE TABLE refused (a int, EXCLUDE (a WITH <>));
CREATE TABLE refused (a int[], EXCLUDE USING gin (a WITH &&));
\set VERBOSITY sqlstate
ALTER TABLE whole ADD EXCLUDE USING gist (r WITH &&);
CREATE TABLE refused (a int, EXCLUDE USING gist (a WITH &&));
DROP EXTENSION btree_gist;
