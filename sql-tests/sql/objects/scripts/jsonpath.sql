-- Each path in both modes: how it is printed, its items or its error, and its conditions.
CREATE TABLE doc (id int PRIMARY KEY, j jsonb CHECK (j @? '$.n'));
INSERT INTO doc VALUES (1, '{"n": 1, "text": "1.5", "a": {"b": [null, true]}, "list": [1, 2, 3, 4],
    "items": [{"name": "ab", "price": 3, "tags": ["x", "y"]}, {"name": "b", "price": 1.50}, {"name": "Ac", "price": null}, 7]}');
INSERT INTO doc VALUES (2, '{}');
CREATE FUNCTION items(j jsonb, path jsonpath, vars jsonb) RETURNS text LANGUAGE plpgsql AS $$ BEGIN
    RETURN concat_ws(' ', jsonb_path_query_array(j, path, vars), jsonb_path_exists(j, path, vars, true), jsonb_path_match(j, path, vars, true));
EXCEPTION WHEN OTHERS THEN RETURN SQLSTATE || ' ' || SQLERRM; END $$;
SELECT (mode || path)::jsonpath, items(j, (mode || path)::jsonpath, '{"start": "a", "least": 3}')
FROM doc, unnest(ARRAY['', 'strict ']) AS mode, unnest(ARRAY[
    '$', '$.a', '$.missing',
    '$.a.b', '$.list[*]', '$.list[0, 2 to last]',
    '$.list[last - 1]', '$.list[9]', '$.list[1.9]',
    '$.list["a"]', '$.n[0]', '$.list.size()',
    '$.n.size()', '$.*.type()', '$.items.price',
    '$.items[*].price', '$.items[*] ? (@.price > 2 && @.tags == "x").name', '$.items[*] ? (!(@.price < 2) || exists(@.tags[1])).name',
    '$.items[*] ? ((@.price > "a") is unknown).name', '$.items[*] ? (@.name starts with $start).name', '$.items[*].name ? (@ like_regex "^A\\w" flag "i")',
    '$.items[*] ? (@.price != null)."name"', '$.list ? (@ >= $least)', '$.list[*] > 2',
    '$.list[*] == "a" || $.n == 1', '$.n * (2 + 3) - -1 / 4 % 3', '-$.list[0 to 1]',
    '$.list + 1', '$.n / 0', '($.n - 3.5).abs().floor()',
    '$.text.double().ceiling()', '$.a.abs()', '$.**.price',
    '$.**{2}', '$.a.**{last}', '$.keyvalue().key',
    '$unknown', '1e2 + .5'
]) WITH ORDINALITY AS p (path, n) ORDER BY n, mode;
SELECT jsonb_path_query(j, '$.list[*] ? (@ > 2)'), j @? 'strict $.no' AS silent, j @@ '$.n == 1' AS holds, j @@ '$.n' AS neither FROM doc;
SELECT jsonb_path_query_first(j, 'strict $.items[*].name', silent => true, vars => '{}'), jsonb_path_query_first(j, '$.no') FROM doc;
SELECT jsonb_path_match(j, '$.list[*]') FROM doc;
SELECT jsonb_path_exists(j, '$', '1') FROM doc;
CREATE VIEW cheap AS SELECT item FROM doc, jsonb_path_query(j, '$.items[*] ? (@.price < 2)') AS item;
TABLE cheap;
SELECT '@.a'::text::jsonpath;
SELECT '$.a ? (@.b)'::text::jsonpath;
SELECT '$['::text::jsonpath;
SELECT ''::text::jsonpath;
SET TimeZone = 'Asia/Kolkata';
SELECT v, jsonb_path_query(to_jsonb(v), '$.datetime()'), jsonb_path_query(to_jsonb(v), '$.datetime().type()')
FROM unnest(ARRAY['2017-03-10', '2017-03-10 12:34:56', '2017-03-10T12:34:56.789-03:10', '2017-03-10 12:34:56+3', '12:34:56', '12:34:56+05']) v;
SELECT jsonb_path_query('"10-03-2017 12:34 -05"', '$.datetime("dd-mm-yyyy HH24:MI TZH")[0]'), '$.datetime("HH24") ? (@ > $x.datetime())'::jsonpath;
-- JavaScript writes the zone Z.
CREATE TABLE stamped (id int PRIMARY KEY, doc jsonb CHECK (doc @? '$ ? (exists(@.datetime()))'), is_late bool);
CREATE UNIQUE INDEX stamped_once ON stamped (jsonb_path_query_first(doc, '$.datetime()'));
INSERT INTO stamped VALUES (1, '"2024-05-01T10:00:00.123Z"'), (2, '"2023-05-01T10:00:00Z"');
INSERT INTO stamped VALUES (3, '"2023-05-01T10:00:00+00"') ON CONFLICT DO NOTHING;
UPDATE stamped SET is_late = doc @@ '$.datetime() > "2024-01-01T00:00:00Z".datetime()' WHERE id = 1;
SELECT * FROM stamped WHERE doc @? '$ ? (@.datetime() > "2024-01-01T00:00:00Z".datetime())';
SELECT id, found, jsonb_path_exists(doc, p), jsonb_path_query_array(doc, p), jsonb_path_match(doc, 'exists($.datetime())')
  FROM stamped, (VALUES ('$.datetime()'::jsonpath)) v(p), jsonb_path_query(doc, p) found ORDER BY id;
DROP TABLE stamped;
SELECT jsonb_path_query('1', '$.datetime()');
SELECT jsonb_path_query('"soon"', '$.datetime()');
SELECT jsonb_path_query('"10-03-2017 12"', '$.datetime("dd-mm-yyyy")');
SELECT jsonb_path_query('"10/03/2017"', '$.datetime("dd-mm-yyyy")');
SELECT jsonb_path_query('"2017-03-10"', '$.datetime().abs()');
SELECT jsonb_path_query_array('["2017-03-09", "2017-03-10 00:00:00", "12:00:00", null, 1, "x"]', '$[*] ? (@.datetime() >= "2017-03-10".datetime())');
SELECT jsonb_path_query_array('["2017-03-09 20:00:00+00"]', '$[*].datetime() ? (@ >= "2017-03-10".datetime())');
SELECT jsonb_path_query_array_tz('["2017-03-09 20:00:00+00", "2017-03-09 18:00:00+00"]', '$[*].datetime() ? (@ >= "2017-03-10".datetime())');
SELECT jsonb_path_match_tz('"12:00:00"', '$.datetime() == $t.datetime()', vars => '{"t": "12:00:00+05:30"}'), '"2017-03-10"'::jsonb @@ '$.datetime() != null';
-- Named arguments, and the defaults before them.
SELECT jsonb_path_exists('[1]', 'strict $[3]', silent => true), jsonb_set_lax('{"a": 1}', '{a}', NULL, null_value_treatment => 'delete_key'),
    jsonb_object_field_text(field_name => 'a', from_json => '{"a": 1}'), make_interval(secs => 1.5, weeks => 2);
