-- The constructors and query functions of SQL/JSON.
CREATE TYPE mood AS ENUM ('sad', 'ok');
CREATE TYPE pair AS (a int, b text);
CREATE TABLE docs (id int PRIMARY KEY, doc jsonb, raw text CHECK (raw IS JSON WITH UNIQUE KEYS),
  n int GENERATED ALWAYS AS (JSON_VALUE(doc, '$.n' RETURNING int DEFAULT -1 ON ERROR)) STORED);
CREATE UNIQUE INDEX ON docs (JSON_VALUE(doc, '$.name'));
CREATE INDEX ON docs (JSON_VALUE(doc, '$.n' RETURNING int)) WHERE JSON_EXISTS(doc, '$.tags');
INSERT INTO docs VALUES (1, '{"n": 1, "name": "ann", "mood": "ok", "on": true, "tags": ["a", "b"], "kids": [{"a": 1, "b": "x"}, {"a": "no"}]}', '[1]'),
  (2, '{"n": "x", "name": "bob", "tags": [], "at": "2024-02-29"}', '{"a": 1}'), (3, 'null', ' 1'), (4, NULL, NULL);
\set VERBOSITY sqlstate
INSERT INTO docs VALUES (5, '{"name": "ann"}');
INSERT INTO docs VALUES (5, '1', '[{"a": 1, "a": 2}]');
UPDATE docs SET raw = JSON_OBJECT('was': raw FORMAT JSON, 'n': JSON_VALUE(doc, '$.n + $x' PASSING 2 AS x RETURNING int) RETURNING text) WHERE id = 1;
SELECT id, raw, n, raw IS JSON, raw IS NOT JSON OBJECT, doc IS JSON SCALAR, raw::bytea IS JSON ARRAY FROM docs ORDER BY 1;
SELECT '' IS JSON, ' {"a":1,"a":1}' IS JSON OBJECT, ' {"a":1,"a":1}' IS JSON WITH UNIQUE, NULL IS JSON;
SELECT 1 IS JSON;
SELECT JSON_OBJECT(), JSON_OBJECT('a': 1, 2 VALUE NULL), JSON_OBJECT('a': NULL, 'b': ARRAY[1] ABSENT ON NULL RETURNING jsonb), json_object('{a,1}'), json_object('{a}', '{1}');
SELECT JSON_ARRAY(), JSON_ARRAY(1, NULL, 'a', '[1]' FORMAT JSON), JSON_ARRAY(NULL NULL ON NULL RETURNING bytea), pg_typeof(JSON_ARRAY('1'::jsonb));
SELECT JSON('{"a" :1}'), JSON_SCALAR(date '2024-01-01'), JSON_SCALAR(NULL), JSON_SERIALIZE('[1,  2]'), JSON_ARRAY(SELECT n FROM docs ORDER BY id DESC);
SELECT JSON_OBJECT('a': 1, 'a': 2 WITH UNIQUE);
SELECT JSON_OBJECT(NULL: 1);
SELECT JSON('{"a": 1, "a": 2}' WITH UNIQUE KEYS);
SELECT JSON_ARRAY(1 RETURNING int);
SELECT JSON_ARRAY(SELECT 1, 2);
SELECT JSON_ARRAYAGG(n ORDER BY id DESC), JSON_ARRAYAGG(doc -> 'n' ORDER BY id NULL ON NULL) FILTER (WHERE id > 1), JSON_OBJECTAGG(id: n ABSENT ON NULL RETURNING jsonb),
  jsonb_agg_strict(n) FILTER (WHERE id = 4), json_object_agg_unique_strict(id, n ORDER BY id) FROM docs;
SELECT JSON_ARRAYAGG(id) OVER (ORDER BY id) FROM docs ORDER BY id;
SELECT JSON_OBJECTAGG(id % 2: id WITH UNIQUE KEYS) FROM docs;
SELECT id, JSON_EXISTS(doc, '$.tags[*] ? (@ == $t)' PASSING 'b' AS t), JSON_EXISTS(doc, 'strict $.on' UNKNOWN ON ERROR), JSON_VALUE(doc, '$.on'),
  JSON_VALUE(doc, '$.at' RETURNING date DEFAULT '2000-01-01' ON EMPTY), JSON_VALUE(doc, '$.tags' DEFAULT 'e' ON EMPTY DEFAULT 'x' ON ERROR),
  JSON_VALUE(doc, '$.name' RETURNING varchar(2)), JSON_VALUE(doc, '$.n' RETURNING numeric(4, 1)) FROM docs WHERE id < 4 ORDER BY 1;
