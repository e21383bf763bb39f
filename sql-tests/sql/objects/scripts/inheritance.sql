-- Table inheritance. The tables are built up in one transaction, as an ORM does.
BEGIN;
CREATE TABLE users (id int PRIMARY KEY);
INSERT INTO users VALUES (1), (2);
CREATE TABLE actions (id serial, PRIMARY KEY (id));
CREATE TABLE windows (PRIMARY KEY (id)) INHERITS (actions);
CREATE TABLE links (url text, tags varchar[]) INHERITS (actions);
INSERT INTO windows DEFAULT VALUES;
ALTER TABLE windows ADD model text NOT NULL DEFAULT 'm', ADD help text;
ALTER TABLE actions ADD name varchar(20), ADD author int, ADD help text;
UPDATE actions SET name = 'first' WHERE name IS NULL;
ALTER TABLE actions ALTER name SET NOT NULL;
ALTER TABLE actions ADD FOREIGN KEY (author) REFERENCES users ON DELETE SET NULL, ADD UNIQUE (name);
CREATE TABLE views (window_id int REFERENCES windows ON DELETE CASCADE);
COMMIT;
INSERT INTO actions (name, author) VALUES ('own', 1);
INSERT INTO windows (name, author, model) VALUES ('own', 1, 'partner');
INSERT INTO links (id, name, author, url, tags) VALUES (3, 'a', 9, 'x', '{t}'), (3, 'a', 9, NULL, NULL);
INSERT INTO links (url) VALUES ('nameless');
INSERT INTO actions (id, name) VALUES (3, 'new'), (2, 'again') ON CONFLICT (id) DO UPDATE SET name = excluded.name;
INSERT INTO views VALUES (1), (3);
COPY actions (id, name) FROM STDIN;
10	copied
\.
CREATE TABLE dialogs (code text PRIMARY KEY, doubled int GENERATED ALWAYS AS (author * 2) STORED) INHERITS (windows);
INSERT INTO dialogs (id, name, code, author) VALUES (20, 'deep', 'k', 2);

-- Reads
SELECT tableoid::regclass::text, * FROM actions ORDER BY 1, 2;
SELECT * FROM ONLY actions ORDER BY 1;
SELECT a FROM actions a WHERE id = 3 ORDER BY name;
SELECT u.id, count(a.id) FROM users u LEFT JOIN actions a ON a.author = u.id GROUP BY 1 ORDER BY 1;
SELECT name FROM actions WHERE id IN (3, 20) ORDER BY 1 FOR UPDATE;
COPY dialogs TO STDOUT;
CREATE VIEW every_action AS SELECT id, author FROM actions;
CREATE VIEW own_action AS SELECT id, author FROM ONLY actions;
SELECT (SELECT count(*) FROM every_action), (SELECT count(*) FROM own_action);

-- Writes through the parent keep the other columns, and follow the rules of each child.
CREATE FUNCTION mark() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN NEW.model := OLD.model || '!'; RETURN NEW; END $$;
CREATE TRIGGER mark BEFORE UPDATE ON windows FOR EACH ROW EXECUTE FUNCTION mark();
WITH changed AS (UPDATE actions a SET help = v.help FROM (VALUES (3, 'three')) v (id, help) WHERE a.id = v.id RETURNING a.*) SELECT * FROM changed ORDER BY name;
UPDATE every_action SET author = 5 WHERE id = 20;
UPDATE own_action SET author = 2 WHERE id = 3;
UPDATE ONLY actions SET help = 'only' WHERE id = 3;
UPDATE actions SET id = 3 WHERE id = 1;
DELETE FROM ONLY actions WHERE id = 1;
DELETE FROM actions WHERE id = 1 RETURNING tableoid::regclass, *;
DELETE FROM users WHERE id = 1;
SELECT * FROM windows ORDER BY id;
SELECT * FROM links ORDER BY url;
TABLE dialogs;
TABLE views;

-- Schema changes
ALTER TABLE actions ADD CONSTRAINT small CHECK (id < 15);
ALTER TABLE actions ADD CONSTRAINT small CHECK (id < 15) NO INHERIT, ADD CONSTRAINT positive CHECK (id > 0);
INSERT INTO dialogs (id, name, code) VALUES (0, '', '');
ALTER TABLE links DROP CONSTRAINT positive;
ALTER TABLE links DROP name;
ALTER TABLE links RENAME name TO title;
ALTER TABLE links ALTER name TYPE text;
ALTER TABLE links ALTER name DROP NOT NULL;
ALTER TABLE ONLY actions ADD more int;
ALTER TABLE actions ADD url int;
ALTER TABLE actions DROP IF EXISTS url;
ALTER TABLE actions ALTER name TYPE jsonb USING jsonb_build_object('en', name);
ALTER TABLE actions RENAME name TO title;
ALTER TABLE actions ADD rank int DEFAULT 7;
ALTER TABLE ONLY actions ALTER rank SET DEFAULT 8;
ALTER TABLE actions DROP help;
SET client_min_messages = warning;
CREATE TABLE wrong (id text) INHERITS (actions);
RESET client_min_messages;
CREATE TABLE wrong () INHERITS (every_action);
CREATE TABLE merged (id int DEFAULT 99) INHERITS (actions);
SELECT * FROM actions ORDER BY id, title;
\d+ actions
\d windows
\d merged
SELECT attrelid::regclass::text, attname, attislocal, attinhcount, attnotnull FROM pg_attribute JOIN pg_inherits ON inhrelid = attrelid
WHERE attnum > 0 AND NOT attisdropped ORDER BY 1, attnum;
SELECT conrelid::regclass::text, conname, conislocal, coninhcount, connoinherit FROM pg_constraint WHERE conname IN ('small', 'positive') ORDER BY 1, 2;

-- Privileges and policies of the parent decide about access through it.
CREATE ROLE inheritance_reader;
GRANT SELECT, UPDATE ON actions TO inheritance_reader;
GRANT CREATE ON SCHEMA public TO inheritance_reader;
ALTER TABLE actions ENABLE ROW LEVEL SECURITY;
CREATE POLICY late ON actions USING (id > 5);
SET ROLE inheritance_reader;
UPDATE actions SET rank = rank + 1;
SELECT id, rank FROM actions ORDER BY 1;
TABLE dialogs;
CREATE TABLE intruder () INHERITS (actions);
RESET ROLE;
DROP OWNED BY inheritance_reader;
DROP ROLE inheritance_reader;
TABLE dialogs;

SET client_min_messages = warning;
BEGIN;
TRUNCATE ONLY actions;
SELECT count(*) FROM actions;
TRUNCATE actions, views;
SELECT count(*) FROM dialogs;
DROP TABLE actions CASCADE;
SELECT to_regclass('dialogs');
ROLLBACK;
DROP TABLE views;
DROP TABLE windows;
DROP TABLE links;
SELECT count(*) FROM actions;
