-- Collations pass through rows, composite types, arrays and the results of functions.
CREATE COLLATION any_case (provider = icu, locale = 'und-u-ks-level2', deterministic = false);
CREATE DOMAIN address AS text COLLATE any_case;
CREATE TYPE contact AS (mail address, note text);
SELECT attname, collname FROM pg_attribute JOIN pg_collation c ON c.oid = attcollation JOIN pg_class r ON r.oid = attrelid WHERE relname = 'contact' ORDER BY 1;
CREATE TABLE users (name text COLLATE "de-x-icu", mail text COLLATE any_case, id int PRIMARY KEY);
INSERT INTO users VALUES ('Zoe', 'Ann', 1), ('Änne', 'ANN', 2), ('bea', 'bob', 3);
CREATE TABLE cards (id int PRIMARY KEY, c contact);
INSERT INTO cards VALUES (1, '(Ann,x)'), (2, '(ANN,x)'), (3, '(ann,X)');
CREATE FUNCTION all_users() RETURNS SETOF users LANGUAGE sql AS 'SELECT * FROM users';
CREATE FUNCTION one_user(int) RETURNS users LANGUAGE sql AS 'SELECT * FROM users WHERE id = $1';
CREATE FUNCTION addresses() RETURNS SETOF address LANGUAGE sql AS 'SELECT mail::address FROM users';
CREATE FUNCTION fixed() RETURNS address LANGUAGE sql AS $$SELECT 'Ann'::address$$;
CREATE FUNCTION listed() RETURNS TABLE (a address, t text) LANGUAGE sql AS 'SELECT mail::address, mail FROM users';
CREATE FUNCTION is_ann(u users) RETURNS bool LANGUAGE sql AS $$SELECT u.mail = 'ann'$$;

SELECT name FROM all_users() WHERE mail = 'ann' ORDER BY name;
SELECT min(name), count(DISTINCT mail) FROM all_users() WITH ORDINALITY;
SELECT (one_user(1)).mail = 'ann', fixed() = 'ann', pg_collation_for((one_user(1)).name);
SELECT name FROM (SELECT (all_users()).*) x ORDER BY 1;
SELECT count(DISTINCT a) FROM addresses() a;
SELECT count(DISTINCT a), count(DISTINCT t) FROM listed();
SELECT id, is_ann(u) FROM users u ORDER BY u;
SELECT n FROM unnest(ARRAY(SELECT name FROM users), ARRAY(SELECT mail FROM users)) x (n, m) WHERE m = 'ann' ORDER BY n;
SELECT name FROM unnest(ARRAY(SELECT u::users FROM users u)) WHERE mail = 'ann' ORDER BY name;
SELECT mail = 'ann' FROM json_populate_record(NULL::users, '{"mail": "ANN"}');
SELECT a = 'ann' FROM json_to_record('{"a": "ANN"}') x (a address);

SELECT count(DISTINCT (mail, 1)), count(DISTINCT (mail, mail COLLATE "C")), count(DISTINCT ARRAY[ROW(ROW(mail))]), count(DISTINCT ROW(mail)::text) FROM users;
SELECT count(*) FROM (SELECT DISTINCT (mail, 1) FROM users) x;
SELECT count(*) FROM (SELECT (mail, 1) FROM users UNION SELECT (mail, 1) FROM users) x;
SELECT count(*) FROM (SELECT ROW(mail) AS r FROM users) x GROUP BY r ORDER BY 1;
SELECT id, count(*) OVER (PARTITION BY ROW(mail)), rank() OVER (ORDER BY u) FROM users u ORDER BY id;
WITH x AS (SELECT (name, id) AS r FROM users) SELECT r FROM x ORDER BY r;
SELECT (u).name FROM (SELECT u FROM users u) x WHERE (u).mail = 'ann' ORDER BY 1;
SELECT array_agg(id ORDER BY u), array_agg(DISTINCT ROW(name)), min(ARRAY[u]) FROM users u;
SELECT a < b, greatest(a, b), ROW(a.mail) = ANY (ARRAY[ROW(b.mail)]) FROM users a, users b WHERE a.id = 1 AND b.id = 2;
SELECT id, (c).mail = 'ann', c = '(ann,x)'::contact, nullif(c, '(ann,x)'::contact), c IN (SELECT c FROM cards WHERE id = 1),
    CASE c WHEN '(ann,x)'::contact THEN 1 END, c IS DISTINCT FROM '(ann,x)'::contact FROM cards ORDER BY id;
