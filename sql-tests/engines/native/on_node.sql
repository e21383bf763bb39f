-- One statement on each line. The node evaluates their comparisons of text.
SELECT same(name) FROM people ORDER BY name
SELECT name FROM people WHERE same(name) > 'a-c' ORDER BY name, random() LIMIT 3
SELECT min(same(name)), max(same(name)), array_agg(same(name) ORDER BY tags) FROM people
SELECT md5(string_agg(s, '' ORDER BY s)) FROM (SELECT same(name || n) AS s FROM people, generate_series(1, 400) AS n) AS many
SELECT a.id, count(*) FROM people a, people b WHERE precedes(a.name, b.name) GROUP BY 1 ORDER BY 1
SELECT 'a-c' < 'ab', '_z' < '#x', least('$y', '_z', '#x')
SELECT name FROM people ORDER BY name LIMIT 3 FOR UPDATE
CREATE TEMPORARY TABLE copied AS SELECT name FROM people
SELECT name FROM copied ORDER BY 1
SELECT format_type(atttypid, atttypmod) FROM pg_attribute WHERE attrelid = 'posts'::regclass AND attnum > 0 ORDER BY 1
SELECT name FROM people, pg_class WHERE relname = 'posts' ORDER BY name
INSERT INTO spans VALUES ('_z', '#x')
INSERT INTO spans VALUES ('#x', '_z')
INSERT INTO spans SELECT a.name, b.name FROM people a, people b WHERE a.name < b.name ON CONFLICT DO NOTHING
SELECT * FROM spans ORDER BY 1, 2
UPDATE people SET bio = greatest(name, '#x') WHERE id = 5 RETURNING bio, name < '$y'
UPDATE people SET name = repeat(name, 30) WHERE id < 3
BEGIN
INSERT INTO posts SELECT name || '-' || n FROM people, generate_series(1, 15) AS n
SELECT slug FROM posts ORDER BY slug
ALTER TABLE people ADD nick text DEFAULT 'a-b', ALTER name TYPE varchar(50)
SELECT name FROM people WHERE name > nick ORDER BY name
COMMIT
ALTER TABLE posts ALTER price TYPE text
SELECT price FROM posts WHERE author < 9 ORDER BY price, slug
SELECT inverse(id - 1) FROM people ORDER BY id
SELECT name, to_jsonb(name) < '"b"' FROM people WHERE random() < 2 ORDER BY to_jsonb(name)
