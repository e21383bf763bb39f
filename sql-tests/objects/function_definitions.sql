-- Functions in indexes.
CREATE EXTENSION unaccent;
CREATE FUNCTION plain(text) RETURNS text LANGUAGE sql IMMUTABLE STRICT AS $$ SELECT public.unaccent('public.unaccent', $1) $$;
CREATE FUNCTION joined(text[]) RETURNS text LANGUAGE sql IMMUTABLE AS $$ SELECT array_to_string($1, ' ') $$;
CREATE FUNCTION tidy(t text) RETURNS text LANGUAGE plpgsql IMMUTABLE AS $$ BEGIN RETURN lower(trim(t)); END $$;
CREATE FUNCTION longest(text[]) RETURNS int LANGUAGE sql IMMUTABLE AS $$ SELECT max(length(t)) FROM unnest($1) AS t $$;
CREATE FUNCTION changing(text) RETURNS text LANGUAGE sql STABLE AS $$ SELECT $1 || current_user $$;
CREATE TABLE post (id int PRIMARY KEY, title text, tags text[]);
CREATE INDEX ON post (tidy(title));
CREATE INDEX ON post (id) WHERE longest(tags) > 2;
SET client_min_messages = warning;
CREATE INDEX ON post USING gin (to_tsvector('english', plain(title) || joined(tags)));
RESET client_min_messages;
CREATE INDEX ON post (changing(title));
CREATE INDEX ON post (tidy(now()::text));
CREATE UNIQUE INDEX ON post (unaccent(title));
\d post
\d post_tidy_idx
CREATE UNIQUE INDEX one_title ON post (lower(plain(title)));
INSERT INTO post VALUES (1, 'Café', '{a,bcd}'), (2, 'Tea', NULL);
INSERT INTO post VALUES (3, 'cafe', NULL);
INSERT INTO post VALUES (3, 'cafè', NULL) ON CONFLICT (lower(plain(title))) DO NOTHING;
DROP INDEX one_title;
SELECT id FROM post WHERE tidy(title) = 'tea';
ALTER TABLE post ALTER title TYPE varchar(20);
ALTER TABLE post RENAME title TO heading;
ALTER FUNCTION tidy RENAME TO neat;
SELECT pg_get_indexdef('post_tidy_idx'::regclass);
DROP FUNCTION neat;
DROP FUNCTION neat CASCADE;
DROP TABLE post;
