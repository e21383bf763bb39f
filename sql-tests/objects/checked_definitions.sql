-- Definitions that PostgreSQL refuses, and what the catalogs show of similar ones.
\set VERBOSITY sqlstate
SET client_min_messages = warning;

CREATE TABLE item (id int PRIMARY KEY, name text, price int CONSTRAINT positive CHECK (price > 0));
CREATE FUNCTION nothing() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NULL; END';
CREATE TRIGGER changed AFTER UPDATE ON item REFERENCING OLD TABLE AS before NEW TABLE AS after EXECUTE FUNCTION nothing();
SELECT trigger_name, action_reference_old_table, action_reference_new_table FROM information_schema.triggers;
SELECT relname, relreplident FROM pg_class WHERE relname IN ('item', 'pg_type') ORDER BY 1;
CREATE DOMAIN grade AS int;
CREATE DOMAIN grades AS grade[];
CREATE TABLE pupil (grades grades);
INSERT INTO pupil VALUES ('{1}');
SELECT pg_typeof(grades[1]) FROM pupil;

-- LIKE copies comments, and its checks are valid.
ALTER TABLE item ADD CONSTRAINT named CHECK (name <> '') NOT VALID;
COMMENT ON CONSTRAINT positive ON item IS 'of the check';
COMMENT ON INDEX item_pkey IS 'of the key';
CREATE TABLE ware (LIKE item INCLUDING ALL);
SELECT conname, convalidated, obj_description(oid, 'pg_constraint'), obj_description(conindid, 'pg_class')
FROM pg_constraint WHERE conrelid = 'ware'::regclass ORDER BY 1;

-- Partitions.
CREATE TABLE sale (item int REFERENCES item, day int) PARTITION BY LIST (day);
CREATE TABLE sale_1 PARTITION OF sale FOR VALUES IN (1) PARTITION BY LIST (item);
CREATE TABLE sale_1_1 PARTITION OF sale_1 FOR VALUES IN (1);
DO $$ BEGIN
  ALTER TABLE sale_1 ALTER CONSTRAINT sale_item_fkey DEFERRABLE;
EXCEPTION WHEN OTHERS THEN RAISE WARNING 'refused';
END $$;
CREATE INDEX of_day ON ONLY sale_1 (item);
CREATE INDEX of_all ON sale (item);
SELECT indexrelid::regclass::text, indisvalid, inhparent::regclass
FROM pg_index LEFT JOIN pg_inherits ON inhrelid = indexrelid WHERE indrelid::regclass::text LIKE 'sale%' ORDER BY 1;
DROP INDEX of_all;
CREATE TABLE root (id int PRIMARY KEY);
CREATE TABLE branch (id int REFERENCES root) PARTITION BY LIST (id);
ALTER TABLE branch ATTACH PARTITION root DEFAULT;
CREATE TABLE twig (id int);
CREATE TRIGGER added AFTER INSERT ON twig REFERENCING NEW TABLE AS added FOR EACH ROW EXECUTE FUNCTION nothing();
ALTER TABLE branch ATTACH PARTITION twig DEFAULT;

-- Attributes that a constraint cannot have.
ALTER TABLE sale ADD CHECK (day > 0) NO INHERIT;
CREATE TABLE split (a int CHECK (a > 0) NO INHERIT) PARTITION BY LIST (a);
ALTER TABLE item ADD UNIQUE (name) NOT VALID;
ALTER TABLE item ADD UNIQUE (name) NO INHERIT;

-- Clauses that contradict each other.
CREATE TABLE odd (a int UNIQUE DEFERRABLE NOT DEFERRABLE);
CREATE TABLE odd (a int, UNIQUE (a) INITIALLY DEFERRED INITIALLY IMMEDIATE);
CREATE TABLE odd (a int DEFERRABLE);
CREATE TABLE odd (a int REFERENCES item ON DELETE CASCADE ON DELETE RESTRICT);
CREATE TABLE odd PARTITION OF sale (day DEFAULT 2, day DEFAULT 3) FOR VALUES IN (2);
CREATE SEQUENCE odd START 1 START 2;
CREATE SEQUENCE odd MINVALUE 1 NO MINVALUE;
CREATE INDEX IF NOT EXISTS ON item (name);
COPY item TO STDOUT (NULL E'\n');
COPY item TO STDOUT (DELIMITER ',', NULL 'no,value');
COPY item TO STDOUT (FORMAT csv, NULL '"');

