# Workers take the next free job; LIMIT counts the rows that were locked.
setup
  CREATE TABLE job (id int PRIMARY KEY, state text NOT NULL)
  INSERT INTO job VALUES (1, 'new'), (2, 'new'), (3, 'new'), (4, 'done')
session a
  a1 BEGIN
  a2 SELECT id FROM job WHERE state = 'new' ORDER BY id LIMIT 1 FOR UPDATE SKIP LOCKED
  a3 UPDATE job SET state = 'done' WHERE id = 1
  a4 COMMIT
session b
  b1 BEGIN
  b2 SELECT id FROM job WHERE state = 'new' ORDER BY id LIMIT 1 FOR UPDATE SKIP LOCKED
  b3 SELECT id FROM job WHERE state = 'new' ORDER BY id LIMIT 1 FOR UPDATE
  b4 SELECT id FROM job WHERE state = 'new' ORDER BY id LIMIT 5 FOR UPDATE NOWAIT
  b5 COMMIT
  b6 SELECT id FROM job WHERE state = 'new' ORDER BY id LIMIT 5 FOR SHARE SKIP LOCKED
  b7 SELECT id FROM (SELECT id FROM job WHERE pg_try_advisory_lock(id) LIMIT 1 FOR UPDATE SKIP LOCKED) j
  b8 SELECT pg_advisory_unlock(n) FROM unnest(ARRAY[1, 1, 2, 2, 3, 4]) n
session c
  c1 BEGIN
  c2 SELECT id FROM job WHERE state = 'new' ORDER BY id LIMIT 2 FOR UPDATE SKIP LOCKED
  c3 SELECT id FROM job ORDER BY id LIMIT 2 OFFSET 1 FOR UPDATE SKIP LOCKED
  c4 COMMIT
orders
  a1 b1 c1 a2 b2 c2 a3 a4 b5 c4
  a1 b1 a2 b3 a3 a4 b5
  a1 b1 a2 b4 a4 b5
  a1 c1 a2 c3 a4 c4
  a1 b1 a2 b6 a4 b5
  a1 a2 b7 b8 a4
check
  SELECT * FROM job ORDER BY id
