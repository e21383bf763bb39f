-- A database whose default collation is that of a language.
\set first :DBNAME
\set QUIET on
CREATE DATABASE in_swedish TEMPLATE template0 LOCALE 'C.UTF-8' LOCALE_PROVIDER icu ICU_LOCALE 'sv-SE';
CREATE DATABASE wrong TEMPLATE template0 LOCALE 'C' ICU_LOCALE 'sv-SE';
SELECT datlocprovider, datcollate, datctype, datlocale FROM pg_database WHERE datname = 'in_swedish';
\c in_swedish
SELECT 'a' < 'B', 'ä' < 'z', 'a' < 'B' COLLATE "C", upper('ß');
CREATE TEMPORARY TABLE passing (word text CHECK (word < 'B'));
INSERT INTO passing VALUES ('b');
CREATE EXTENSION citext;
CREATE TYPE pair AS (word text, number int);
CREATE TABLE people (name text PRIMARY KEY, nick citext UNIQUE, code char(3), bytes text COLLATE "C", favourite pair, CHECK (name >= 'a'));
CREATE INDEX ON people (code);
CREATE UNIQUE INDEX ON people (lower(name));
INSERT INTO people SELECT w, w, w, w, (w, 1)::pair FROM unnest('{Åsa,bo,Zoe,Al,Öle,eva}'::text[]) w;
INSERT INTO people VALUES ('BO');
SELECT array_agg(name ORDER BY name), array_agg(name ORDER BY nick), array_agg(name ORDER BY bytes), array_agg(name ORDER BY favourite) FROM people;
SELECT min(name), max(nick), max(code), max(bytes) FROM people;
SELECT name FROM people WHERE name > 'c' ORDER BY name LIMIT 3;
SELECT name FROM people WHERE code >= 'z' AND nick <> 'ZOE' ORDER BY code DESC LIMIT 3;
SELECT name FROM people WHERE lower(name) = 'åsa' OR name LIKE 'e%' ORDER BY 1;
SELECT name FROM people p ORDER BY p LIMIT 3;
UPDATE people SET bytes = least(name, 'C') WHERE name = 'bo';
INSERT INTO people (name) VALUES ('AL') ON CONFLICT (lower(name)) DO UPDATE SET bytes = excluded.name;
SELECT bytes FROM people WHERE name IN ('bo', 'Al') ORDER BY name;
CREATE FUNCTION sorted(words text[]) RETURNS text[] LANGUAGE plpgsql AS $$ BEGIN RETURN ARRAY(SELECT unnest(words) ORDER BY 1); END $$;
SELECT sorted('{b,A,a}');
CREATE VIEW names AS SELECT DISTINCT name FROM people ORDER BY name;
TABLE names;
-- The names in the catalogs keep the order of their bytes.
CREATE TABLE "Zones" (name text);
SELECT relname FROM pg_class WHERE relkind = 'r' AND relnamespace = 'public'::regnamespace ORDER BY 1;
\d people
-- Strings in jsonb have the order of the database.
SELECT j, j < '"b"', greatest(j, '"b"') FROM jsonb_array_elements('["b", "C", "a", 1, ["B"], ["a"], {"k": "B"}, {"k": "a"}]') j ORDER BY j;
SELECT DISTINCT j FROM jsonb_array_elements('["b", "C", "a", "b"]') j ORDER BY 1;
\c :first
DROP DATABASE in_swedish WITH (FORCE);
