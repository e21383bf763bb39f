CREATE TYPE level AS ENUM ('low', 'high');
CREATE TABLE accounts (id int PRIMARY KEY, balance int NOT NULL, level level, code char(4), owner text);
CREATE UNIQUE INDEX ON accounts (lower(owner));
INSERT INTO accounts VALUES (1, 100, 'low', 'a', 'Ann'), (2, 100, 'high', NULL, 'Ben');
ALTER TABLE accounts ADD CHECK (owner <> 'Ann' OR id > 1 OR balance <> 100) NOT VALID;

CREATE TABLE transfers (id serial, account int REFERENCES accounts, twice int GENERATED ALWAYS AS (account * 2) STORED)
    PARTITION BY RANGE (id);
CREATE TABLE first_transfers PARTITION OF transfers FOR VALUES FROM (1) TO (5);
CREATE TABLE other_transfers PARTITION OF transfers DEFAULT;

-- It has no key, and equal rows.
CREATE TABLE audit (note text);
CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql AS $$BEGIN INSERT INTO audit VALUES ('moved'); RETURN NULL; END$$;
CREATE TRIGGER noted AFTER INSERT ON transfers FOR EACH ROW EXECUTE FUNCTION note();

CREATE VIEW rich AS SELECT id, balance FROM accounts WHERE balance > 100;
CREATE MATERIALIZED VIEW stale AS SELECT count(*) FROM transfers;
CREATE FUNCTION balance_of(accounts) RETURNS int LANGUAGE sql AS 'SELECT $1.balance';
CREATE PROCEDURE transfer() LANGUAGE sql AS $$
    UPDATE accounts SET balance = balance - 1 WHERE id = 1;
    INSERT INTO transfers (account) VALUES (2);
    UPDATE accounts SET balance = balance + 1 WHERE id = 2
$$;
COMMENT ON TABLE audit IS 'written by a trigger';
