-- The C library and ICU order these names differently.
CREATE EXTENSION citext;
CREATE EXTENSION hstore;
CREATE EXTENSION pg_trgm;
CREATE TYPE mood AS ENUM ('sad', 'fine', 'happy');
CREATE TABLE people (id int PRIMARY KEY, name varchar(40) NOT NULL, code text COLLATE "C", mail citext,
    mood mood, tags text[], data jsonb, extras hstore, address inet, seen timestamptz, bio text);
INSERT INTO people
SELECT id, name, name, (ARRAY['Ann@x.org', 'ann@X.org', 'Bob@x.org'])[id % 3 + 1], (enum_range(NULL::mood))[id % 3 + 1],
    ARRAY[name, 'all'], jsonb_build_object('n', id, 'name', name), hstore('n', id::text), '10.0.0.0'::inet + id,
    timestamptz '2024-03-30 20:00Z' + id * interval '2 hours', 'likes running and ' || name
FROM unnest(ARRAY['a b', 'ab', 'a-c', 'A_a', '_z', 'Zoë', 'éa', 'Éb', '#x', '$y', 'a.d', 'B', '10', '9']) WITH ORDINALITY AS n (name, id);
CREATE INDEX people_name ON people (name, id);
CREATE UNIQUE INDEX people_lower ON people (lower(name));
CREATE INDEX people_pattern ON people (name varchar_pattern_ops);
CREATE INDEX people_happy ON people (seen) WHERE mood = 'happy';
CREATE INDEX people_data ON people USING gin (data jsonb_path_ops);
CREATE INDEX people_words ON people USING gin (to_tsvector('english', bio));
CREATE INDEX people_trigrams ON people USING gin (bio gin_trgm_ops);
CREATE TABLE posts (slug text PRIMARY KEY, author int REFERENCES people, price numeric(6, 2), body json);
INSERT INTO posts SELECT name || n, id, id * n, '{"a": [1, 2]}' FROM people, generate_series(1, 2) AS n WHERE id < 11;
CREATE TABLE spans (low text, high text, PRIMARY KEY (low, high), CHECK (low < high));
-- Their variables keep these two from being inlined.
CREATE FUNCTION same(text) RETURNS text LANGUAGE plpgsql IMMUTABLE AS 'DECLARE kept text := $1; BEGIN RETURN kept; END';
CREATE FUNCTION precedes(text, text) RETURNS bool LANGUAGE plpgsql AS 'DECLARE is_less bool := $1 < $2; BEGIN RETURN is_less; END';
CREATE FUNCTION as_epoch(moment timestamptz) RETURNS bigint LANGUAGE plpgsql IMMUTABLE AS 'BEGIN RETURN extract(epoch FROM moment) * 1000; END';
CREATE FUNCTION inverse(int) RETURNS int LANGUAGE plpgsql AS 'BEGIN RETURN 100 / $1; EXCEPTION WHEN division_by_zero THEN RETURN 0; END';
CREATE INDEX people_same ON people (same(bio));
