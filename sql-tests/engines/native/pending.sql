-- One statement on each line. Every query must be pushed down, in native mode or not.
BEGIN
INSERT INTO people (id, name, mail, mood, tags, extras) VALUES (20, 'new', 'N@x.org', 'sad', '{a,NULL,"b c"}', 'k=>v')
UPDATE people SET name = name || '!', mood = 'sad' WHERE id IN (2, 20)
UPDATE people SET id = 21 WHERE id = 13
DELETE FROM people WHERE id = 14
SELECT * FROM people ORDER BY id
SELECT id FROM people WHERE mood = 'sad' AND name <> 'ab' ORDER BY id
SELECT id FROM people WHERE mail = 'n@X.org' OR name = 'ab'
SAVEPOINT few
INSERT INTO posts SELECT 'post ' || n, 20, n FROM generate_series(1, 100) AS n
SELECT id, name, count(slug) FROM people LEFT JOIN posts ON author = id GROUP BY id ORDER BY id
ROLLBACK TO few
DELETE FROM posts WHERE author = 1
SELECT count(*), sum(price) FROM posts
TRUNCATE posts
INSERT INTO posts VALUES ('only', 20)
SELECT * FROM posts
INSERT INTO spans VALUES ('a', 'b'), ('a', 'c')
DELETE FROM spans WHERE high = 'b'
SELECT * FROM spans WHERE low = 'a'
ROLLBACK