-- PostgreSQL 17.10 carries a NULL or a default over from an earlier value, so these stand alone.
SELECT JSON_VALUE(doc, '$.name' RETURNING jsonb), JSON_VALUE(NULL::jsonb, '$.a' DEFAULT 'e' ON EMPTY) FROM docs WHERE id = 2;
SELECT id, JSON_QUERY(doc, '$.tags[*]'), JSON_QUERY(doc, '$.tags[*]' WITH WRAPPER), JSON_QUERY(doc, '$.name' WITH CONDITIONAL WRAPPER), JSON_QUERY(doc, '$.name' RETURNING text),
  JSON_QUERY(doc, '$.name' RETURNING text OMIT QUOTES), JSON_QUERY(doc, '$.name' OMIT QUOTES EMPTY ON EMPTY EMPTY OBJECT ON ERROR),
  JSON_QUERY(doc, '$.tags' RETURNING text[]), JSON_QUERY(doc, '$.kids[0]' RETURNING pair), JSON_QUERY(raw, '$') FROM docs ORDER BY 1;
SELECT JSON_VALUE('[1, 2]', '$[*]' ERROR ON ERROR);
SELECT JSON_VALUE('[1, 2]', '$' ERROR ON ERROR);
SELECT JSON_VALUE('1', '$.a' ERROR ON EMPTY);
SELECT JSON_VALUE('"a"', '$' RETURNING int ERROR ON ERROR);
SELECT JSON_VALUE('1', '$x');
SELECT JSON_VALUE('1', '$' TRUE ON ERROR);
SELECT JSON_QUERY('1', '$' WITH WRAPPER OMIT QUOTES);
SELECT * FROM JSON_TABLE('1', 'strict $.a' COLUMNS (a int));
SELECT * FROM JSON_TABLE('1', 'strict $.a' COLUMNS (a int) ERROR ON ERROR);
SELECT * FROM JSON_TABLE('1', '$' COLUMNS (a int, a text));
SELECT JSON_TABLE('1', '$' COLUMNS (a int));
\set VERBOSITY terse
PREPARE picked AS SELECT * FROM JSON_TABLE($1::jsonb, '$[*] ? (@ > $least)' PASSING $2::int AS least COLUMNS (x int PATH '$'));
EXECUTE picked('[1, 2, 3]', 1);
CREATE VIEW unfolded AS SELECT id, t.* FROM docs LEFT JOIN JSON_TABLE(doc, '$' AS root COLUMNS (name text, NESTED '$.tags[*]' COLUMNS (i FOR ORDINALITY, tag text PATH '$'),
  mood mood, tags jsonb, quoted text FORMAT JSON PATH '$.name', has int EXISTS PATH '$.on', NESTED PATH '$.kids[*]' COLUMNS (a int DEFAULT 0 ON ERROR))) t ON true;
CREATE VIEW built AS SELECT JSON_OBJECT('id': id, 'raw': raw FORMAT JSON ABSENT ON NULL) AS o, JSON_VALUE(doc, '$.mood' RETURNING mood) AS m,
  JSON_QUERY(doc, '$.tags[$i]' PASSING id AS i WITH WRAPPER) AS q, raw IS JSON OBJECT AS is_object FROM docs ORDER BY id;
CREATE VIEW gathered AS SELECT JSON_ARRAYAGG(n ORDER BY id) FILTER (WHERE id > 1) AS a, JSON_ARRAY(SELECT id FROM docs ORDER BY 1) AS b FROM docs;
ALTER TYPE mood RENAME TO feeling;
ALTER TABLE docs RENAME doc TO body;
SELECT * FROM unfolded ORDER BY id, i, a;
SELECT * FROM built, gathered ORDER BY o::text;
SELECT pg_get_viewdef('built');
DROP TYPE feeling;
\d docs
-- Dates and times keep their types.
SET timezone = 'Asia/Tokyo';
SELECT * FROM JSON_TABLE('["2020-01-02T20:00:00.5Z", "2020-03-04", "2022-01-01"]', '$[*] ? (@.datetime() < $x)' PASSING date '2021-01-01' AS x
  COLUMNS (shown text PATH '$.datetime()', day date PATH '$.datetime()', kind text PATH '$x.type()'));
SELECT JSON_QUERY('1', '$x' PASSING x AS x), JSON_VALUE('1', '$x' PASSING x AS x), JSON_QUERY('1', '$x' PASSING timetz '10:00+05:30' AS x)
  FROM (VALUES (timestamptz '2021-01-01'), ('infinity'), (NULL)) AS v (x);
SELECT JSON_QUERY('[1]', '$' RETURNING int[] OMIT QUOTES);
