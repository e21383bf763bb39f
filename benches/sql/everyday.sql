-- The tables, and after an empty line the statements, each below its name.
CREATE EXTENSION pg_trgm;
CREATE TABLE accounts (id int PRIMARY KEY, name text NOT NULL, changes int NOT NULL DEFAULT 0);
CREATE TABLE events (id bigint PRIMARY KEY, account int NOT NULL REFERENCES accounts ON DELETE CASCADE, n bigint NOT NULL,
    at timestamptz NOT NULL, email text NOT NULL, kind int NOT NULL, state text NOT NULL, doc jsonb, tags text[], words tsvector);
INSERT INTO accounts (id, name) SELECT g, 'account ' || g FROM generate_series(0, 9999) g;
INSERT INTO events SELECT g, g % 10000, g % 50000, timestamptz '2024-01-01 00:00+00' + g * interval '1 minute',
    'User' || g || '@example.com', g % 3, CASE WHEN g % 1000 = 0 THEN 'open' ELSE 'done' END, jsonb_build_object('sku', 'S' || g % 20000),
    ARRAY['t' || g % 20000, 'all'], to_tsvector('simple', 'note w' || g % 20000) FROM generate_series(1, 500000) g;
CREATE INDEX ON events (account);
CREATE INDEX ON events (n);
CREATE INDEX ON events (at);
CREATE INDEX ON events (email text_pattern_ops);
CREATE INDEX ON events (lower(email));
CREATE INDEX ON events (state);
CREATE INDEX ON events (kind);
CREATE INDEX ON events (id) WHERE state = 'open';
CREATE INDEX ON events USING gin (doc);
CREATE INDEX ON events USING gin (tags);
CREATE INDEX ON events USING gin (words);
CREATE INDEX ON events USING gin (email gin_trgm_ops);
CREATE TABLE visits (account int);
CREATE FUNCTION count_visit() RETURNS trigger LANGUAGE plpgsql
    AS 'BEGIN UPDATE accounts SET changes = changes + 1 WHERE id = NEW.account; RETURN NULL; END';
CREATE TRIGGER counted AFTER INSERT ON visits FOR EACH ROW EXECUTE FUNCTION count_visit();

-- a row by an index
SELECT id FROM events WHERE email = 'User777@example.com';
-- the newest ten
SELECT id FROM events ORDER BY at DESC LIMIT 10;
-- timestamptz after current_date
SELECT count(*) FROM events WHERE at > current_date;
-- timestamptz before a date
SELECT sum(n) FROM events WHERE at < date '2024-01-02';
-- bigint equal to a numeric
SELECT sum(id) FROM events WHERE n = 5.0;
-- an index on an expression
SELECT id FROM events WHERE lower(email) = 'user777@example.com';
-- LIKE with a prefix
SELECT sum(id) FROM events WHERE email LIKE 'User7777%';
-- ILIKE with trigrams
SELECT sum(id) FROM events WHERE email ILIKE '%123456%';
-- jsonb contains
SELECT sum(id) FROM events WHERE doc @> '{"sku": "S7"}';
-- an array contains
SELECT sum(id) FROM events WHERE tags @> '{t7}';
-- text search
SELECT sum(id) FROM events WHERE words @@ to_tsquery('simple', 'w7');
-- the better of two indexes
SELECT sum(n) FROM events WHERE kind = 1 AND state = 'open';
-- a join in each arm of OR
SELECT count(*) FROM events e, accounts a WHERE e.n = a.id AND a.name LIKE '%77' AND kind = 1 OR e.n = a.id AND a.name LIKE '%88' AND kind = 2;
-- FULL JOIN
SELECT count(*) FROM accounts a FULL JOIN (SELECT n + 1 AS id FROM events WHERE id < 2000) e ON e.id = a.id + 5;
-- the next job of a queue
SELECT id FROM events WHERE state = 'open' ORDER BY id FOR UPDATE SKIP LOCKED LIMIT 1;
-- an upsert of 2,000 rows
INSERT INTO accounts (id, name) SELECT g, '' FROM generate_series(1, 2000) g ON CONFLICT (id) DO UPDATE SET changes = accounts.changes + 1;
-- a trigger for 2,000 rows
INSERT INTO visits SELECT generate_series(1, 2000);
-- a cascade to 2,000 rows
BEGIN; DELETE FROM accounts WHERE id < 40; ROLLBACK;
-- a join of 2,000 own rows
BEGIN; CREATE TABLE fresh AS SELECT g AS a, g + 1 AS b FROM generate_series(1, 2000) g; SELECT count(*) FROM fresh x JOIN fresh y ON x.a = y.b; ROLLBACK;
