-- What queries read. Rows are few, so that joins stay small, and hold NULLs,
-- duplicates and limits of their types.
CREATE TABLE items (id int4 PRIMARY KEY, b bool, n2 int2, n4 int4, n8 int8, num numeric, price numeric(8,2), f4 float4, f8 float8, t text, v varchar(10), c char(5), raw bytea, d date, tm time, ts timestamp, tz timestamptz, iv interval, u uuid, j json, jb jsonb);
INSERT INTO items VALUES
 (1, true, 1, 10, 100, 1.5, 12.30, 0.5, 0.25, 'a', 'abc', 'ab', '\x61', '2021-01-01', '01:02:03', '2021-01-01 10:00', '2021-01-01 10:00+00', '1 day', '00000000-0000-0000-0000-000000000001', '{"a": 1}', '{"a": 1}'),
 (2, false, 2, 10, -5, 1.50, 0.00, -1.5, 2, 'b', 'b', 'b', '\x00ff', '2020-02-29', '23:59:59.5', '2020-02-29 23:59:59.123456', '2020-06-01 00:00+02', '1 mon -2 days 03:00', '00000000-0000-0000-0000-0000000000ff', '[1, "x", null]', '[1, "x", null]'),
 (3, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL),
 (4, true, -3, 2, 3000000000, -0.001, 999.99, 100, -8, 'Abc', 'aB,c', '', '', '1999-12-31', '00:00', '1999-12-31 00:00', '1999-12-31 23:00-05', '-01:30', '12345678-1234-1234-1234-123456789abc', '"str"', '{"b": [1, 2], "a": "x"}'),
 (5, false, 2, 3, 7, 12345678901234567890, 5.05, 3, 1024.5, '', '', 'abc', '\x616263', '2024-07-15', '12:30', '2024-07-15 12:30', '2024-07-15 12:30+00', '00:00', '00000000-0000-0000-0000-000000000001', 'null', 'null'),
 (6, true, 7, 3, 1, 0, -1.10, 0, 0, 'a b', 'é', 'zz', '\x20', '2021-01-31', '10:00', '2021-03-28 02:30', '2021-03-28 01:00+00', '30 days', 'ffffffff-ffff-ffff-ffff-ffffffffffff', '{"a": {"b": [0]}, "a": 2}', '[]');
CREATE TABLE pairs (id int4 PRIMARY KEY, n int4, s text, m numeric, w timestamp);
INSERT INTO pairs VALUES (1, 1, 'a', 1.0, '2021-01-01 10:00'), (2, 10, 'bb', NULL, '2022-01-01'), (3, NULL, 'a', 2.50, NULL), (4, 3, NULL, -1, '2021-01-01 10:00'), (7, 2, 'Abc', 0.1, '2000-01-01');
CREATE TABLE empty (id int4 PRIMARY KEY, n int4, s text);
CREATE SEQUENCE counter;
CREATE SCHEMA other;
CREATE TABLE other.lists (id int4 PRIMARY KEY, ns int4[], ts text[], size int4 GENERATED ALWAYS AS (cardinality(ns)) STORED);
INSERT INTO other.lists VALUES (1, '{1,2}', '{a,"b c"}'), (2, '{}', '{NULL}'), (3, NULL, '{}'), (4, '{10,NULL,-1}', NULL), (5, '{1,2}', '{Abc}');
CREATE VIEW other.joined AS SELECT p.id, p.s, l.ns, coalesce(p.m, 0) AS m FROM pairs p LEFT JOIN other.lists l ON l.id = p.n;
CREATE MATERIALIZED VIEW totals AS SELECT s, count(*) AS n, sum(m) AS m FROM pairs GROUP BY s;
CREATE TABLE packed (id int4 PRIMARY KEY, a inet, r int4range, rs int4multirange, bits varbit, cash money, words tsvector);
INSERT INTO packed VALUES
 (1, '10.1.2.3', '[1,5)', '{[1,5)}', '101', 1.5, 'a:1 b:2A'),
 (2, '10.1.2.3/16', 'empty', '{}', '', 0, ''),
 (3, NULL, NULL, NULL, NULL, NULL, NULL),
 (4, '2001:db8::1/64', '(,3)', '{(,0),[2,4),[9,)}', '1010', -20.01, 'b c'),
 (5, '10.1.2.3', '[1,5)', '{[3,10)}', '11111111', 1.5, 'abc:3B b:1,3');
