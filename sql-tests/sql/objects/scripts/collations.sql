-- Collations of expressions, columns, domains and indexes.
CREATE COLLATION ignoring_case (provider = icu, locale = 'und-u-ks-level2', deterministic = false);
CREATE COLLATION IF NOT EXISTS ignoring_case (provider = icu, locale = 'und');
CREATE COLLATION ignoring_case (provider = icu, locale = 'und');
CREATE COLLATION numbers (provider = icu, locale = 'en-u-kn');
CREATE COLLATION phonebook (provider = icu, locale = 'de-u-co-phonebk');
CREATE COLLATION bytes FROM "C";
CREATE COLLATION wrong FROM "default";
CREATE COLLATION wrong (provider = icu);
CREATE COLLATION wrong (provider = other, locale = 'C');
CREATE COLLATION wrong (locale = 'C', deterministic = false);
CREATE COLLATION wrong (language = 'C');
COMMENT ON COLLATION numbers IS 'a9 before a10';
SELECT collname, collprovider, collisdeterministic, collcollate, colllocale, obj_description(oid, 'pg_collation')
FROM pg_collation WHERE collnamespace = 'public'::regnamespace ORDER BY 1;

CREATE DOMAIN swedish AS text COLLATE "sv-x-icu";
CREATE TABLE words (
    id int PRIMARY KEY,
    plain text,
    english varchar(20) COLLATE "en-x-icu",
    padded char(6) COLLATE "de-DE-x-icu",
    swedish swedish,
    caseless text COLLATE ignoring_case,
    listed text[] COLLATE "en-x-icu"
);
INSERT INTO words SELECT n, w, w, w, w, w, ARRAY[w, 'x']
FROM unnest(ARRAY['b', 'Ä', 'A', 'z', 'a', 'ab', 'B', 'ö', '_c', 'a b', '10', '9', '', NULL, 'Zoo']) WITH ORDINALITY AS u (w, n);
\d words
\set VERBOSITY sqlstate
CREATE TABLE wrong (a int COLLATE "C");
CREATE TABLE wrong (a text COLLATE missing);
\set VERBOSITY terse

-- Order.
SELECT string_agg(plain, ',' ORDER BY plain), string_agg(plain, ',' ORDER BY english), string_agg(plain, ',' ORDER BY swedish),
    string_agg(plain, ',' ORDER BY padded DESC), string_agg(plain, ',' ORDER BY listed), string_agg(plain, ',' ORDER BY plain COLLATE numbers),
    string_agg(plain, ',' ORDER BY english COLLATE "C"), string_agg(plain, ',' ORDER BY caseless, id), string_agg(DISTINCT english, ',')
FROM words;
SELECT english FROM words ORDER BY 1 DESC NULLS LAST LIMIT 4 OFFSET 1;
SELECT DISTINCT lower(english) FROM words ORDER BY 1;
SELECT DISTINCT plain COLLATE "sv-x-icu" FROM words WHERE id < 6 ORDER BY plain COLLATE "sv-x-icu";
SELECT DISTINCT ON (left(english, 1)) left(english, 1), id FROM words ORDER BY left(english, 1), id DESC;
SELECT unnest(listed) FROM words WHERE id < 4 ORDER BY 1;
SELECT w FROM words, unnest(listed) w WHERE id < 4 ORDER BY w;
SELECT english FROM words WHERE id < 4 UNION SELECT plain FROM words WHERE id > 12 ORDER BY 1 LIMIT 5;
SELECT english FROM words EXCEPT SELECT 'a' ORDER BY 1 LIMIT 6;
VALUES ('b' COLLATE "en-x-icu"), ('A'), ('a') ORDER BY 1;
WITH s AS (SELECT swedish AS w FROM words WHERE id < 6) SELECT w FROM (SELECT * FROM s) t ORDER BY w;
SELECT english, count(*) FROM words WHERE id < 6 GROUP BY ROLLUP (english) ORDER BY english;
SELECT english, rank() OVER (ORDER BY english), max(english) OVER (ORDER BY id) FROM words WHERE id < 6 ORDER BY id;
SELECT caseless FROM words WHERE id IN (1, 4, 7) ORDER BY caseless DESC OFFSET 0 FETCH FIRST 1 ROW WITH TIES;
SELECT min(english), max(english), max(swedish), max(padded), max(listed), max(plain), max(english COLLATE "C"),
    percentile_disc(0.5) WITHIN GROUP (ORDER BY english), rank('b') WITHIN GROUP (ORDER BY english)
