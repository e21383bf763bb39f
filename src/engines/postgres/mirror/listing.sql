-- Lists the parts of all objects. Each row has the schema and the name of an object, the text by which
-- servers and their users know it, a part, and what it means to lack that: `i`mplied, `s`peed or `m`eaning.
WITH spaces AS (
    SELECT oid, nspname::text, nspowner, nspacl FROM pg_catalog.pg_namespace
    WHERE nspname !~ '^pg_' AND nspname NOT IN ('information_schema', 'pyql', 'pyql_kept', 'pyql_large_objects')),
relations AS MATERIALIZED (
    SELECT c.oid, nspname, relname::text, nspname || '.' || relname AS object, relkind, relowner, relacl, relrowsecurity
    FROM pg_catalog.pg_class c JOIN spaces n ON n.oid = relnamespace WHERE relkind IN ('r', 'p', 'v', 'm', 'S')),
columns AS MATERIALIZED (
    SELECT attrelid, attnum, attname::text, attnotnull, attgenerated, attacl FROM pg_catalog.pg_attribute JOIN relations r ON r.oid = attrelid
    WHERE attnum > 0 AND NOT attisdropped AND relkind <> 'S'),
parts (relation, kind, name, need) AS (
    SELECT attrelid, 'column ', attname, 'm' FROM columns
    UNION ALL SELECT attrelid, 'NOT NULL of column ', attname, 'm' FROM columns WHERE attnotnull
    UNION ALL SELECT attrelid, 'VIRTUAL of column ', attname, 'm' FROM columns WHERE attgenerated = 'v'
    UNION ALL SELECT attrelid, 'the default or expression of column ', attname,
        CASE WHEN pg_catalog.pg_get_expr(adbin, adrelid) ~ '^[(]*NULL' THEN 'i' ELSE 'm' END
        FROM columns JOIN pg_catalog.pg_attrdef ON (adrelid, adnum) = (attrelid, attnum)
    UNION ALL SELECT conrelid, 'constraint ', conname::text, CASE WHEN conparentid = 0 AND coninhcount = 0 THEN 'm' ELSE 'i' END
        FROM pg_catalog.pg_constraint WHERE contype IN ('c', 'f')
    UNION ALL SELECT indrelid, 'index ', relname::text,
        CASE WHEN relispartition OR NOT indisvalid THEN 'i' WHEN indisunique OR indisexclusion THEN 'm' ELSE 's' END
        FROM pg_catalog.pg_index JOIN pg_catalog.pg_class i ON i.oid = indexrelid
    UNION ALL SELECT tgrelid, 'trigger ', tgname::text, CASE WHEN tgparentid = 0 THEN 'm' ELSE 'i' END
        FROM pg_catalog.pg_trigger WHERE NOT tgisinternal
    UNION ALL SELECT polrelid, 'policy ', polname || ' for ' || CASE role WHEN 0 THEN 'PUBLIC' ELSE pg_catalog.pg_get_userbyid(role)::text END,
        CASE WHEN pg_catalog.pg_get_userbyid(role) = current_user THEN 'i' ELSE 'm' END
        FROM pg_catalog.pg_policy, pg_catalog.unnest(polroles) AS role
    UNION ALL SELECT oid, 'row security', '', 'm' FROM relations WHERE relrowsecurity
    UNION ALL SELECT inhrelid, 'its parent ', object, 'm' FROM pg_catalog.pg_inherits JOIN relations r ON r.oid = inhparent),
lists (nspname, name, object, suffix, owner, list) AS (
    SELECT nspname, relname, object, '', relowner,
        coalesce(relacl, pg_catalog.acldefault((CASE relkind WHEN 'S' THEN 's' ELSE 'r' END)::"char", relowner)) FROM relations
    UNION ALL SELECT nspname, relname, object, ' (' || attname || ')', relowner, attacl
        FROM columns JOIN relations r ON r.oid = attrelid WHERE attacl IS NOT NULL
    UNION ALL SELECT nspname, proname::text, nspname || '.' || proname || '(' || pg_catalog.oidvectortypes(proargtypes) || ')', '', proowner,
        coalesce(proacl, pg_catalog.acldefault('f', proowner)) FROM pg_catalog.pg_proc JOIN spaces n ON n.oid = pronamespace
    UNION ALL SELECT nspname, '', 'schema ' || nspname, '', nspowner, coalesce(nspacl, pg_catalog.acldefault('n', nspowner)) FROM spaces)
SELECT nspname, relname, object, kind || name, need FROM parts JOIN relations r ON r.oid = relation WHERE name !~ '^_pyql'
UNION ALL
-- What everybody may do in the schema `public` depends on the server's version, and so does MAINTAIN.
SELECT nspname, name, object,
    privilege_type || suffix || ' for ' || CASE grantee WHEN 0 THEN 'PUBLIC' ELSE pg_catalog.pg_get_userbyid(grantee)::text END,
    CASE WHEN grantee = owner OR pg_catalog.pg_get_userbyid(grantee) = current_user OR privilege_type = 'MAINTAIN'
        OR (object, grantee) = ('schema public', 0) THEN 'i' ELSE 'm' END
FROM lists, pg_catalog.aclexplode(nullif(list, '{}'))
UNION ALL
-- An extension's sequences have no name in pyql's schema.
SELECT '', '', object, 'the position ' || coalesce(last_value::text, 'of its start'), CASE WHEN last_value IS NULL THEN 'i' ELSE 'm' END
FROM pg_catalog.pg_extension JOIN relations r ON r.oid = ANY (extconfig) AND relkind = 'S'
JOIN pg_catalog.pg_sequences s ON (s.schemaname::text, s.sequencename::text) = (nspname, relname)
