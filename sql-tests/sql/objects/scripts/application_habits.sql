-- Small things on which published applications and schemas depend.
CREATE TABLE shop (id int PRIMARY KEY, term interval, name varchar(10));
INSERT INTO shop VALUES (1, '1 mon', 'Ann'), (2, '00:00:01hour', NULL);
CREATE TABLE sale AS SELECT i AS id, i % 2 + 1 AS shop, (i / 10.0)::real AS r FROM generate_series(1, 2000) i;
CREATE DOMAIN price AS numeric(5, 2) CHECK (VALUE > 0);
CREATE VIEW unnamed AS SELECT * FROM (SELECT id FROM shop), (VALUES ('a')) JOIN (SELECT 1 AS one) ON true;
SELECT * FROM unnamed ORDER BY 1;
SELECT pg_get_viewdef('unnamed');
SELECT any_value(name), any_value(term) FILTER (WHERE id = 2), any_value(id) FILTER (WHERE false) FROM shop;
SELECT v, t, pg_input_is_valid(v, t), (pg_input_error_info(v, t)).sql_error_code FROM (VALUES ('1', 'int'), ('1e9', 'int2'), ('abc', 'varchar(2)'), ('-1', 'price'), ('1000', 'price'),
  ('{1,x}', 'int[]'), ('2023-02-29', 'date'), ('{', 'jsonb'), ('nothing', 'regclass'), ('(1,,)', 'shop')) AS given (v, t);
SELECT * FROM pg_input_error_info('1234', 'numeric(3)');
SELECT pg_input_is_valid('1', 'nothing');
SELECT uuid_extract_version(u), uuid_extract_timestamp(u) FROM (VALUES ('c232ab00-9414-11ec-b3c8-9f6bdeced846'::uuid), (gen_random_uuid()), ('11111111-1111-1111-1111-111111111111')) AS given (u);
SELECT hashint2(-1::int2), hashint4(1), hashint8(-5000000000), hashint4extended(1, 0), hashint8extended(7, 9);
-- Schema inspection
CREATE TABLE typed (a price, b varchar(7), c interval day to second(2), d timestamp(3), e bigint, f bit(3));
SELECT attname, information_schema._pg_char_max_length(ty, m), information_schema._pg_char_octet_length(ty, m), information_schema._pg_numeric_precision(ty, m),
  information_schema._pg_numeric_precision_radix(ty, m), information_schema._pg_numeric_scale(ty, m), information_schema._pg_datetime_precision(ty, m), information_schema._pg_interval_type(ty, m)
FROM (SELECT attname, information_schema._pg_truetypid(a.*, t.*) AS ty, information_schema._pg_truetypmod(a, t) AS m
  FROM pg_attribute a JOIN pg_type t ON t.oid = atttypid WHERE attrelid = 'typed'::regclass AND attnum > 0) ORDER BY 1;
SELECT 'a'::information_schema.sql_identifier, 'b'::information_schema.character_data, 1::information_schema.cardinal_number, 'NO'::information_schema.yes_or_no;
SELECT (-1)::information_schema.cardinal_number;
SELECT 'no'::information_schema.yes_or_no;
-- Locks
WITH due AS (SELECT id FROM shop WHERE clock_timestamp() > '2020-01-01'), got AS (SELECT s.id FROM shop s JOIN due USING (id) FOR UPDATE OF s SKIP LOCKED) SELECT count(*) FROM got;
WITH due AS (SELECT id FROM sale WHERE random() < 0.1), got AS (SELECT s.id FROM sale s JOIN due USING (id) FOR UPDATE OF s) SELECT (SELECT sum(id) FROM got) = (SELECT sum(id) FROM due);
SELECT count(*), sum(c), max(r) FROM (SELECT *, id a, id b, id c FROM sale FOR UPDATE) x;
-- Test frameworks
PREPARE named (int) AS SELECT name FROM shop WHERE id = $1;
DO $$ DECLARE c refcursor; r record; BEGIN OPEN c FOR EXECUTE 'EXECUTE named(1)'; FETCH c INTO r; RAISE NOTICE '%', r.name; CLOSE c;
  FOR r IN EXECUTE 'EXECUTE named(1)' LOOP RAISE NOTICE '%', r; END LOOP; END $$;
CREATE FUNCTION same(anyelement, anyelement) RETURNS bool LANGUAGE sql AS 'SELECT $1 = $2';
SELECT same(s.*, ROW(1, '1 mon', 'Ann')::shop), same(NULL::shop, s) FROM shop s ORDER BY id;
-- Indexes over functions that are not declared immutable
CREATE FUNCTION canon(text) RETURNS text LANGUAGE sql AS 'SELECT lower($1)';
CREATE FUNCTION dated(text) RETURNS text LANGUAGE sql AS 'SELECT $1 || now()';
CREATE UNIQUE INDEX ON shop (canon(name::text));
CREATE INDEX ON shop (dated(name));
INSERT INTO shop VALUES (3, NULL, 'ANN');
SELECT id FROM shop WHERE canon(name) = 'ann';
\d shop
-- Rows
SELECT id, name FROM unnest(ARRAY(SELECT s FROM shop s)) ORDER BY 1;
SELECT unnest(ARRAY(SELECT s FROM shop s ORDER BY id));
SELECT count(*) FROM sale WHERE (r, id) > (SELECT r, id FROM sale WHERE id = 1990);
SELECT id, (id, 1) = (SELECT shop, id FROM sale WHERE id = s.id - 1) FROM shop s ORDER BY 1;
SELECT (1, 2) = (SELECT id, shop FROM sale);
SELECT (1, 2) = (SELECT 1);
CREATE FUNCTION twice(double double precision) RETURNS float8 LANGUAGE sql AS 'SELECT 2 * double';
SELECT twice(2);
-- Dumps
SET transaction_timeout = 0;
CREATE DOMAIN required AS int CONSTRAINT is_there NOT NULL;
CREATE TABLE restored (id int CONSTRAINT has_id NOT NULL);
SELECT pg_export_snapshot() IS NOT NULL;
BEGIN;
SET TRANSACTION SNAPSHOT '00000003-0000001B-1';
ROLLBACK;
BEGIN ISOLATION LEVEL REPEATABLE READ;
SET TRANSACTION SNAPSHOT '00000003-0000001B-1';
ROLLBACK;
-- pgTAP normalises the names of types.
SELECT format_type(to_regtype(t), to_regtypemod(t)), to_regtypemod(t) FROM unnest('{int,varchar(2)[],"decimal(8,2)",char,interval second(0),nothing,no.thing}'::text[]) AS t;
SELECT to_regtype('"char"'), to_regtype('pg_catalog.char'), 'char(3)[]'::regtype, 'char varying(3)'::regtype, 'float(24)'::regtype, 'float(25)'::regtype;
