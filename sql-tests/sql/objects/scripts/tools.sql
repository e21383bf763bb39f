-- The kinds of statements that Grafana, Metabase and DBeaver send. Oids differ, so they are compared or left out.
\set ECHO errors
\i sql-tests/sql/slt/catalog/everything.sql
\set ECHO all
\set own '(''public'', ''shop'', ''Odd Name'')'

-- Grafana: the version, and the tables and columns for the query builder.
SELECT current_setting('server_version_num')::int / 10000;
SELECT extversion FROM pg_extension WHERE extname = 'timescaledb';
SELECT extname FROM pg_extension ORDER BY 1;
SELECT CASE WHEN quote_ident(table_schema) IN (
    SELECT CASE WHEN trim(path[n]) = '"$user"' THEN user ELSE trim(path[n]) END
    FROM generate_series(array_lower(string_to_array(current_setting('search_path'), ','), 1),
      array_upper(string_to_array(current_setting('search_path'), ','), 1)) AS n, string_to_array(current_setting('search_path'), ',') path)
  THEN quote_ident(table_name) ELSE quote_ident(table_schema) || '.' || quote_ident(table_name) END AS "table"
  FROM information_schema.tables WHERE quote_ident(table_schema) NOT IN ('information_schema', 'pg_catalog', 'pyql') ORDER BY 1;
SELECT quote_ident(column_name) AS "column", data_type AS "type" FROM information_schema.columns
  WHERE CASE WHEN array_length(parse_ident('"Odd Name"."All Types"'), 1) = 2
    THEN table_schema = (parse_ident('"Odd Name"."All Types"'))[1] AND table_name = (parse_ident('"Odd Name"."All Types"'))[2]
    ELSE false END ORDER BY ordinal_position;
SELECT parse_ident(' Shop . "a""B".c$1'), parse_ident('f(int)', false);
SELECT parse_ident('f(int)');
SELECT parse_ident('a.');
SELECT parse_ident('1a');
SELECT parse_ident('"a');
SELECT parse_ident('""');
-- Its macros for times.
SELECT floor(extract(epoch FROM taken) / 300) * 300 AS "time", sensor AS metric, avg(value) FROM reading
  WHERE taken BETWEEN '2024-03-01T00:00:00Z' AND '2024-03-01T00:10:30.25Z' GROUP BY 1, 2 ORDER BY 1, 2;
SELECT floor((extract(epoch FROM taken)::bigint) / 0.500) * 0.500 AS "time", min(value), max(value), count(*) FROM reading GROUP BY 1 ORDER BY 1 LIMIT 2;
SELECT extract(epoch FROM taken) AS "time", (value - lag(value) OVER w) / extract(epoch FROM taken - lag(taken) OVER w) AS rate,
    avg(value) OVER (PARTITION BY sensor ORDER BY taken ROWS 2 PRECEDING) FROM reading WHERE sensor IN ('a') WINDOW w AS (PARTITION BY sensor ORDER BY taken) ORDER BY 1;
SELECT date_bin('5 minutes', taken, '2000-01-01') AS "time", percentile_cont(0.95) WITHIN GROUP (ORDER BY value), round(stddev(value)::numeric, 6) FROM reading GROUP BY 1 ORDER BY 1;
SELECT step AS "time", coalesce(sum(value), 0) FROM generate_series('2024-03-01T00:00:00Z'::timestamptz, '2024-03-01T00:20:00Z', '10m') step
  LEFT JOIN reading ON taken >= step AND taken < step + '10m' GROUP BY 1 ORDER BY 1;
SELECT DISTINCT sensor AS __text, sensor AS __value FROM reading WHERE taken > to_timestamp(1709251200000 / 1000) ORDER BY 1;