CREATE EXTENSION vector;
CREATE EXTENSION ltree;
CREATE EXTENSION pg_trgm;
CREATE TABLE extended (id int4 PRIMARY KEY, e vector(3), h halfvec, p ltree);
INSERT INTO extended VALUES (1, '[1,2,3]', '[1,2,3]', 'a.b'), (2, '[0,0,0]', '[-2,0.5,1]', ''), (3, NULL, NULL, NULL), (4, '[-1,4,0]', '[1,2,3]', 'a.b.c'), (5, '[1,2,3]', '[0,1,0]', 'a_b');
CREATE FUNCTION halved(int4) RETURNS int4 LANGUAGE sql IMMUTABLE STRICT AS 'SELECT $1 / 2';
CREATE FUNCTION either(bool, anycompatible, anycompatible) RETURNS anycompatible LANGUAGE sql IMMUTABLE AS 'SELECT CASE WHEN $1 THEN $2 ELSE $3 END';
CREATE FUNCTION pairs_below(int4) RETURNS int8 LANGUAGE sql STABLE AS 'SELECT count(*) FROM pairs WHERE n < $1';
CREATE FUNCTION steps(n int4) RETURNS int4 LANGUAGE plpgsql IMMUTABLE AS $$
DECLARE made int4 := 0;
BEGIN WHILE n <> 0 LOOP n := n / 3; made := made + 1; EXIT WHEN made > 5; END LOOP; RETURN made; END $$;
CREATE FUNCTION described(number int4, label text) RETURNS text LANGUAGE plpgsql IMMUTABLE AS $$
BEGIN IF number < 0 THEN RETURN label; ELSIF number > 2 THEN RETURN label || number; END IF; RETURN 'few'; END $$;
CREATE FUNCTION number_or_zero(text) RETURNS int4 LANGUAGE plpgsql IMMUTABLE AS $$
BEGIN RETURN $1::int2; EXCEPTION WHEN data_exception THEN RETURN 0; END $$;
CREATE FUNCTION numbered(upto int4) RETURNS TABLE (place int4, s text) LANGUAGE plpgsql STABLE AS $$
BEGIN RETURN QUERY SELECT p.id, p.s FROM pairs p WHERE p.id <= upto; place := 0; RETURN NEXT; END $$;
CREATE FUNCTION larger_half(int4, int4) RETURNS int4 LANGUAGE sql IMMUTABLE AS 'SELECT greatest($1, $2 / 2)';
CREATE AGGREGATE largest_half(int4) (SFUNC = larger_half, STYPE = int4);

-- What statements write; `rows.sql` fills it before each case that does.
CREATE TABLE work (id int4 PRIMARY KEY, n int4 DEFAULT 7, s text NOT NULL DEFAULT 'x', m numeric(6,2), v varchar(4), u int8 UNIQUE, d date, b bool DEFAULT true, j jsonb, CONSTRAINT small CHECK (n < 100));
CREATE TABLE child (id int4 PRIMARY KEY, parent int4 REFERENCES work (id) ON DELETE CASCADE ON UPDATE CASCADE, other int4 REFERENCES work (id) ON DELETE SET NULL, t text);
CREATE TABLE loose (a int4, t text, f float8);
CREATE TABLE one (id int4 PRIMARY KEY, n int4 DEFAULT 0);
CREATE TABLE two (id int4 PRIMARY KEY, n int4 DEFAULT 0);
CREATE TABLE parts (id int4 PRIMARY KEY, n int4, s text, r int4range) PARTITION BY RANGE (id);
CREATE TABLE parts_low PARTITION OF parts FOR VALUES FROM (MINVALUE) TO (4);
CREATE TABLE parts_rest PARTITION OF parts DEFAULT;
CREATE TABLE elder (id int4 PRIMARY KEY, n int4, s text);
CREATE TABLE IF NOT EXISTS heir (more text[]) INHERITS (elder);
CREATE TABLE watched (id int4 PRIMARY KEY, n int4, s text, a inet);
CREATE TABLE changes (what text, old text, new text);
CREATE FUNCTION adjust() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN IF NEW.n = 3 THEN RETURN NULL; END IF; NEW.s := coalesce(NEW.s, OLD.s, TG_OP); RETURN NEW; END $$;
CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN INSERT INTO changes VALUES (TG_OP, OLD::text, NEW::text); RETURN NULL; END $$;
CREATE TRIGGER adjust BEFORE INSERT OR UPDATE ON watched FOR EACH ROW EXECUTE FUNCTION adjust();
CREATE TRIGGER note AFTER INSERT OR UPDATE OR DELETE ON watched FOR EACH ROW EXECUTE FUNCTION note();
