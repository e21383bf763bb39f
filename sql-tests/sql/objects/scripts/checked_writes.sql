-- Checks and side effects that must happen exactly as often as in PostgreSQL.
\set VERBOSITY sqlstate
SET client_min_messages = notice;

-- The default of a referencing column may be the key that is removed.
CREATE TEMP TABLE shelf (id int PRIMARY KEY);
CREATE TEMP TABLE book (shelf int DEFAULT 0 REFERENCES shelf ON DELETE SET DEFAULT ON UPDATE SET DEFAULT DEFERRABLE INITIALLY DEFERRED);
INSERT INTO shelf VALUES (0), (1);
INSERT INTO book VALUES (1);
DELETE FROM shelf WHERE id = 1;
DELETE FROM shelf WHERE id = 0;
BEGIN;
UPDATE shelf SET id = 5;
ROLLBACK;
TABLE book;
TABLE shelf;
CREATE TEMP TABLE price (amount numeric(4,1) PRIMARY KEY);
CREATE TEMP TABLE offer (amount numeric(4,1) DEFAULT 1 REFERENCES price ON DELETE SET DEFAULT);
INSERT INTO price VALUES (1), (2);
INSERT INTO offer VALUES (2);
DELETE FROM price WHERE amount = 2;
TABLE offer;
CREATE TEMP TABLE rounded (shelf numeric REFERENCES shelf);
DISCARD TEMP;

-- UPDATE OF a generated column follows the columns from which it is computed.
CREATE TABLE box (id int PRIMARY KEY, side int, note text, area int GENERATED ALWAYS AS (side * side) STORED);
CREATE FUNCTION tell() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN RAISE WARNING '%', tg_name; INSERT INTO told VALUES (tg_name, new::text); RETURN new; END $$;
CREATE TABLE told (name text, new text);
INSERT INTO box VALUES (1, 2, '');
CREATE TRIGGER of_area AFTER UPDATE OF area ON box FOR EACH ROW EXECUTE FUNCTION tell();
CREATE TRIGGER of_statement AFTER UPDATE OF area ON box EXECUTE FUNCTION tell();
UPDATE box SET note = 'no trigger';
UPDATE box SET side = 3;
INSERT INTO box VALUES (1, 4) ON CONFLICT (id) DO UPDATE SET side = 4;
MERGE INTO box USING (VALUES (1)) AS v (id) ON box.id = v.id WHEN MATCHED THEN UPDATE SET side = 5;
CREATE TRIGGER before_any BEFORE UPDATE ON box FOR EACH ROW EXECUTE FUNCTION tell();
UPDATE box SET note = 'all triggers';
SELECT * FROM told ORDER BY 1, 2;
TABLE box;
CREATE TRIGGER twice BEFORE UPDATE OF side, side ON box FOR EACH ROW EXECUTE FUNCTION tell();
CREATE VIEW box_view AS SELECT id, area FROM box;
ALTER VIEW box_view ALTER area SET DEFAULT 7;
INSERT INTO box_view (id) VALUES (2);

-- Domains hold wherever a value is made.
CREATE DOMAIN positive AS int CHECK (VALUE > 0);
CREATE DOMAIN required AS text NOT NULL;
CREATE TYPE item AS (count positive, name required);
CREATE DOMAIN small_item AS item CHECK ((VALUE).count < 10);
CREATE TABLE stock (count positive);
SELECT count(*) FROM json_to_record('{"a": -1}') AS x (a positive);
SELECT a, pg_typeof(a) FROM json_to_record('{"a": 1}') AS x (a positive);
SELECT * FROM jsonb_to_record('{}') AS x (a required);
SELECT * FROM json_to_recordset('[{"a": [1]}, {"a": [2, -1]}]') AS x (a positive[]);
SELECT * FROM jsonb_to_recordset('[{"a": {"count": 0, "name": "a"}}]') AS x (a item);
SELECT json_populate_record(NULL::item, '{"count": -1, "name": "a"}');
SELECT * FROM jsonb_populate_record(NULL::item, '{"count": 1}');
SELECT * FROM jsonb_populate_record(ROW(2, 'kept')::item, '{"count": 1}');
SELECT * FROM json_populate_record(ROW(2, 'kept')::item, '{"name": null}');
SELECT * FROM json_populate_recordset(NULL::item, '[{"count": 1, "name": "a"}, {"count": 0, "name": "b"}]');
SELECT json_populate_record(NULL::small_item, '{"count": 11, "name": "a"}');
SELECT json_populate_record(ROW(2, 'kept')::small_item, '{"count": 11}');
SELECT * FROM json_populate_record(NULL::stock, '{"count": -1}');
CREATE VIEW parsed AS SELECT * FROM json_to_record('{"a": -1}') AS x (a positive);
TABLE parsed;
CREATE FUNCTION first_of(all_of positive[]) RETURNS int LANGUAGE sql AS 'SELECT all_of[1]';
SELECT first_of('{1}');
SELECT first_of('{-1}');
CREATE FUNCTION count_of(one item) RETURNS int LANGUAGE sql AS 'SELECT one.count';
SELECT count_of('(1,a)');
SELECT count_of(ROW(-1, 'a'));