FROM words;
SELECT plain FROM words WHERE id < 6 ORDER BY ROW(english, id);
SELECT greatest(english, 'b'), least(swedish, 'zz') FROM words WHERE id < 5 ORDER BY id;

-- Comparisons.
SELECT array_agg(id ORDER BY id) FILTER (WHERE english < 'b'), array_agg(id ORDER BY id) FILTER (WHERE swedish BETWEEN 'a' AND 'z'),
    array_agg(id ORDER BY id) FILTER (WHERE (english, id) > ('b', 1)), array_agg(id ORDER BY id) FILTER (WHERE padded <= 'ab  '),
    array_agg(id ORDER BY id) FILTER (WHERE english > ALL (ARRAY['a', 'B'])), array_agg(id ORDER BY id) FILTER (WHERE listed < '{b}')
FROM words;
SELECT id FROM words WHERE plain >= ALL (SELECT swedish FROM words WHERE swedish IS NOT NULL);
SELECT 'ä' < 'af' COLLATE phonebook, 'ä' < 'ad' COLLATE phonebook, 'ä' < 'ad' COLLATE "de-x-icu", 'a' < 'B', 'a' < 'B' COLLATE bytes;
SELECT upper('straße' COLLATE "de-x-icu"), lower('ISI' COLLATE "tr-x-icu"), upper('isi' COLLATE "tr-x-icu"), lower('ΟΔΟΣ' COLLATE "el-x-icu");
SELECT 'bıt' ILIKE 'BIT' COLLATE "tr-x-icu", 'bit' ILIKE 'BIT' COLLATE "tr-x-icu", 'bit' ILIKE 'BIT' COLLATE "en-x-icu";
UPDATE words SET plain = CASE WHEN english < 'B' THEN plain ELSE 'wrong' END WHERE id = 1 RETURNING plain;
UPDATE words SET plain = CASE WHEN english COLLATE "C" > 'B' THEN plain ELSE 'wrong' END WHERE id = 5;
SELECT plain FROM words WHERE id IN (1, 5) ORDER BY id;

-- Derivation.
SELECT COLLATION FOR (english), COLLATION FOR (plain), COLLATION FOR (plain || swedish), COLLATION FOR (english || swedish),
    COLLATION FOR (plain::swedish), COLLATION FOR ('x'), pg_collation_for((SELECT caseless FROM words LIMIT 1)), COLLATION FOR (listed[1])
FROM words WHERE id = 1;
SELECT COLLATION FOR (1);
SELECT id FROM words WHERE english < swedish;
\set VERBOSITY sqlstate
SELECT id FROM words WHERE english COLLATE "C" < swedish COLLATE numbers;
SELECT english FROM words UNION SELECT swedish FROM words;
\set VERBOSITY terse
SELECT count(*) FROM (SELECT english FROM words UNION ALL SELECT swedish FROM words) s;
CREATE TABLE wrong AS SELECT english || swedish AS both FROM words;

-- Texts that differ, but are equal.
SELECT id FROM words WHERE caseless = 'AB' OR caseless IN ('ZOO', 'Ö') OR caseless = ANY ('{_C}') ORDER BY id;
SELECT count(*) FILTER (WHERE caseless <> 'a'), count(*) FILTER (WHERE caseless IS NOT DISTINCT FROM 'B'), count(DISTINCT caseless),
    count(nullif(caseless, 'a')), sum(CASE caseless WHEN 'A' THEN 1 END)
