-- Predefined roles, and the privilege MAINTAIN.
CREATE TABLE queue (id int PRIMARY KEY);
CREATE MATERIALIZED VIEW lengths AS SELECT count(*) FROM queue;
GRANT SELECT ON queue TO pg_monitor;
ALTER DEFAULT PRIVILEGES GRANT SELECT ON SEQUENCES TO pg_read_all_stats;
SELECT rolname, rolcanlogin, oid::regrole, has_table_privilege(oid, 'queue', 'SELECT'), pg_has_role(oid, 'pg_read_all_stats', 'USAGE')
FROM pg_roles WHERE rolname IN ('pg_monitor', 'pg_signal_backend') ORDER BY 1;
CREATE ROLE watcher IN ROLE pg_monitor;
CREATE ROLE janitor;
GRANT pg_maintain TO janitor WITH ADMIN OPTION, INHERIT TRUE;
SET ROLE watcher;
SELECT count(*), has_parameter_privilege('work_mem', 'SET'), has_parameter_privilege('admin', 'work_mem', 'ALTER SYSTEM') FROM queue;
REFRESH MATERIALIZED VIEW lengths;
REINDEX TABLE queue;
ANALYZE queue;
VACUUM queue, lengths;
SET ROLE janitor;
REFRESH MATERIALIZED VIEW lengths;
REINDEX TABLE queue;
ANALYZE queue;
VACUUM queue, lengths;
SELECT * FROM lengths;
RESET ROLE;
GRANT MAINTAIN ON lengths TO watcher;
GRANT ALL ON queue TO watcher;
REVOKE MAINTAIN ON queue FROM watcher;
\dp
SET ROLE watcher;
REFRESH MATERIALIZED VIEW lengths;
REINDEX INDEX queue_pkey;
RESET ROLE;
DROP OWNED BY watcher;
DROP ROLE watcher, janitor;