-- So they do for untyped polymorphic arguments, hstore, %ROWTYPE and the results of functions.
CREATE EXTENSION hstore;
CREATE TABLE lots (counts positive[], items item[]);
INSERT INTO lots VALUES ('{1}', '{"(1,a)"}');
SELECT array_append(counts, '2'), array_append(counts, -1), counts || '{3}', items || '{"(2,b)"}' FROM lots;
SELECT array_append(counts, '-1') FROM lots;
SELECT array_replace(counts, '1', '-1') FROM lots;
SELECT counts || '{-1}' FROM lots;
SELECT array_prepend('(0,a)', items) FROM lots;
CREATE FUNCTION other_of(anyarray, anyelement) RETURNS text LANGUAGE sql AS 'SELECT $2::text';
SELECT other_of(counts, '2') FROM lots;
SELECT other_of(counts, '-1') FROM lots;
SELECT * FROM populate_record(NULL::item, 'count => 1, name => a');
SELECT populate_record(NULL::item, 'count => -1, name => a');
SELECT populate_record(NULL::item, 'count => 1');
SELECT items[1] #= 'count => 2' FROM lots;
SELECT items[1] #= 'name => NULL' FROM lots;
SELECT ROW(2, 'kept')::small_item #= 'count => 11';
CREATE TABLE crate (count positive, name required);
INSERT INTO crate VALUES (1, 'a');
SELECT NULL::crate #= 'count => -1, name => a';
DO $$ DECLARE r crate%ROWTYPE; BEGIN r.count := -1; END $$;
DO $$ DECLARE r item%ROWTYPE; BEGIN r.name := NULL; END $$;
DO $$ DECLARE r crate%ROWTYPE; BEGIN SELECT -1, 'a' INTO r; END $$;
DO $$ DECLARE r crate%ROWTYPE; c pg_class%ROWTYPE; BEGIN SELECT * INTO r FROM crate WHERE false; r.count := 2; RAISE NOTICE '%', r; END $$;
CREATE FUNCTION crates(n int) RETURNS SETOF crate LANGUAGE sql AS 'SELECT n::positive, ''a''::required UNION ALL SELECT crate.* FROM lots LEFT JOIN crate ON false';
SELECT * FROM crates(1) ORDER BY 1;
CREATE FUNCTION made(n int) RETURNS SETOF crate LANGUAGE sql AS 'SELECT n, ''a''';
SELECT * FROM made(1);
SELECT * FROM made(-1);
CREATE FUNCTION counts_of(n int) RETURNS positive[] LANGUAGE sql AS 'SELECT ARRAY[n]';
SELECT counts_of(1);
SELECT counts_of(-1);