FROM words;
SELECT lower(caseless), count(*) FROM words GROUP BY caseless HAVING count(*) > 1 ORDER BY caseless;
SELECT count(*) FROM (SELECT DISTINCT caseless FROM words) s;
SELECT count(*) FROM (SELECT caseless FROM words UNION SELECT 'ZOO') s;
SELECT count(*) FROM words a JOIN words b USING (caseless);
SELECT id FROM words WHERE plain IN (SELECT caseless FROM words WHERE id = 1) ORDER BY id;
SELECT id, count(*) OVER (PARTITION BY caseless) FROM words WHERE id < 8 ORDER BY id;
SELECT id FROM words WHERE caseless LIKE 'a%';
SELECT id FROM words WHERE caseless COLLATE "C" LIKE 'a%' ORDER BY id;

CREATE TABLE accounts (id int PRIMARY KEY, email text COLLATE ignoring_case UNIQUE, logins int DEFAULT 0, nick text);
INSERT INTO accounts VALUES (1, 'Ann@example.org', 0, 'ann');
INSERT INTO accounts VALUES (2, 'ann@EXAMPLE.org');
INSERT INTO accounts VALUES (2, 'bob@example.org'), (3, 'BOB@example.org');
INSERT INTO accounts VALUES (2, 'bob@example.org', 0, 'ANN');
UPDATE accounts SET email = 'ANN@example.org' WHERE id = 2;
UPDATE accounts SET email = 'ANN@example.org' WHERE id = 1;
INSERT INTO accounts VALUES (4, 'BOB@example.org') ON CONFLICT (email) DO UPDATE SET logins = accounts.logins + 1;
COPY accounts (id, email) FROM stdin;
5	Bob@example.org
\.
SELECT * FROM accounts ORDER BY email;
\set VERBOSITY terse
CREATE UNIQUE INDEX ON accounts (nick COLLATE ignoring_case);
CREATE INDEX ON accounts (email text_pattern_ops);
CREATE UNIQUE INDEX nicks ON accounts (nick);
ALTER TABLE accounts ALTER nick TYPE text COLLATE ignoring_case;
DELETE FROM accounts WHERE email = 'BOB@EXAMPLE.ORG';
ALTER TABLE accounts ALTER nick TYPE text COLLATE ignoring_case;
INSERT INTO accounts VALUES (6, 'eve@example.org', 0, 'Ann');
ALTER TABLE accounts ALTER nick TYPE text;
INSERT INTO accounts VALUES (6, 'eve@example.org', 0, 'Ann');
\set VERBOSITY default

CREATE TABLE logins (name text COLLATE ignoring_case PRIMARY KEY, times int DEFAULT 1);
INSERT INTO logins VALUES ('Ann'), ('Bob');
INSERT INTO logins VALUES ('ANN');
INSERT INTO logins VALUES ('BOB') ON CONFLICT (name) DO UPDATE SET times = logins.times + 1;
DELETE FROM logins WHERE name = 'ann';
ALTER TABLE logins DROP CONSTRAINT logins_pkey;
ALTER TABLE logins ADD PRIMARY KEY (name);
SELECT * FROM logins WHERE name = 'bob';
\d logins
CREATE TABLE visits (id int PRIMARY KEY, name text COLLATE ignoring_case REFERENCES logins ON UPDATE CASCADE ON DELETE CASCADE);
BEGIN;
INSERT INTO logins VALUES ('Eve');
INSERT INTO visits VALUES (1, 'Bob'), (2, 'Eve');
COMMIT;
INSERT INTO visits VALUES (3, 'Ann');
UPDATE logins SET name = 'BOB' WHERE name = 'bob';
DELETE FROM logins WHERE name = 'eve';
SELECT * FROM visits;

-- Parameters and variables have the collation of the call.
CREATE FUNCTION inlined(a text, b text) RETURNS bool LANGUAGE sql AS 'SELECT a < b';
CREATE FUNCTION queried(a text, b text) RETURNS bool LANGUAGE sql AS 'SELECT a < b FROM words WHERE id = 1';
CREATE FUNCTION scripted(a text, b text) RETURNS text LANGUAGE plpgsql AS $$
DECLARE own text := a; declared text COLLATE "sv-x-icu" := a; copied words.english%TYPE := a;
BEGIN RETURN concat(a < b, own < 'z', declared < 'z', copied < 'z'); END $$;
SELECT id, inlined(plain, 'z'), inlined(english, 'z'), queried(plain, 'z'), queried(english, 'z'), queried(plain COLLATE "en-x-icu", 'z'),
    scripted(plain, 'z'), scripted(english, 'z'), scripted(swedish, 'z')
