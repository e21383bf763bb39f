-- The tables, and after an empty line the statements, each below its name.
CREATE TABLE authors (id int PRIMARY KEY, name text NOT NULL, likes int NOT NULL DEFAULT 0);
CREATE TABLE posts (id bigint PRIMARY KEY, author int NOT NULL, doc jsonb, tags text[], words tsvector);
INSERT INTO authors SELECT g, 'author ' || g FROM generate_series(0, 99999) g;
INSERT INTO posts SELECT g, g::int8 * 7919 % 100000, jsonb_build_object('sku', 'S' || g % 20000, 'kind', g % 7), ARRAY['t' || g % 20000, 'u' || g % 50],
    to_tsvector('simple', 'note w' || g % 20000 || ' x' || g % 300) FROM generate_series(1, 500000) g;
CREATE INDEX ON posts (author);
CREATE INDEX ON posts USING gin (doc);
CREATE INDEX ON posts USING gin (tags);
CREATE INDEX ON posts USING gin (words);
ALTER TABLE posts ADD FOREIGN KEY (author) REFERENCES authors ON DELETE CASCADE;
CREATE TABLE likes (author int);
CREATE FUNCTION count_like() RETURNS trigger LANGUAGE plpgsql
    AS 'BEGIN UPDATE authors SET likes = likes + 1 WHERE id = NEW.author; RETURN NULL; END';
CREATE TRIGGER counted AFTER INSERT ON likes FOR EACH ROW EXECUTE FUNCTION count_like();
CREATE TABLE prices (id int PRIMARY KEY, cents int NOT NULL, changed timestamptz);
CREATE TABLE audit (id bigserial PRIMARY KEY, price int, old int, new int);
INSERT INTO prices SELECT g, g FROM generate_series(1, 50000) g;
CREATE FUNCTION touch() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN NEW.changed := now(); RETURN NEW; END';
CREATE FUNCTION audit() RETURNS trigger LANGUAGE plpgsql
    AS 'BEGIN INSERT INTO audit (price, old, new) VALUES (NEW.id, OLD.cents, NEW.cents); RETURN NULL; END';
CREATE TRIGGER touched BEFORE UPDATE ON prices FOR EACH ROW EXECUTE FUNCTION touch();
CREATE TRIGGER audited AFTER UPDATE ON prices FOR EACH ROW EXECUTE FUNCTION audit();
CREATE TABLE bills (id int PRIMARY KEY, code text UNIQUE, total bigint);
CREATE TABLE lines (id bigserial PRIMARY KEY, bill int REFERENCES bills, cents int);
CREATE INDEX ON lines (bill);
INSERT INTO bills SELECT g, 'bill ' || g, 0 FROM generate_series(0, 49999) g;
CREATE FUNCTION add_up() RETURNS trigger LANGUAGE plpgsql
    AS 'BEGIN UPDATE bills SET total = (SELECT sum(cents) FROM lines WHERE bill = NEW.bill) WHERE id = NEW.bill; RETURN NULL; END';
CREATE TRIGGER added AFTER INSERT ON lines FOR EACH ROW EXECUTE FUNCTION add_up();
CREATE TABLE users (id bigserial PRIMARY KEY, mail text, visits int DEFAULT 1);
INSERT INTO users (mail) SELECT 'user' || g FROM generate_series(1, 50000) g;
CREATE UNIQUE INDEX ON users (lower(mail));

-- a counting trigger for 50,000 rows
INSERT INTO likes SELECT 50000 + g % 20000 FROM generate_series(1, 50000) g;
-- audit triggers for 50,000 rows
UPDATE prices SET cents = cents + 1;
-- a summing trigger for 50,000 rows
INSERT INTO lines (bill, cents) SELECT g % 20000, g FROM generate_series(1, 50000) g;
-- an upsert by a unique text
INSERT INTO bills SELECT -g, 'bill ' || g, 1 FROM generate_series(25000, 74999) g ON CONFLICT (code) DO UPDATE SET total = bills.total + excluded.total;
-- an upsert by an expression
INSERT INTO users (mail) SELECT 'User' || g FROM generate_series(25001, 75000) g ON CONFLICT (lower(mail)) DO UPDATE SET visits = users.visits + 1;
-- an upsert of 50,000 rows
INSERT INTO authors SELECT (SELECT max(id) FROM authors) + g, 'new' FROM generate_series(-24999, 25000) g ON CONFLICT (id) DO UPDATE SET likes = authors.likes + 1;
-- a cascade to 10,000 rows with GIN
DELETE FROM authors WHERE id < (SELECT min(id) + 2000 FROM authors);