SELECT count(*) FROM cards a JOIN cards b USING (c);
WITH RECURSIVE r AS (SELECT name FROM users UNION ALL SELECT name FROM r WHERE false) SEARCH DEPTH FIRST BY name SET place SELECT name FROM r ORDER BY place;
CREATE FUNCTION initial(text) RETURNS text LANGUAGE sql AS $$SELECT 'A'$$;
CREATE VIEW compared AS SELECT id, initial(mail) = 'a' AS a, 'ann'::text IN (name, mail) AS b FROM users;
SELECT * FROM compared ORDER BY id;
CREATE VIEW names AS SELECT name, mail FROM all_users();
SELECT name FROM names WHERE mail = 'ann' ORDER BY name;
ALTER TABLE cards ADD CHECK ((c).mail = 'ann');
INSERT INTO cards VALUES (4, '(aNN,y)');

DO $$ DECLARE u users; r record; c CURSOR FOR SELECT mail FROM users ORDER BY id; BEGIN
    SELECT * INTO u FROM users WHERE id = 1;
    SELECT * INTO r FROM users WHERE id = 1;
    RAISE NOTICE '% %', u.mail = 'ann', r.mail = 'ann';
    FOR r IN SELECT name FROM users ORDER BY id LOOP RAISE NOTICE '%', r.name < 'c'; END LOOP;
    FOR f IN c LOOP RAISE NOTICE '%', f.mail = 'ann'; END LOOP;
END $$;
CREATE FUNCTION count_ann() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
    RAISE NOTICE '%', (SELECT count(*) FROM changed WHERE mail = 'ann'); RETURN NULL; END $$;
CREATE TRIGGER counts AFTER UPDATE ON users REFERENCING NEW TABLE AS changed EXECUTE FUNCTION count_ann();
UPDATE users SET name = name;

-- Under "C" only ASCII has letters.
CREATE TABLE words (id int PRIMARY KEY, w text COLLATE "C", c char(6) COLLATE "POSIX", low text GENERATED ALWAYS AS (lower(w)) STORED, CHECK (w !~ '^\w+$'));
CREATE UNIQUE INDEX ON words (lower(w));
INSERT INTO words VALUES (1, 'ÄbÖC', 'Äb'), (2, 'äböc', 'äB');
INSERT INTO words VALUES (3, 'ÄBÖc') ON CONFLICT (lower(w)) DO NOTHING;
CREATE FUNCTION shout(t text) RETURNS text LANGUAGE plpgsql AS 'BEGIN RETURN upper(t); END';
CREATE VIEW cased AS SELECT id, low, lower(w), upper(c), initcap(w), shout(w), w ILIKE 'äB%' AS a, c NOT ILIKE 'äb____' AS b, w ILIKE ANY ('{äB%}') AS c FROM words;
SELECT * FROM cased ORDER BY id;
\sv cased
SELECT w ~* 'äB', w ~* '^[äx]B', w ~* '^[^ä]', w ~ '^[[:alpha:]]', w ~ '\mb\M', w SIMILAR TO '\w+', regexp_replace(w, '\W', '-', 'g'), substring(w, '\w+') FROM words ORDER BY id;
SELECT lower('Ä' COLLATE "C"), upper('ä' COLLATE ucs_basic), 'Ä' ILIKE 'ä' COLLATE "C", lower(w COLLATE "default") FROM words WHERE lower(w) = 'ÄbÖc';
UPDATE words SET w = upper(w) WHERE id = 2;
ALTER TABLE words ALTER c TYPE text USING upper(c);
SELECT * FROM words ORDER BY id;

-- Statements that derive one definition from another keep that meaning.
CREATE TABLE letters (w text COLLATE "C") PARTITION BY LIST (lower(w));
CREATE TABLE capitals (LIKE letters);
INSERT INTO capitals VALUES ('Ä');
ALTER TABLE letters ATTACH PARTITION capitals FOR VALUES IN ('ä');
ALTER TABLE letters ATTACH PARTITION capitals FOR VALUES IN ('Ä');
ALTER TABLE letters DETACH PARTITION capitals CONCURRENTLY;
INSERT INTO capitals VALUES ('Ä');
ALTER TABLE letters ATTACH PARTITION capitals FOR VALUES IN ('Ä');
CREATE TABLE mixed (w text CHECK (lower(w) <> w));
INSERT INTO mixed VALUES ('Ä');
ALTER TABLE mixed ALTER w TYPE text COLLATE "C";
DELETE FROM mixed;
ALTER TABLE mixed ALTER w TYPE text COLLATE "C";
INSERT INTO mixed VALUES ('Ä');