-- Metabase: connecting and synchronizing.
SHOW timezone;
SET SESSION TIMEZONE TO 'Europe/Berlin';
SET SESSION CHARACTERISTICS AS TRANSACTION ISOLATION LEVEL READ UNCOMMITTED;
SET SESSION CHARACTERISTICS AS TRANSACTION ISOLATION LEVEL READ COMMITTED;
SHOW TRANSACTION ISOLATION LEVEL;
SET ROLE NONE;
BEGIN READ ONLY; SELECT TRUE AS "_" FROM "shop"."sale" WHERE 1 <> 1 LIMIT 0; COMMIT;
SELECT n.nspname AS "schema", c.relname AS "name", CASE c.relkind WHEN 'r' THEN 'table' WHEN 'v' THEN 'view' ELSE NULL END AS "type", d.description,
    nullif(s.n_live_tup, 0) IS NULL OR s.n_live_tup > 0 AS counted
  FROM pg_catalog.pg_class c JOIN pg_catalog.pg_namespace n ON c.relnamespace = n.oid
  LEFT JOIN pg_catalog.pg_description d ON c.oid = d.objoid AND d.objsubid = 0 AND d.classoid = 'pg_class'::regclass
  LEFT JOIN pg_stat_user_tables s ON n.nspname = s.schemaname AND c.relname = s.relname
  WHERE n.nspname !~ '^pg_' AND n.nspname IN :own AND c.relkind IN ('r', 'p', 'v', 'f', 'm') ORDER BY "type", "schema", "name";
WITH allowed AS (SELECT NULL AS role, schemaname AS schema, name AS table,
    has_any_column_privilege('ev_reader', format('%I.%I', schemaname, name), 'update') AS update,
    has_any_column_privilege(current_user, format('%I.%I', schemaname, name), 'select') AS select,
    has_table_privilege('ev_clerk', format('%I.%I', schemaname, name), 'delete') AS delete
  FROM (SELECT schemaname, tablename AS name FROM pg_tables UNION SELECT schemaname, viewname FROM pg_views UNION SELECT schemaname, matviewname FROM pg_matviews) t
  WHERE schemaname IN :own AND has_schema_privilege(current_user, schemaname, 'usage')) SELECT a.* FROM allowed a ORDER BY 2, 3;
SELECT c.table_name, c.column_name, c.ordinal_position - 1 AS place, format('"%s"."%s"', c.udt_schema, c.udt_name), k.column_name IS NOT NULL AS "key?",
    col_description(CAST(CAST(format('%I.%I', CAST(c.table_schema AS text), CAST(c.table_name AS text)) AS regclass) AS oid), c.ordinal_position),
    column_default, is_nullable, is_identity, is_generated
  FROM information_schema.columns c LEFT JOIN (SELECT u.* FROM information_schema.table_constraints t JOIN information_schema.key_column_usage u
    USING (constraint_name, table_schema, table_name) WHERE t.constraint_type = 'PRIMARY KEY') k USING (table_schema, table_name, column_name)
  WHERE c.table_schema IN :own
UNION ALL SELECT relname, attname, attnum - 1, format('%s', typname), false, col_description(c.oid, attnum), NULL, NULL, NULL, NULL
  FROM pg_class c JOIN pg_attribute ON attrelid = c.oid JOIN pg_type t ON t.oid = atttypid WHERE relkind = 'm' AND attnum >= 1 ORDER BY 1, place;
SELECT c.conrelid::regclass, f.attname, c.confrelid::regclass, p.attname FROM pg_constraint c JOIN pg_attribute f ON c.conrelid = f.attrelid
  JOIN pg_attribute p ON c.confrelid = p.attrelid WHERE c.contype = 'f'::char AND f.attnum = ANY (c.conkey) AND p.attnum = ANY (c.confkey);
SELECT name, trim(BOTH '"' FROM pg_get_indexdef(id, place, false)) FROM (SELECT c.relname AS name, c.oid AS id, (information_schema._pg_expandarray(i.indkey)).n AS place
  FROM pg_index i JOIN pg_class c ON c.oid = i.indexrelid WHERE pg_get_expr(i.indpred, i.indrelid) IS NULL AND c.relnamespace::regnamespace::text IN :own) t WHERE place = 1 ORDER BY 1;
SELECT nspname, typname FROM pg_type t JOIN pg_namespace n ON n.oid = t.typnamespace WHERE t.oid IN (SELECT DISTINCT enumtypid FROM pg_enum);
-- Its samples and questions.
SELECT "source"."part", "source"."feels" FROM (SELECT SUBSTRING("public"."customer"."name", 1, 1234) AS "part", "public"."customer"."feels",
  SUBSTRING("public"."customer"."mail", 1, 1234) FROM "public"."customer") AS "source" ORDER BY 1 LIMIT 10000;
