-- Groups in a hash table, and too many for one.
CREATE TABLE t (id int PRIMARY KEY, i int, n numeric, f float8, c char(4), b bpchar, s text, v interval, j jsonb, a int[]);
INSERT INTO t VALUES
    (1, 1, 1.0, 0, 'a', 'a', '', '1 month', '{"a": 1.0}', '{1}'),
    (2, 1, 1.00, '-0', 'a ', 'a  ', 'x', '30 days', '{"a": 1}', '{1}'),
    (3, NULL, 'NaN', 'NaN', NULL, NULL, NULL, NULL, NULL, '{NULL}'),
    (4, 0, 'NaN', 'NaN', 'b', '', 'x', '1 day', 'null', '{}'),
    (5, 0, -999999999999999999, 1, '', ' ', 'x ', '24 hours', 'null', NULL),
    (6, 2, 12345678901234567890.123, 1.0, 'b', 'b', '', NULL, '[]', '{}');
SELECT array_agg(id), count(*) FROM t GROUP BY i ORDER BY min(id);
SELECT array_agg(id) FROM t GROUP BY n ORDER BY min(id);
SELECT array_agg(id) FROM t GROUP BY f ORDER BY min(id);
SELECT array_agg(id) FROM t GROUP BY c ORDER BY min(id);
SELECT array_agg(id) FROM t GROUP BY b ORDER BY min(id);
SELECT sum(id) FROM t GROUP BY s, c ORDER BY min(id);
SELECT array_agg(id) FROM t GROUP BY v ORDER BY min(id);
SELECT array_agg(id) FROM t GROUP BY j ORDER BY min(id);
SELECT array_agg(id) FROM t GROUP BY a ORDER BY min(id);
SELECT i, sum(n), avg(n), min(s), count(DISTINCT n), count(DISTINCT b), count(DISTINCT j), count(v) FROM t GROUP BY i ORDER BY i;
SELECT sum(n), avg(n) FROM t WHERE n <> 'NaN';

-- FILTER also guards the arguments.
SELECT s, sum(10 / i) FILTER (WHERE i <> 0), count(*) FILTER (WHERE id > 4), json_agg(id) FILTER (WHERE false) FROM t GROUP BY s ORDER BY s;
SELECT s, sum(10 / i) FROM t GROUP BY s;
SELECT i, count(*) FROM t WHERE false GROUP BY i;

-- Clauses above the groups, and groups of groups.
SELECT i % 2, rank() OVER (ORDER BY count(*) DESC, i % 2), (SELECT max(id) FROM t u WHERE u.id < count(t.s)) FROM t GROUP BY i % 2 HAVING sum(id) > 3 OR i % 2 = 5 ORDER BY 1;
SELECT size, count(*) FROM (SELECT count(*) AS size FROM t GROUP BY i) sizes GROUP BY size ORDER BY size;
SELECT DISTINCT count(*) FROM t GROUP BY s ORDER BY 1 LIMIT 2 OFFSET 1;

SET work_mem = '8MB';
SELECT count(*), sum(total) FROM (SELECT sum(g) AS total FROM generate_series(1, 40000) g GROUP BY g / 2) pairs;

-- A restore loses the sign of -0: docs/known-issues.md.
DELETE FROM t WHERE id = 2;
