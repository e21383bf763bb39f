-- The extension ltree
SELECT 'a'::ltree;
CREATE EXTENSION ltree;
SET client_min_messages = warning;
CREATE FUNCTION try(sql text) RETURNS text LANGUAGE plpgsql AS $$
DECLARE result text;
BEGIN EXECUTE 'SELECT (' || sql || ')::text' INTO result; RETURN result;
EXCEPTION WHEN OTHERS THEN RETURN SQLSTATE || ' ' || SQLERRM; END $$;

-- Input and output
SELECT v, try(quote_literal(v) || '::ltree') FROM string_to_table('; ;a.;.a;a..b;a b;a-b.C_1;a.b!', ';') v;
SELECT v, try(quote_literal(v) || '::lquery') FROM string_to_table(
 ';a.;a|;!!a;*{1};*{,};*{0,};*{,3};*{2,};*{3,2};*{};*{70000};a{,};a{1};a{,2};!a|b*@%{1,2};a*b;a|!b;*a;a{1}b;a{1;a..b;a**;*|a;a{1,x}', ';') v;
SELECT v, try(quote_literal(v) || '::ltxtquery') FROM string_to_table(
 ';a b;a&;a&b|c;a|b&c;(a|b)&c;a|b|c;a|(b|c);a&(b&c);!a&b;!!a;!(a&b);!(a|b);a*@%;a*b;(a;a);&a;a.b;(); a ', ';') v;
SELECT try($$repeat('a', 1001)::ltree$$), try($$(repeat('a.', 65535) || 'a')::ltree$$), try($$'a'::ltree(3)$$);
\copy (SELECT 'a.b'::ltree, 'a.*{1}'::lquery, 'a&!b'::ltxtquery) TO PROGRAM 'od -An -tx1' (FORMAT binary)

-- Functions
SELECT i, try(format($$subpath('a.b.c', %s)$$, i)), try(format($$subpath('a.b.c', 1, %s)$$, i)), try(format($$subpath('a.b.c', %s, 2)$$, i)),
    try(format($$subltree('a.b.c', 1, %s)$$, i)), index('a.b.a.b', 'a.b', i) FROM generate_series(-3, 4) i;
SELECT nlevel(''), index('a.b', ''), index('a.b', 'b'), text2ltree('a') || 'b' || 'c.d'::text, 'x'::text || ''::ltree, ltree2text('a.b'), to_json('a.b'::ltree);
SELECT lca('a.b.c', 'a.b.c.d'), lca('a', 'b') = '', lca('a.b', '') IS NULL, lca('a.b.c', 'a.b.d', 'a.x.y'), lca('{a.b}'::ltree[]), lca('{}'::ltree[]) IS NULL;
SELECT try($$lca('{NULL}'::ltree[])$$), try($$'{{a}}'::ltree[] ~ 'a'::lquery$$);
SELECT a @> p, a <@ p, p @> a, p <@ a, a ?@> p, a ?<@ p, a ~ 'x.*'::lquery, a ?~ '*.c', a ?@ 'y', a @ 'b & !c'::ltxtquery, a ? '{q,a}'::lquery[], '{*.b}'::lquery[] ? p
FROM (VALUES ('{a,x.y}'::ltree[]), ('{a.b.c,a.b}'), ('{}')) v (a), text2ltree('a.b') p;

-- Patterns
CREATE TABLE paths (p ltree PRIMARY KEY);
INSERT INTO paths SELECT string_to_table(';a;a.b;a-b;a.b.c;a.a.a.b;ab;A.B;b.a;a.x_bar_foo;a.foo1_bar2.c;a.b.c.b.c', ';')::ltree;
SELECT * FROM paths ORDER BY p;
SELECT q, ARRAY(SELECT p FROM paths WHERE p ~ q::lquery ORDER BY p) FROM string_to_table(
 '*;*{0};a.*;*.b.*;a*;a@.b@;!a.*;*.!b|c;a{2,}.b;a{,2}.b.*{,1};*{1,2}.c;*.b.*.c;!c{,};*.foo_bar%.*;*.FOO_bar%*@.*;a|b{2};*.a{0}.b', ';') q;
SELECT q, ARRAY(SELECT p FROM paths WHERE p @ q::ltxtquery ORDER BY p) FROM string_to_table('b;!a;a & !(b | c);c | b@ & !a;foo* | bar%', ';') q;

-- A tree that triggers maintain
CREATE TABLE nodes (id int PRIMARY KEY, parent int REFERENCES nodes, path ltree NOT NULL DEFAULT '0', tags ltree[], filter lquery);
CREATE INDEX ON nodes USING gist (path gist_ltree_ops (siglen = 16));
CREATE INDEX ON nodes USING gist (tags);
CREATE INDEX ON nodes (nlevel(path) DESC);
CREATE INDEX ON nodes (subpath(path, 0, -1));
CREATE INDEX ON nodes (filter);
INSERT INTO nodes SELECT i, NULL, (i % 50 || '.' || i)::ltree, ARRAY[('t.' || i)::ltree], '*.1' FROM generate_series(100, 500) i;
CREATE FUNCTION place() RETURNS trigger LANGUAGE plpgsql AS $$
DECLARE above ltree;
BEGIN
    EXECUTE 'SELECT path FROM nodes WHERE id = $1' INTO above USING NEW.parent;
    IF above ~ ('*.' || NEW.id || '.*')::lquery THEN RAISE 'cycle'; END IF;
    NEW.path := coalesce(above, '') || NEW.id::text;
    RETURN NEW;
END $$;
CREATE FUNCTION follow() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN UPDATE nodes SET path = NEW.path || subpath(path, nlevel(OLD.path)) WHERE path <@ OLD.path; RETURN NULL; END $$;
CREATE TRIGGER place BEFORE INSERT OR UPDATE OF parent ON nodes FOR EACH ROW EXECUTE FUNCTION place();
CREATE TRIGGER follow AFTER UPDATE OF parent ON nodes FOR EACH ROW WHEN (OLD.path::text <> NEW.path::text) EXECUTE FUNCTION follow();
INSERT INTO nodes VALUES (61, NULL), (62, 61), (63, 62), (64, 63), (65, NULL);
UPDATE nodes SET parent = 64 WHERE id = 62;
UPDATE nodes SET parent = 65 WHERE id = 62;
SET enable_seqscan = off;
SELECT path FROM nodes WHERE path <@ '65' ORDER BY 1;
SELECT path FROM nodes WHERE '65.62.63' <@ path ORDER BY 1;
SELECT count(*) FROM nodes WHERE path <@ '1';
SELECT count(*) FROM nodes WHERE path <@ '';
SELECT path FROM nodes WHERE path ~ '65.*{2}' OR path = '61' ORDER BY 1;
SELECT path FROM nodes WHERE path ~ '6.1*' ORDER BY 1;
SELECT * FROM nodes WHERE tags <@ 't.123'::ltree;
SELECT id FROM nodes WHERE subpath(path, 0, -1) = '65.62';
SELECT a.id, count(*) FROM nodes a JOIN nodes b ON b.path <@ a.path WHERE a.id < 100 GROUP BY 1 ORDER BY 1;
\d nodes
DROP EXTENSION ltree;
