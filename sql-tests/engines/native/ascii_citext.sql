-- With LC_CTYPE C, citext ignores only the case of ASCII letters.
SELECT min(id), count(*) FROM marks GROUP BY c ORDER BY 1
SELECT count(DISTINCT c) FROM marks
SELECT count(*) FROM (SELECT DISTINCT c FROM marks) AS s
SELECT id FROM marks ORDER BY c, id
SELECT id FROM marks WHERE c = 'öa' ORDER BY id
SELECT id FROM marks WHERE c IN ('Öa', 'x') ORDER BY id
SELECT id, k FROM marks JOIN keys ON k = c ORDER BY id
SELECT id FROM marks WHERE c LIKE 'öa%' ORDER BY id
SELECT c = 'öa', c < 'öa', c LIKE 'öa', c NOT LIKE 'Öa', c ~ 'öa', c !~ 'Öa', c = ANY ('{öa}') FROM marks WHERE random() < 2 ORDER BY id
SELECT strpos(c, 'öa'), replace(c, 'öa', '-'), split_part(c, 'ö', 2), translate(c, 'öa', '12'), regexp_match(c, 'öa') FROM marks ORDER BY id
SELECT c FROM split WHERE c = 'öa'
SELECT k FROM keys WHERE k = 'öA'
INSERT INTO keys VALUES ('üa', 'é'), ('Üa', 'É'), ('ÜA', 'x') ON CONFLICT DO NOTHING RETURNING k
INSERT INTO keys VALUES ('üA', 'y')
INSERT INTO keys VALUES ('z', 'äB')
INSERT INTO keys VALUES ('z', 'É') ON CONFLICT (u) DO UPDATE SET u = 'Éb' RETURNING k
BEGIN
DELETE FROM marks WHERE c = 'öa' RETURNING id
DELETE FROM keys WHERE k = 'öA' RETURNING k
UPDATE keys SET u = 'éb' WHERE k = 'üA' RETURNING k
SELECT k, u FROM keys ORDER BY k
COMMIT
SELECT k, u FROM keys ORDER BY k
SELECT id FROM marks ORDER BY id
