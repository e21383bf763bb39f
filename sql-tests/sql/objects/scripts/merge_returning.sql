-- MERGE with RETURNING and with WHEN NOT MATCHED BY SOURCE.
CREATE TABLE stock (id int PRIMARY KEY, qty int, twice int GENERATED ALWAYS AS (qty * 2) STORED);
CREATE TABLE moved (item int, delta int);
INSERT INTO stock VALUES (1, 10), (2, 20), (3, 30);
INSERT INTO moved VALUES (1, 5), (2, -20), (4, 7);
MERGE INTO stock USING (VALUES (3, 'x')) AS v (id, note) ON stock.id = v.id WHEN MATCHED THEN UPDATE SET qty = qty + 1 RETURNING *, merge_action();
WITH done AS (MERGE INTO stock s USING moved m ON id = item
  WHEN MATCHED AND qty + delta = 0 THEN DELETE WHEN MATCHED THEN UPDATE SET qty = qty + delta WHEN NOT MATCHED BY TARGET THEN INSERT VALUES (item, delta)
  RETURNING merge_action(), s.*, delta, (SELECT lower(merge_action()) || count(*) FROM moved WHERE item <= s.id) AS counted) SELECT * FROM done ORDER BY id;
WITH done AS (MERGE INTO stock s USING moved m ON id = item
  WHEN NOT MATCHED BY SOURCE AND qty > 100 THEN DELETE WHEN NOT MATCHED BY SOURCE THEN UPDATE SET qty = 0 WHEN MATCHED AND id = 1 THEN UPDATE SET qty = 1
  WHEN NOT MATCHED THEN INSERT VALUES (item, delta) RETURNING merge_action(), id, qty, item) SELECT * FROM done ORDER BY id;
MERGE INTO stock USING (SELECT * FROM moved) ON id = item WHEN NOT MATCHED BY SOURCE THEN DELETE RETURNING id;
MERGE INTO moved USING (SELECT 9 AS k) ON item = k WHEN NOT MATCHED THEN INSERT VALUES (k) RETURNING moved;
CREATE TABLE parts (id int, v text) PARTITION BY LIST (id);
CREATE TABLE parts_1 PARTITION OF parts FOR VALUES IN (1);
CREATE TABLE parts_2 PARTITION OF parts DEFAULT;
CREATE FUNCTION put(k int) RETURNS text BEGIN ATOMIC
  MERGE INTO parts USING (SELECT k AS key) s ON id = key WHEN MATCHED THEN UPDATE SET id = id + 1 WHEN NOT MATCHED THEN INSERT VALUES (key, 'new') RETURNING merge_action() || id || v;
END;
SELECT put(1);
SELECT put(1);
DO $$ DECLARE what text; BEGIN MERGE INTO parts USING (SELECT) s ON true WHEN MATCHED THEN DELETE RETURNING merge_action() INTO what; RAISE NOTICE '%', what; END $$;
SELECT * FROM stock ORDER BY 1;
\set VERBOSITY sqlstate
SELECT merge_action();
MERGE INTO stock USING moved ON id = item WHEN NOT MATCHED BY SOURCE THEN UPDATE SET qty = moved.delta;
MERGE INTO stock USING moved ON id = item WHEN NOT MATCHED BY SOURCE THEN INSERT DEFAULT VALUES;