FROM words WHERE id < 4 ORDER BY 1;
CREATE FUNCTION standard(a text, b text) RETURNS bool RETURN a < b;
CREATE FUNCTION of_domain(a swedish) RETURNS bool LANGUAGE plpgsql AS $$ BEGIN RETURN a < 'B'; END $$;
SELECT standard('a' COLLATE "en-x-icu", 'B'), of_domain('a');
CREATE FUNCTION count_bob() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN NEW.times := (NEW.name = 'bob')::int; RETURN NEW; END $$;
CREATE TRIGGER counted BEFORE UPDATE ON logins FOR EACH ROW EXECUTE FUNCTION count_bob();
UPDATE logins SET times = 5 RETURNING *;

-- Indexes in the order of a collation.
CREATE TABLE names (id int PRIMARY KEY, team text COLLATE "en-x-icu", name text COLLATE "en-x-icu", code text);
CREATE INDEX ON names (name);
CREATE INDEX ON names (team, name DESC);
INSERT INTO names SELECT n, chr(65 + n % 3), translate(md5(n::text), 'abc', 'AÄb'), 'a' || n FROM generate_series(1, 3000) n;
CREATE INDEX ON names (lower(name));
CREATE INDEX ON names (code COLLATE numbers);
ANALYZE names;
UPDATE names SET name = 'ä' || name WHERE id % 100 = 0;
DELETE FROM names WHERE id % 7 = 0;
SELECT id FROM names WHERE name > 'a' ORDER BY name LIMIT 5;
SELECT id FROM names WHERE team = 'B' AND name < 'b' ORDER BY name DESC LIMIT 5;
SELECT count(*) FROM names WHERE name >= 'ä' AND name < 'b';
SELECT id FROM names WHERE lower(name) = lower(translate(md5('5'), 'abc', 'AÄb'));
SELECT code FROM names WHERE code > 'a97' COLLATE numbers ORDER BY code COLLATE numbers LIMIT 4;
BEGIN;
INSERT INTO names VALUES (0, 'A', 'a', 'a0');
SELECT id FROM names WHERE name >= 'a' ORDER BY name LIMIT 2;
ROLLBACK;

-- Definitions follow their collations.
CREATE TABLE checked (a text CHECK (a < 'b' COLLATE phonebook), b text COLLATE "en-x-icu" CHECK (b < 'B'));
INSERT INTO checked VALUES ('Ä', 'b');
INSERT INTO checked VALUES ('B', 'b');
CREATE VIEW by_number AS SELECT plain COLLATE numbers AS word, english FROM words WHERE plain ~ '^\d';
CREATE TABLE copied AS SELECT word, english FROM by_number;
CREATE SCHEMA other;
ALTER COLLATION numbers RENAME TO numeric_order;
ALTER COLLATION phonebook SET SCHEMA other;
ALTER SCHEMA other RENAME TO further;
SELECT word FROM by_number ORDER BY 1;
SELECT word FROM copied ORDER BY 1;
SELECT pg_get_viewdef('by_number');
\d checked
\d names
SELECT table_name, column_name, collation_schema, collation_name FROM information_schema.columns
WHERE table_name IN ('copied', 'by_number') ORDER BY 1, 2;
-- USING sees the collation that the column had.
CREATE COLLATION by_value (provider = icu, locale = 'en-u-kn');
CREATE TABLE retyped (id int PRIMARY KEY, low text COLLATE "C", early text COLLATE by_value, high text);
INSERT INTO retyped VALUES (1, 'ÖA', '9', 'öa');
ALTER TABLE retyped ALTER low TYPE text USING lower(low);
ALTER TABLE retyped ALTER early TYPE boolean USING early < '10', ALTER high TYPE text COLLATE "C" USING upper(high);
SELECT * FROM retyped;
\set VERBOSITY terse
DROP COLLATION further.phonebook;
DROP COLLATION ignoring_case;
DROP COLLATION further.phonebook CASCADE;
DROP COLLATION IF EXISTS missing, bytes;
DROP COLLATION missing;
INSERT INTO checked VALUES ('B', 'b');
