-- CONCURRENTLY and the maintenance statements have little effect, but PostgreSQL's conditions.
\set VERBOSITY sqlstate
SET client_min_messages = error;

CREATE TABLE plain (id int PRIMARY KEY, note text);
CREATE TABLE split (id int) PARTITION BY LIST (id);
CREATE TABLE piece PARTITION OF split FOR VALUES IN (1);
CREATE INDEX split_id ON split (id);
CREATE INDEX CONCURRENTLY plain_note ON plain (note);
CREATE INDEX CONCURRENTLY ON split (id);
DROP INDEX CONCURRENTLY split_id;
DROP INDEX CONCURRENTLY plain_note CASCADE;
BEGIN; CREATE INDEX CONCURRENTLY ON plain (note); ROLLBACK;
BEGIN; DROP INDEX CONCURRENTLY plain_note; ROLLBACK;
BEGIN; ALTER TABLE split DETACH PARTITION piece CONCURRENTLY; ROLLBACK;
