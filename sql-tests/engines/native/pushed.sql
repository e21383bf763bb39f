-- One statement on each line. Every query must be pushed down.
SELECT * FROM people ORDER BY name LIMIT 9 OFFSET 1
SELECT code FROM people ORDER BY code
SELECT name FROM people ORDER BY name COLLATE "C"
SELECT code, upper(code), upper(code COLLATE "default") FROM people ORDER BY code COLLATE "default"
SELECT name FROM people WHERE (name, id) > ('a-c', 3) ORDER BY name, id LIMIT 4
SELECT name FROM people WHERE name BETWEEN 'a b' AND 'b' ORDER BY lower(name) DESC
SELECT DISTINCT name, mood FROM people ORDER BY mood, name
SELECT DISTINCT code FROM people ORDER BY 1
SELECT DISTINCT ON (mood) mood, name FROM people ORDER BY mood, name DESC
SELECT name FROM people UNION SELECT slug FROM posts ORDER BY 1
SELECT min(name), max(name), max(code), min(greatest(name, 'a-b')) FROM people
SELECT string_agg(name, ',' ORDER BY name), array_agg(DISTINCT name), count(DISTINCT mail) FROM people
SELECT percentile_disc(0.3) WITHIN GROUP (ORDER BY name), percentile_cont(0.5) WITHIN GROUP (ORDER BY id), stddev(id) FROM people
SELECT id, rank() OVER (PARTITION BY mood ORDER BY name), sum(id) OVER (ORDER BY id RANGE 2 PRECEDING) FROM people ORDER BY id
SELECT name FROM people ORDER BY name FETCH FIRST 3 ROWS WITH TIES
SELECT name, count(*) FROM people GROUP BY ROLLUP (name) ORDER BY name
SELECT name, generate_series(1, 2) AS n FROM people ORDER BY name, n
SELECT id FROM people WHERE name > ALL (SELECT slug FROM posts WHERE author < 5) OR name < ANY ('{_a}') ORDER BY 1
SELECT p.*, count(slug) FROM people p LEFT JOIN posts ON author = id GROUP BY p.id, p.mail ORDER BY p.name
SELECT id FROM people WHERE name ILIKE 'é%' OR name ~* '^z' OR name LIKE ANY ('{1%,9%}') OR name SIMILAR TO 'a_d' ORDER BY 1
SELECT initcap(name), md5(name), lpad(name, 5, '.'), regexp_replace(name, '\W', '', 'g'), format('%I', name) FROM people ORDER BY id
SELECT id FROM people WHERE mail = 'ANN@x.org' AND mail IN ('ann@x.ORG', 'x') AND mail LIKE 'ANN%' ORDER BY mail, id
SELECT count(*) FROM (SELECT DISTINCT mail FROM people) AS s
SELECT id FROM people WHERE mood > 'sad' AND mood <> 'fine' AND mood = ANY ('{happy}') AND mood IN ('happy', 'sad') ORDER BY 1
SELECT tags[1], tags[2:], array_to_string(tags || name::text, '/') FROM people WHERE 'all' = ANY (tags) ORDER BY people.tags
SELECT data - 'n', data['name'], jsonb_path_query_first(data, '$.n') FROM people WHERE (data ->> 'n')::float8 > 9 ORDER BY data -> 'name'
SELECT key, value FROM people, jsonb_each_text(data) WHERE data @> '{"n": 2}' ORDER BY 1
SELECT body -> 'a' ->> 0, price::int, sqrt(price), to_char(price, '990D0') FROM posts ORDER BY slug
SELECT id, (SELECT coalesce(json_agg(s ORDER BY slug), '[]') FROM (SELECT slug, price FROM posts WHERE author = id) AS s) FROM people ORDER BY 1
SELECT to_jsonb(posts), row_to_json(ROW(id, mood)) FROM people LEFT JOIN posts ON author = id ORDER BY id, slug
SELECT extras -> 'n', extras || 'a=>b' FROM people WHERE extras ? 'n' AND address << '10.0.0.0/29' ORDER BY address
SELECT id, ts_rank(to_tsvector(bio), plainto_tsquery('runs')) FROM people WHERE to_tsvector('english', bio) @@ to_tsquery('english', 'run') ORDER BY 1
SELECT id, similarity(bio, 'likes running') FROM people WHERE bio % 'likes running' ORDER BY 1
SELECT count(*) FROM people WHERE seen < now() - interval '1 day' AND seen::date < current_date AND int4range(2, 5) @> id
WITH RECURSIVE r AS (SELECT min(name) AS n FROM people UNION ALL SELECT (SELECT min(name) FROM people WHERE name > n) FROM r WHERE n IS NOT NULL) SELECT * FROM r
SET timezone = 'Europe/Berlin'; SET datestyle = 'German'; SET app.name = 'ab'
SELECT seen::text, date_trunc('day', seen), seen AT TIME ZONE 'Asia/Tokyo', seen + interval '1 day' FROM people ORDER BY id
SELECT id FROM people WHERE name = current_setting('app.name')
SET timezone = 'UTC'; SET datestyle = 'ISO, MDY'
SELECT seen::text FROM people ORDER BY id
SELECT as_epoch(seen) FROM people WHERE as_epoch(seen) % 7 > 2 ORDER BY 1
SELECT mood, as_epoch(max(seen)) FROM people GROUP BY mood ORDER BY 2
BEGIN ISOLATION LEVEL REPEATABLE READ
SELECT name FROM people ORDER BY name
COMMIT
SELECT name, to_jsonb(name) < '"b"' FROM people ORDER BY to_jsonb(name)
SELECT jsonb_agg(DISTINCT to_jsonb(name)) FROM people
