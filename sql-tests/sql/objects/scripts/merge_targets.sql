-- MERGE into a partitioned table.
CREATE TABLE stock (id int, region text, amount int CHECK (amount >= 0)) PARTITION BY LIST (region);
CREATE TABLE north PARTITION OF stock FOR VALUES IN ('n');
CREATE TABLE south (amount int CONSTRAINT stock_amount_check CHECK (amount >= 0), region text, id int PRIMARY KEY);
ALTER TABLE stock ATTACH PARTITION south FOR VALUES IN ('s');
INSERT INTO stock VALUES (1, 'n', 1), (2, 's', 2), (3, 'n', 3), (4, 's', 4);
CREATE TABLE delivery AS SELECT * FROM (VALUES (1, 'n', 10), (2, 'n', 10), (3, 'n', -3), (5, 's', 5)) v (id, region, amount);
MERGE INTO stock s USING delivery d ON s.id = d.id
WHEN MATCHED AND s.amount + d.amount = 0 THEN DELETE
WHEN MATCHED THEN UPDATE SET amount = s.amount + d.amount, region = d.region
WHEN NOT MATCHED THEN INSERT VALUES (d.id, d.region, d.amount);
SELECT tableoid::regclass, * FROM stock ORDER BY id;
MERGE INTO stock s USING (VALUES (4), (4)) d (id) ON s.id = d.id WHEN MATCHED THEN UPDATE SET amount = 0;
MERGE INTO stock s USING (VALUES (6)) d (id) ON s.id = d.id AND s.region = 'w' WHEN NOT MATCHED THEN INSERT VALUES (6, 'w');

-- MERGE under row security.
CREATE TABLE notes (id int PRIMARY KEY, owner text DEFAULT current_user, body text);
INSERT INTO notes VALUES (1, 'postgres', 'own'), (2, 'all', 'shared'), (3, 'other', 'secret');
ALTER TABLE notes ENABLE ROW LEVEL SECURITY;
CREATE POLICY own ON notes USING (owner = current_user);
CREATE POLICY shared ON notes FOR SELECT USING (owner = 'all');
CREATE POLICY kept ON notes AS RESTRICTIVE FOR DELETE USING (body NOT IN (SELECT 'kept' AS word));
GRANT ALL ON notes TO postgres;
SET ROLE postgres;
MERGE INTO notes n USING (VALUES (1, 'kept'), (4, 'new')) v (id, body) ON n.id = v.id
WHEN MATCHED THEN UPDATE SET body = v.body WHEN NOT MATCHED THEN INSERT (id, body) VALUES (v.id, v.body);
MERGE INTO notes n USING (VALUES (2)) v (id) ON n.id = v.id WHEN MATCHED THEN UPDATE SET owner = current_user;
MERGE INTO notes n USING (VALUES (1)) v (id) ON n.id = v.id WHEN MATCHED THEN UPDATE SET owner = 'all';
MERGE INTO notes n USING (VALUES (1)) v (id) ON n.id = v.id WHEN MATCHED THEN DELETE;
MERGE INTO notes n USING (VALUES (3)) v (id) ON n.id = v.id WHEN MATCHED THEN DELETE WHEN NOT MATCHED THEN INSERT VALUES (5, 'other');
MERGE INTO notes n USING (VALUES (4)) v (id) ON n.id = v.id AND 1 / (n.id - 3) = 1 WHEN MATCHED THEN DELETE;
RESET ROLE;
TABLE notes ORDER BY id;

-- MERGE reads only the columns that it names, and RETURNING only visible rows.
REVOKE SELECT ON notes FROM postgres;
GRANT SELECT (id) ON notes TO postgres;
CREATE POLICY gifts ON notes FOR INSERT WITH CHECK (true);
SET ROLE postgres;
MERGE INTO notes n USING (VALUES (6)) v (k) ON id = k WHEN NOT MATCHED THEN INSERT VALUES (k) RETURNING id;
MERGE INTO notes n USING (VALUES (7)) v (k) ON id = k WHEN NOT MATCHED THEN INSERT VALUES (k, 'other') RETURNING id;
MERGE INTO notes n USING (VALUES (7)) v (k) ON id = k WHEN NOT MATCHED THEN INSERT VALUES (k, 'other');
MERGE INTO notes n USING (VALUES (6)) v (k) ON id = k WHEN MATCHED THEN UPDATE SET body = 'new' RETURNING id;
MERGE INTO notes n USING (VALUES (6)) v (k) ON id = k WHEN MATCHED THEN UPDATE SET id = length(body);
MERGE INTO notes n USING (VALUES (6)) v (k) ON body = 'new' WHEN MATCHED THEN DO NOTHING;
MERGE INTO notes n USING (VALUES (6)) v (k) ON id = k WHEN MATCHED AND (SELECT body) = 'new' THEN DELETE;
MERGE INTO notes n USING (VALUES (6)) v (k) ON id = k WHEN MATCHED THEN DELETE RETURNING *;
MERGE INTO notes n USING (VALUES (6)) v (k) ON id = k WHEN MATCHED THEN DELETE RETURNING n;
RESET ROLE;
