SELECT digest('a', 'md5');
SELECT 'a'::text % 'b';
CREATE EXTENSION nothing;
CREATE EXTENSION pgcrypto;
CREATE EXTENSION pgcrypto;
CREATE EXTENSION IF NOT EXISTS pgcrypto WITH SCHEMA public;
CREATE EXTENSION IF NOT EXISTS plpgsql WITH SCHEMA pg_catalog;
COMMENT ON EXTENSION plpgsql IS 'PL/pgSQL procedural language';
CREATE EXTENSION "uuid-ossp" SCHEMA more;
BEGIN;
CREATE SCHEMA more;
CREATE EXTENSION "uuid-ossp" SCHEMA more VERSION '1.1' CASCADE;
CREATE EXTENSION pg_trgm;
CREATE EXTENSION unaccent;
SAVEPOINT before;
CREATE EXTENSION btree_gin;
ROLLBACK TO before;
COMMENT ON EXTENSION unaccent IS 'plain letters';
COMMIT;
ALTER EXTENSION pgcrypto UPDATE;
DROP EXTENSION btree_gin;
DROP EXTENSION IF EXISTS btree_gin;
\dx (pg|pl|u|b)*
SELECT * FROM pg_available_extensions WHERE name IN ('pgcrypto', 'btree_gin') ORDER BY 1;
SELECT DISTINCT proname, pronamespace::regnamespace FROM pg_proc WHERE proname IN ('hmac', 'uuid_nil') ORDER BY 1;

-- Functions.
SELECT digest('abc', a), public.hmac('abc'::bytea, 'key', a) FROM unnest('{md5,SHA1,sha224,sha256,sha384,sha512}'::text[]) a;
SELECT digest('abc', 'none');
SELECT uuid_nil();
SELECT more.uuid_generate_v3(more.uuid_ns_url(), 'a'), more.uuid_generate_v5(more.uuid_ns_dns(), 'b'), more.uuid_nil();
SELECT substr(more.uuid_generate_v1mc()::text, 15, 3), substr(public.gen_random_uuid()::text, 15, 1);
SELECT show_trgm('A cat, a hat'), show_trgm(''), show_limit();
WITH t (v) AS (VALUES ('word'), ('two words'), (''), ('sword or wood, word of lord'), ('or or wo'))
SELECT similarity(a.v, b.v), word_similarity(a.v, b.v), strict_word_similarity(a.v, b.v), a.v % b.v, a.v <% b.v, a.v %>> b.v,
  a.v <-> b.v, a.v <->> b.v, a.v <<<-> b.v FROM t a, t b ORDER BY a.v, b.v;
SET pg_trgm.similarity_threshold = 0.9;
SELECT 'word' % 'words';
SELECT set_limit(0.2), length(gen_random_bytes(9)), gen_random_bytes(9) = gen_random_bytes(9);
SELECT 'word' OPERATOR(public.%) 'words';
SELECT unaccent(string_agg(chr(n), '')), unaccent('unaccent', 'Việt “ﬁ” — Ёж й άλφα 한글 が') FROM generate_series(161, 383) n WHERE chr(n) !~ '[¼½¾]';

-- Indexes. The notices about their methods are ours alone.
SET client_min_messages = warning;
CREATE TABLE t (id uuid PRIMARY KEY DEFAULT more.uuid_generate_v4(), n int, v varchar, j jsonb, CHECK (digest(v, 'md5') <> ''));
CREATE INDEX ON t USING gin (n);
CREATE INDEX ON t USING gin (n gin_trgm_ops);
CREATE INDEX ON t USING gist (v gin_trgm_ops);
CREATE UNIQUE INDEX ON t USING gin (j);
CREATE INDEX ON t USING hash (n, v);
CREATE INDEX ON t USING brin (n DESC);
BEGIN;
CREATE EXTENSION btree_gin;
CREATE EXTENSION btree_gist;
CREATE INDEX ON t USING gin (n, j jsonb_ops) WITH (fastupdate = off);
CREATE INDEX ON t USING gin (j jsonb_path_ops) WHERE n > 0;
CREATE INDEX ON t USING gin (lower(v) public.gin_trgm_ops);
CREATE INDEX ON t USING gist (n, v gist_trgm_ops (siglen = 32));
CREATE INDEX ON t USING hash (v);
CREATE INDEX ON t USING brin (n) WITH (pages_per_range = 4);
CREATE INDEX pattern ON t (left(v, 3) text_pattern_ops DESC);
CREATE UNIQUE INDEX ON t (digest(v, 'sha1'));
COMMIT;
RESET client_min_messages;
INSERT INTO t (n, v, j) SELECT 1, string_agg(md5('a'), ''), jsonb_agg(md5(n::text)) FROM generate_series(1, 200) n;
INSERT INTO t (n, v, j) VALUES (2, 'word', '{"a": 1}');
INSERT INTO t (v) VALUES ('word');
SELECT n FROM t WHERE j @> '{"a": 1}' AND v = 'word' AND v % 'Word';
ALTER INDEX t_j_idx RENAME TO paths;
\d t
SELECT relname, amname, opcname, opcdefault, reloptions FROM pg_index JOIN pg_class c ON c.oid = indexrelid JOIN pg_am a ON a.oid = relam
  JOIN pg_opclass o ON o.oid = indclass[0] WHERE indrelid = 't'::regclass ORDER BY 1;

-- Moving and dropping.
ALTER TABLE t ALTER j TYPE text;
CREATE DOMAIN hashed text CHECK (digest(VALUE, 'md5') <> '');
ALTER TABLE t ADD hash bytea GENERATED ALWAYS AS (digest(v, 'md5')) STORED;
ALTER EXTENSION pg_trgm SET SCHEMA more;
ALTER SCHEMA more RENAME TO other;
DROP SCHEMA other;
DROP EXTENSION "uuid-ossp";
DROP EXTENSION btree_gin CASCADE;
DROP EXTENSION pgcrypto CASCADE;
\d t
CREATE SCHEMA gone;
ALTER EXTENSION unaccent SET SCHEMA gone;
DROP SCHEMA gone CASCADE;

-- What old dumps and connection pools send.
SET default_with_oids = false;
SET escape_string_warning = off;
SET SESSION AUTHORIZATION 'admin';
SET SESSION AUTHORIZATION DEFAULT \; RESET ALL \; CLOSE ALL \; UNLISTEN * \; SELECT pg_advisory_unlock_all() \; DISCARD SEQUENCES \; DISCARD TEMP;
RESET SESSION AUTHORIZATION;
RESET ROLE;
DISCARD ALL;