-- Indexes.
CREATE INDEX ON item ((ROW(id, price)));
CREATE INDEX ON item (price int4_ops (siglen = 8));
CREATE INDEX ON item USING gist (to_tsvector('simple', name) tsvector_ops (siglen = 0));
CREATE INDEX ON item USING gist (to_tsvector('simple', name) tsvector_ops (siglen = 8, siglen = 16));
CREATE UNIQUE INDEX by_pattern ON item (name text_pattern_ops);
CREATE UNIQUE INDEX by_bytes ON item (name COLLATE "C");
ALTER TABLE item ADD UNIQUE USING INDEX by_pattern;
ALTER TABLE item ADD UNIQUE USING INDEX by_bytes;

-- Views.
CREATE VIEW loud AS SELECT id, upper(name) AS name FROM item;
INSERT INTO loud (id) VALUES (1);
ALTER VIEW loud ALTER name SET DEFAULT 'NONE';
INSERT INTO loud (id) VALUES (2);
UPDATE loud SET id = 3;
TABLE item;
DROP VIEW loud;
CREATE MATERIALIZED VIEW kept AS SELECT id FROM item;
SELECT * FROM kept FOR KEY SHARE;

-- Privileges.
CREATE TYPE mood AS ENUM ('calm');
GRANT USAGE ON DOMAIN grades TO PUBLIC;
GRANT USAGE ON DOMAIN mood TO PUBLIC;
GRANT USAGE ON TYPE _mood TO PUBLIC;
CREATE ROLE only_writer;
GRANT INSERT, UPDATE ON item TO only_writer;
BEGIN; SET LOCAL ROLE only_writer; LOCK item IN ROW EXCLUSIVE MODE; ROLLBACK;
BEGIN; SET LOCAL ROLE only_writer; LOCK item IN ACCESS SHARE MODE; ROLLBACK;
REVOKE ALL ON item FROM only_writer;
DROP ROLE only_writer;

-- A foreign key can be dropped only after its deferred checks.
CREATE TABLE stock (item int CONSTRAINT of_item REFERENCES item DEFERRABLE INITIALLY DEFERRED);
BEGIN; INSERT INTO stock VALUES (99); ALTER TABLE stock DROP CONSTRAINT of_item; ROLLBACK;
BEGIN; DELETE FROM item; ALTER TABLE stock DROP CONSTRAINT of_item; ROLLBACK;
BEGIN; INSERT INTO stock VALUES (3); SET CONSTRAINTS of_item IMMEDIATE; ALTER TABLE stock DROP CONSTRAINT of_item; ROLLBACK;
BEGIN;
INSERT INTO stock VALUES (3);
SET CONSTRAINTS ALL IMMEDIATE;
SET CONSTRAINTS ALL DEFERRED;
SAVEPOINT checked;
INSERT INTO stock VALUES (99);
ALTER TABLE stock DROP CONSTRAINT of_item;
ROLLBACK TO checked;
ALTER TABLE stock DROP CONSTRAINT of_item;
COMMIT;

-- A trigger is switched in all partitions, even if it stays as it is in their parent.
CREATE TRIGGER sold AFTER INSERT ON sale FOR EACH ROW EXECUTE FUNCTION nothing();
ALTER TABLE sale_1_1 DISABLE TRIGGER sold;
ALTER TABLE sale ENABLE TRIGGER sold;
SELECT tgrelid::regclass::text, tgenabled FROM pg_trigger WHERE tgname = 'sold' ORDER BY 1;
