-- The tables, and after an empty line the statements, each below the table that is written meanwhile and its name.
CREATE EXTENSION pg_trgm;
CREATE TABLE other (id int PRIMARY KEY, n bigint);
CREATE TABLE large (id bigint PRIMARY KEY, n bigint, other int, amount numeric(10, 2), email varchar(40), note text);
INSERT INTO other SELECT g, 0 FROM generate_series(1, 1000) g;
INSERT INTO large SELECT g, g::bigint * 7919 % 1000003, 1 + g % 1000, g % 10000, 'User' || g || '@example.com', 'note' FROM generate_series(1, :rows) g;
ALTER TABLE large ADD CONSTRAINT referred FOREIGN KEY (other) REFERENCES other NOT VALID, ADD CONSTRAINT positive CHECK (n >= 0) NOT VALID;

-- other: UPDATE of 170,000 rows
UPDATE large SET amount = amount + 1 WHERE id BETWEEN 1001 AND 171000;
-- other: DELETE of 170,000 rows
DELETE FROM large WHERE id BETWEEN 1001 AND 171000;
-- large: CREATE INDEX
CREATE INDEX CONCURRENTLY by_n ON large (n);
-- large: CREATE UNIQUE INDEX
CREATE UNIQUE INDEX CONCURRENTLY ON large (email);
-- large: an index on an expression
CREATE INDEX CONCURRENTLY lowered ON large (lower(email));
-- large: VALIDATE of a foreign key
ALTER TABLE large VALIDATE CONSTRAINT referred;
-- large: VALIDATE of a check
ALTER TABLE large VALIDATE CONSTRAINT positive;
-- other: a new column with an index
BEGIN; ALTER TABLE large ADD COLUMN state int DEFAULT 0; CREATE INDEX ON large (state); COMMIT;
-- other: DROP INDEX
DROP INDEX by_n, lowered;
-- other: DROP COLUMN
ALTER TABLE large DROP COLUMN note;
-- other: SET NOT NULL
ALTER TABLE large ALTER amount SET NOT NULL;
-- other: wider types
ALTER TABLE large ALTER amount TYPE numeric(14, 2), ALTER email TYPE text;
-- other: DROP CONSTRAINT
ALTER TABLE large DROP CONSTRAINT referred;
-- other: another type
ALTER TABLE large ALTER other TYPE text;
-- other: TRUNCATE
TRUNCATE large;
