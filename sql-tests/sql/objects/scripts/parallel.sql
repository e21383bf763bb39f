-- Aggregates over tables that are large enough for several threads.
CREATE TABLE facts (id int8 PRIMARY KEY, kind int, amount numeric(10, 2), wide numeric, label text, flag bool, weight float8);
INSERT INTO facts SELECT g, nullif(g % 7, 0), nullif(g % 997, 5) / 4.0, CASE WHEN g % 4000 = 0 THEN 1e50 ELSE g % 3 END, 'l' || g % 11, g % 9000 <> 0, 0.5
    FROM generate_series(1, 20000) g;
CREATE TABLE kinds (id int PRIMARY KEY, name text);
INSERT INTO kinds VALUES (1, 'one'), (2, 'two'), (3, 'two');
SELECT count(*), count(kind), sum(kind), avg(id), sum(amount), avg(amount), sum(wide), min(label), max(amount), bool_and(flag), bool_or(NOT flag) FROM facts;
SELECT kind, count(*) FILTER (WHERE NOT flag), sum(amount) FILTER (WHERE id > 19990), avg(wide), max(id) FROM facts GROUP BY 1 ORDER BY 1;
SELECT k.name, count(*), sum(f.amount) FROM facts f LEFT JOIN kinds k ON k.id = f.kind WHERE f.label <> 'l3' OR f.flag GROUP BY 1 ORDER BY 1;
SELECT kind < 3, flag, sum(amount) FROM facts GROUP BY ROLLUP (1, 2) ORDER BY 1, 2, 3;
SELECT count(*), sum(n) FROM (SELECT amount, label, count(*) AS n FROM facts GROUP BY 1, 2) g;
SELECT a.n, b.n FROM (SELECT count(*) AS n FROM facts WHERE kind IN (SELECT id FROM kinds)) a, (SELECT count(*) AS n FROM facts WHERE NOT flag) b;
SELECT count(*), sum(kind), max(label), 'none' FROM facts WHERE label = 'none';
SELECT 1 FROM facts WHERE label = 'none' HAVING count(*) > 0;
SELECT sum(weight), count(DISTINCT kind), count(*) FROM facts WHERE id > 100;
-- Threads also share a search for the nearest vectors.
CREATE EXTENSION vector;
SELECT id, ARRAY[id % 101, id % 199]::int[]::vector <-> '[50,50]' FROM facts WHERE kind <> 3 ORDER BY 2, id DESC LIMIT 6;
SELECT id FROM facts WHERE label = 'none' ORDER BY ARRAY[weight]::vector <-> '[1,1]' LIMIT 6;
-- An error in any part ends the query.
SELECT sum(100 / (id - 15000)) FROM facts;
-- The keys may be anywhere.
INSERT INTO facts (id, kind) VALUES (-9223372036854775808, 1), (9223372036854775807, 1);
SELECT count(kind), sum(id) FROM facts;
DELETE FROM facts WHERE kind = 1 AND amount IS NULL;
BEGIN;
UPDATE facts SET kind = 100 WHERE id = 19999;
SELECT sum(kind) FROM facts;
ROLLBACK;
SET max_parallel_workers_per_gather = 0;
SELECT sum(kind) FROM facts;
