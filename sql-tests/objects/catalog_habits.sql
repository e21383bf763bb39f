-- A function with default arguments is listed once.
SELECT 'jsonb_set'::regproc, 'make_interval'::regproc;
SELECT proname, count(*) FROM pg_proc
WHERE proname IN ('jsonb_set', 'jsonb_insert', 'jsonb_path_query', 'make_interval', 'parse_ident', 'pg_terminate_backend')
GROUP BY 1 ORDER BY 1;

-- pg_dump writes this for an index with a statistics target.
CREATE TABLE t (a int);
CREATE INDEX i ON t ((a + 1));
ALTER INDEX i ALTER COLUMN 1 SET STATISTICS 100;