-- Work that starts again takes the values of a sequence once.
CREATE SEQUENCE counter;
CREATE TABLE numbered AS SELECT nextval('counter') AS n FROM generate_series(1, 5000);
SELECT min(n), max(n), count(DISTINCT n), currval('counter') FROM numbered;
CREATE MATERIALIZED VIEW renumbered AS SELECT nextval('counter') AS n FROM numbered;
REFRESH MATERIALIZED VIEW renumbered;
SELECT min(n), max(n), count(DISTINCT n) FROM renumbered;
-- Restoring a dump would refresh it, and move the sequence on.
DROP MATERIALIZED VIEW renumbered;
SELECT min(n), max(n) FROM (SELECT nextval('counter') AS n FROM numbered) AS drawn;
INSERT INTO numbered SELECT n FROM (SELECT nextval('counter') AS n FROM numbered) AS drawn WHERE n % 1000 = 0;
UPDATE numbered SET n = nextval('counter') + (SELECT 0) WHERE n > 1000;
SELECT currval('counter');
CREATE FUNCTION slow_number() RETURNS bigint LANGUAGE plpgsql AS $$
DECLARE n bigint := nextval('counter'); BEGIN FOR i IN 1..20000 LOOP n := n + 0; END LOOP; RETURN n; END $$;
SELECT slow_number();
SELECT nextval('counter') + length(repeat('x', 3000000));
CREATE TABLE versioned (id int PRIMARY KEY, version bigint, serial serial, small smallint);
UPDATE versioned SET version = nextval('counter') WHERE id = 1;
SELECT nextval('counter'), lastval();
INSERT INTO versioned (id, small) VALUES (1, 40000);
INSERT INTO versioned (id, small) VALUES (1, 1) RETURNING serial;

-- A sequence that is named by a text is looked up at each use.
CREATE TABLE early (id bigint DEFAULT nextval('later'::text), same bigint DEFAULT currval('later'::text));
INSERT INTO early DEFAULT VALUES;
CREATE SEQUENCE later;
INSERT INTO early DEFAULT VALUES RETURNING *;
DROP SEQUENCE later;
SELECT lastval();
CREATE SEQUENCE later START 50;
SELECT setval('later'::text, 60);
INSERT INTO early DEFAULT VALUES RETURNING *;
SELECT pg_get_expr(adbin, adrelid) FROM pg_attrdef WHERE adrelid = 'early'::regclass ORDER BY adnum;

-- Definitions that could not be restored are refused.
CREATE TABLE tuned (a int NOT NULL, b int, CONSTRAINT named CHECK (a > 0)) WITH (autovacuum_vacuum_scale_factor = +0.5, log_autovacuum_min_duration = -1);
ALTER TABLE tuned ALTER a SET (n_distinct = -0.5, n_distinct_inherited = -1);
SELECT ARRAY(SELECT o FROM unnest(attoptions) AS o WHERE o LIKE 'n_distinct%'), reloptions
FROM pg_attribute JOIN pg_class ON pg_class.oid = attrelid WHERE relname = 'tuned' AND attname = 'a';
ALTER TABLE tuned ALTER a SET (n_distinct = -1.5);
ALTER TABLE tuned SET ("a=b" = 1);
ALTER TABLE tuned SET (fillfactor = 'x y');
ALTER TABLE tuned ADD CONSTRAINT named UNIQUE (a);
CREATE TABLE with_oids (a int) WITH (oids);
CREATE UNLOGGED TABLE pg_temp.passing (a int);
CREATE INDEX plain_index ON tuned (a);
CREATE UNIQUE INDEX nullable_index ON tuned (b);
CREATE UNIQUE INDEX partial_index ON tuned (a) WHERE b > 0;
CREATE UNIQUE INDEX identity_index ON tuned (a);
ALTER TABLE tuned REPLICA IDENTITY USING INDEX plain_index;
ALTER TABLE tuned REPLICA IDENTITY USING INDEX nullable_index;
ALTER TABLE tuned REPLICA IDENTITY USING INDEX partial_index;
ALTER TABLE tuned REPLICA IDENTITY USING INDEX identity_index;
ALTER TABLE tuned ALTER a DROP NOT NULL;
CREATE TABLE referencing (a int REFERENCES tuned (a), id int GENERATED ALWAYS AS IDENTITY);
ALTER TABLE tuned SET UNLOGGED;
ALTER SEQUENCE referencing_id_seq OWNED BY NONE;
COPY tuned TO STDOUT (FORMAT csv, FORMAT text);
COPY tuned TO STDOUT (HEADER match);

-- TRUNCATE must not discard a deferred check.
CREATE TABLE chain (id int PRIMARY KEY, next int REFERENCES chain INITIALLY DEFERRED);
BEGIN; INSERT INTO chain VALUES (1, 2); TRUNCATE chain; ROLLBACK;
BEGIN; INSERT INTO chain VALUES (1, 2), (2, 1); SET CONSTRAINTS ALL IMMEDIATE; TRUNCATE chain; COMMIT;