SELECT count(*) FROM "shop"."sale" TABLESAMPLE SYSTEM (100.0);
SELECT CASE WHEN length(CAST(notes AS text)) < 50000 THEN notes END, (notes #>> ARRAY['likes', 'tea']::text[])::boolean, (notes #>> ARRAY['age']::text[])::decimal FROM customer ORDER BY id;
SELECT date_trunc('week', sold + INTERVAL '1 day') + INTERVAL '-1 day', CAST(extract(quarter FROM sold) AS integer),
    coalesce(nullif((CAST(extract(dow FROM sold) AS integer) + 1) % 7, 0), 7), timezone('Asia/Tokyo', sold), sum(price), count(DISTINCT code),
    CAST(sum(CASE WHEN amount > 1 THEN 1 ELSE 0.0 END) AS float) / nullif(CAST(count(*) AS float), 0.0)
  FROM shop.sale WHERE sold < CAST(now() + INTERVAL '-1 month' AS date) GROUP BY 1, 2, 3, 4 ORDER BY 1;
SELECT floor((price - 0.0) / 2.5) * 2.5 + 0.0, sum(count(*)) OVER (ORDER BY floor((price - 0.0) / 2.5) * 2.5 + 0.0 ROWS UNBOUNDED PRECEDING), stddev_pop(amount), var_pop(amount),
  percentile_cont(0.5) WITHIN GROUP (ORDER BY amount) FROM shop.sale GROUP BY floor((price - 0.0) / 2.5) * 2.5 + 0.0 ORDER BY 1;
SELECT code, customer, grouping(code, customer), sum(total) FROM shop.sale GROUP BY GROUPING SETS ((code, customer), (code), ()) ORDER BY 3, 1, 2;
SELECT CAST(extract(year FROM age(date_trunc('day', sold), date_trunc('day', changed))) AS integer), CAST(trunc(extract(epoch FROM sold - changed) / 3600) AS integer),
    make_time(extract(hour FROM sold)::integer, 0, 0.0), substring(name FROM '[a-z]+'), split_part(mail::text, '@', 2), concat(name, '-', feels), to_timestamp('20240301101500', 'YYYYMMDDHH24MISS')
  FROM shop.sale s LEFT JOIN customer AS "Customer - Id" ON s.customer = "Customer - Id".id WHERE lower(name) LIKE '%n%' AND feels <> CAST('ok' AS "mood") ORDER BY s.id;
RESET timezone;

-- DBeaver: connecting.
SELECT current_schema(), session_user;
SHOW search_path;
SELECT datname = current_database(), datallowconn, datistemplate, pg_encoding_to_char(encoding) FROM pg_catalog.pg_database db WHERE datname = current_database();
SELECT name, setting, vartype FROM pg_catalog.pg_settings WHERE name = 'standard_conforming_strings';
SELECT count(string_agg) FROM (SELECT string_agg(word, ',') FROM pg_catalog.pg_get_keywords() WHERE word <> ALL ('{a,abs}'::text[])) k;
SELECT reltype FROM pg_catalog.pg_class WHERE 1 <> 1 LIMIT 1;
SELECT t.typname, t.typtype, t.typcategory, c.relkind, format_type(nullif(t.typbasetype, 0), t.typtypmod), d.description FROM pg_catalog.pg_type t
  LEFT JOIN pg_catalog.pg_type e ON e.oid = t.typelem LEFT JOIN pg_catalog.pg_class c ON c.oid = t.typrelid LEFT JOIN pg_catalog.pg_description d ON t.oid = d.objoid AND t.oid >= 16384
  WHERE (c.relkind IS NULL OR c.relkind = 'c') AND (e.typcategory IS NULL OR e.typcategory <> 'C') AND (t.typnamespace::regnamespace::text IN :own OR t.typname IN ('int4', 'trigger')) ORDER BY 1;
-- Its navigator.
SELECT pg_encoding_to_char(contoencoding) FROM pg_catalog.pg_conversion WHERE contoencoding IN (6, 8, 35) GROUP BY contoencoding ORDER BY 1;
SELECT c.relname, c.relkind, c.relpersistence, c.relhassubclass, c.relispartition, c.reloptions, c.relacl, c.relnatts, pg_get_expr(c.relpartbound, c.oid), pg_get_partkeydef(c.oid)
  FROM pg_catalog.pg_class c WHERE c.relnamespace::regnamespace::text IN :own ORDER BY 1;
SELECT c.relname, a.attname, a.attnum, format_type(a.atttypid, a.atttypmod), a.attnotnull, a.attidentity, a.attgenerated, a.attislocal, a.attinhcount, a.attstorage, a.attacl,
    pg_get_expr(f.adbin, f.adrelid, true), t.description, d.objid::regclass
  FROM pg_attribute a JOIN pg_class c ON a.attrelid = c.oid LEFT JOIN pg_attrdef f ON a.attrelid = f.adrelid AND a.attnum = f.adnum
  LEFT JOIN pg_description t ON c.oid = t.objoid AND a.attnum = t.objsubid
  LEFT JOIN pg_depend d ON d.refobjid = a.attrelid AND d.deptype = 'i' AND d.refobjsubid = a.attnum AND d.classid = d.refclassid
  WHERE NOT a.attisdropped AND a.attnum > 0 AND c.relname IN ('customer', 'sale', 'reading_other', 'glad') ORDER BY 1, 3;
SELECT conname, contype, conkey, confkey, conislocal, connoinherit, conpfeqop::regoperator[], "substring"(pg_get_constraintdef(oid), 7) FROM pg_constraint
  WHERE connamespace::regnamespace::text IN :own AND contype <> 'n' ORDER BY 1;
SELECT indexrelid::regclass::text, indkey, indoption, pg_get_expr(indpred, indrelid), pg_get_expr(indexprs, indrelid, true), pg_get_indexdef(indexrelid, 1, true),
    pg_relation_size(indexrelid) >= 0, coalesce(pg_stat_get_numscans(indexrelid), 0) >= 0, (SELECT opcname FROM pg_opclass WHERE oid = indclass[0])
  FROM pg_index WHERE indrelid IN ('customer'::regclass, 'shop.sale'::regclass) ORDER BY 1;
SELECT proname, prokind, proargnames, proargmodes, proallargtypes::regtype[], prorettype::regtype, procost, prorows, proconfig, proacl, pg_get_expr(proargdefaults, 0)
  FROM pg_proc WHERE pronamespace::regnamespace::text IN :own ORDER BY 1;
SELECT aggfnoid, aggtransfn, aggtranstype::regtype, agginitval FROM pg_aggregate a JOIN pg_proc p ON p.oid = a.aggfnoid WHERE p.pronamespace = 'public'::regnamespace;
SELECT tgname, tgrelid::regclass::text, tgtype, tgenabled, tgattr, pg_get_triggerdef(oid, true) FROM pg_trigger WHERE NOT tgisinternal ORDER BY 1, 2;
SELECT rulename, pg_get_ruledef(oid) FROM pg_rewrite WHERE ev_class = 'glad'::regclass AND rulename <> '_RETURN'::name;
SELECT * FROM pg_policies ORDER BY policyname;
SELECT sequencename, start_value, increment_by, cache_size, cycle FROM pg_sequences ORDER BY 1;
SELECT spcname, pg_tablespace_location(oid) FROM pg_tablespace ORDER BY oid;
SELECT r.rolname, m.admin_option, m.roleid::regrole, s.setconfig FROM pg_roles r LEFT JOIN pg_auth_members m ON m.member = r.oid
  LEFT JOIN pg_db_role_setting s ON s.setrole = r.oid LEFT JOIN pg_shdescription d ON d.objoid = r.oid WHERE r.rolname LIKE 'ev\_%' ORDER BY 1;
SELECT lanname, lanpltrusted, lanplcallfoid::regproc, lanvalidator::regproc FROM pg_language WHERE lanname <> 'c' ORDER BY 1;
SELECT grantee, table_name, privilege_type, is_grantable FROM information_schema.table_privileges WHERE table_catalog = current_database() AND table_schema = 'shop' ORDER BY 1, 2, 3;
SELECT relname, (aclexplode(relacl)).privilege_type FROM pg_class WHERE relname = 'tickets' ORDER BY 2;
-- What depends on what. The tables for long values, the triggers of foreign keys and the NOT NULL constraints of domains do not exist here.
SELECT DISTINCT pg_describe_object(classid, objid, objsubid) AS object, pg_describe_object(refclassid, refobjid, refobjsubid) AS needed, deptype FROM pg_depend
  WHERE objid >= 16384 AND deptype <> 'e' AND NOT EXISTS (SELECT FROM pg_depend e WHERE e.objid = pg_depend.objid AND e.deptype = 'e')
    AND pg_describe_object(classid, objid, objsubid) !~ 'toast|_not_null|RI_Constraint|extras\.(citext|hstore|ghstore|gtrgm|gin_|gist_|btree_|hash_)|^(operator|function) [0-9]' ORDER BY 1, 2, 3;
-- Its lists of sessions and locks.
SELECT client_addr = inet_client_addr(), client_port = inet_client_port(), host(inet_server_addr()), inet_server_port() = :PORT, pg_typeof(client_addr), query = current_query()
  FROM pg_catalog.pg_stat_activity WHERE pid = pg_backend_pid();
SELECT current_query(), 1 AS one;
SELECT count(*) FROM pg_locks w JOIN pg_locks h ON h.locktype = w.locktype AND h.relation IS NOT DISTINCT FROM w.relation AND h.transactionid IS NOT DISTINCT FROM w.transactionid
  AND h.pid <> w.pid JOIN pg_stat_activity a ON a.pid = w.pid WHERE NOT w.granted AND a.datname = current_database();

-- pgAdmin: functions that return the rows of views, and what names a role.
SELECT s.setting FROM pg_catalog.pg_show_all_settings() s WHERE s.name = 'default_table_access_method';
SELECT name, default_version FROM pg_available_extensions() WHERE name = 'hstore';
CREATE VIEW zones AS SELECT name FROM pg_timezone_names() WHERE name = 'Europe/Oslo';
TABLE zones;
SELECT c.xmin IS NOT NULL, t.xmin IS NULL FROM pg_class c LEFT JOIN pg_trigger t ON t.tgrelid = c.oid WHERE c.relname = 'glad';
SELECT proargtypes::regtype[], proargtypes::int8[] FROM pg_proc WHERE proname = 'plus';
SELECT rolname, rolcanlogin, rolpassword FROM pg_authid WHERE rolname = 'ev_clerk';
SELECT pg_describe_object(classid, objid, objsubid), refobjid::regrole, deptype FROM pg_shdepend
  WHERE dbid = (SELECT oid FROM pg_database WHERE datname = current_database()) AND refobjid::regrole::text LIKE 'ev%' ORDER BY 1, refobjid::regrole::text, 3;
SELECT 'pg_catalog.trigger'::regtype, to_regtype('anyrange'), '"any"'::regtype::oid, format_type(2281, NULL), 'left(text,int)'::regprocedure;
SELECT tmplinit <> '-'::regclass, '-'::regtype::oid FROM pg_ts_template WHERE tmplname = 'simple';
SELECT attname, attcollation FROM pg_attribute WHERE attrelid IN ('by_likeness'::regclass, 'shop.once'::regclass, 'by_name'::regclass) ORDER BY 1, 2;
SELECT has_table_privilege('agent.job', 'SELECT') WHERE EXISTS (SELECT FROM pg_namespace WHERE nspname = 'agent');
SELECT current_setting('no_such_setting') FROM customer WHERE id = 77;
SELECT current_setting('no_such_setting') FROM customer WHERE id = 1;
SELECT '+(int,int)'::regoperator::oid, '-(NONE,int8)'::regoperator, 'extras.?(extras.hstore,text)'::regoperator, to_regoperator('?(extras.hstore,text)'), 'simple'::regdictionary::oid;
SELECT '+(text,int)'::text::regoperator;
SELECT 'none'::text::regdictionary;
SELECT format('SELECT length(current_query()) > 2000 /* %s */', repeat('x', 2000)) AS long \gset
:long;
