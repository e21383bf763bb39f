-- The parts of the catalog. A change of `body` is a change of the part, so it has oids instead of the
-- names of other objects. Nothing here takes the lock of a table, as pg_get_viewdef would.
-- A placeholder completes the condition that a part is in one of the wanted groups.
WITH spaces AS MATERIALIZED (
    SELECT oid, xmin AS writer, nspname, nspowner, nspacl FROM pg_namespace
    WHERE nspname !~ '^(pg_|(information_schema|pyql|pyql_kept|pyql_large_objects)$)'),
members AS MATERIALIZED (SELECT objid FROM pg_depend WHERE deptype = 'e'),
relations AS NOT MATERIALIZED (
    SELECT c.*, c.xmin AS writer, nspname::text AS space, relname::text AS name, format('%I.%I', nspname, relname) AS qualified,
        concat(nullif(nspname::text, 'public') || '.'::text, relname) AS flat
    FROM pg_class c JOIN spaces n ON n.oid = relnamespace
    WHERE c.oid >= 16384 AND c.oid::int8 % $wanted AND relkind IN ('r', 'p', 'v', 'm', 'S') AND c.oid NOT IN (TABLE members)),
routines AS (
    SELECT p.oid, p.xmin AS writer, nspname, proname, proowner, proacl, prokind, p.oid::regprocedure::text AS name,
        (to_jsonb(p) - ARRAY['proacl', 'proowner'])::text AS body
    FROM pg_proc p JOIN spaces n ON n.oid = pronamespace
    WHERE p.oid >= 16384 AND p.oid::int8 % $wanted AND p.oid NOT IN (TABLE members)),
types AS (
    SELECT t.*, t.xmin AS writer, nspname, t.oid::regtype::text AS name FROM pg_type t JOIN spaces n ON n.oid = typnamespace
    WHERE t.oid >= 16384 AND t.oid::int8 % $wanted AND t.oid NOT IN (TABLE members)
        AND (typtype IN ('e', 'd', 'r') OR typrelid IN (SELECT oid FROM pg_class WHERE relkind = 'c'))),
owned (home, place, writer, space, name, owner, list) AS (
    SELECT oid, concat('class', oid), writer, space, name, relowner, relacl FROM relations
    UNION ALL SELECT oid, concat('routine', oid), writer, NULL, concat('ROUTINE ', name), proowner, coalesce(proacl, acldefault('f', proowner)) FROM routines
    UNION ALL SELECT oid, concat('type', oid), writer, NULL, concat('TYPE ', name), typowner, coalesce(typacl, acldefault('T', typowner)) FROM types
    UNION ALL SELECT oid, concat('schema', oid), writer, NULL, format('SCHEMA %I', nspname), nspowner, nspacl FROM spaces),
lists (home, place, writer, kind, space, name, field, owner, list) AS (
    SELECT home, place, writer, 'grant', space, name, NULL, owner, list FROM owned WHERE list IS NOT NULL
    UNION ALL SELECT c.oid, concat('column', c.oid, '.', attnum), a.xmin, 'grant', space, name, attname::text, relowner, attacl
        FROM pg_attribute a JOIN relations c ON c.oid = attrelid WHERE attacl IS NOT NULL AND NOT attisdropped
    UNION ALL SELECT defaclrole, concat('defaults', d.oid), d.xmin, 'default grant', nspname::text, defaclobjtype::text, NULL, defaclrole, defaclacl
        FROM pg_default_acl d LEFT JOIN pg_namespace n ON n.oid = defaclnamespace),
parts (home, place, detail, writer, kind, space, name, field, object, removal, body, first, second, third) AS (
    SELECT c.oid, concat('class', c.oid), 'table'::text, writer, 'table'::text, space, name, NULL::text, concat('table ', flat),
        format('DROP TABLE %s CASCADE', qualified), concat_ws(' ', relnamespace, name, parents, relpartbound),
        (SELECT nspname::text FROM pg_class p JOIN pg_namespace n ON n.oid = p.relnamespace WHERE p.oid = parents[1]),
        (SELECT relname::text FROM pg_class WHERE oid = parents[1]), NULL::text
    FROM relations c, LATERAL (SELECT array_agg(inhparent ORDER BY inhseqno) AS parents FROM pg_inherits WHERE inhrelid = c.oid) AS above
    WHERE relkind IN ('r', 'p')
    UNION ALL
    SELECT c.oid, concat('class', c.oid), 'object', writer, 'object', space, name, NULL, concat(lower(word), ' ', flat),
        format('DROP %s %s CASCADE', word, qualified),
        concat_ws(' ', relnamespace, name, CASE relkind WHEN 'v' THEN reloptions END,
            (SELECT md5(ev_action::text) FROM pg_rewrite WHERE relkind = 'v' AND ev_class = c.oid AND rulename = '_RETURN')),
        quote_ident(space), quote_ident(name), NULL
    FROM relations c, LATERAL (SELECT CASE relkind WHEN 'v' THEN 'VIEW' WHEN 'm' THEN 'MATERIALIZED VIEW' ELSE 'SEQUENCE' END) AS k (word)
    WHERE relkind IN ('v', 'm', 'S')
    UNION ALL
    SELECT oid, concat('routine', oid), 'object', writer, 'object', NULL, concat('ROUTINE ', name), NULL,
        concat(CASE prokind WHEN 'p' THEN 'procedure ' WHEN 'a' THEN 'aggregate ' ELSE 'function ' END, name),
        format('DROP ROUTINE %s CASCADE', name), body, quote_ident(nspname), quote_ident(proname), NULL
    FROM routines
    UNION ALL
    SELECT oid, concat('type', oid), 'object', writer, 'object', NULL, concat('TYPE ', name), NULL, concat('type ', name),
        format('DROP TYPE %s CASCADE', name), concat_ws(' ', typnamespace, typname), quote_ident(nspname), quote_ident(typname), NULL
    FROM types
    UNION ALL
    -- A refresh writes a new file. With CONCURRENTLY, which needs a unique index, it only updates this row.
    SELECT c.oid, concat('class', c.oid), 'rows', writer, 'rows', space, name, NULL, concat('materialized view ', flat), NULL,
        concat_ws(' ', relfilenode, relispopulated, (SELECT writer FROM pg_index WHERE indrelid = c.oid AND indisunique LIMIT 1)), NULL, NULL, NULL
    FROM relations c WHERE relkind = 'm'
    UNION ALL
    SELECT oid, concat('class', oid), 'row security', writer, 'property', space, name, NULL, concat('row security of table ', flat),
        format('ALTER TABLE %s DISABLE ROW LEVEL SECURITY, NO FORCE ROW LEVEL SECURITY', qualified), relforcerowsecurity::text,
        format('ALTER TABLE %s ENABLE ROW LEVEL SECURITY, %sFORCE ROW LEVEL SECURITY', qualified, CASE WHEN NOT relforcerowsecurity THEN 'NO ' END), NULL, NULL
    FROM relations WHERE relrowsecurity
    UNION ALL
    SELECT c.oid, concat('policy', p.oid), '', p.xmin, 'policy', space, name, NULL, format('policy %s of table %s', polname, flat),
        format('DROP POLICY %I ON %s', polname, qualified),
        concat_ws(' ', polname, polcmd, polpermissive, polroles, polroles::regrole[], polqual, 'check', polwithcheck), NULL, NULL, NULL
    FROM pg_policy p JOIN relations c ON c.oid = polrelid
    UNION ALL
    SELECT c.oid, concat('default', d.oid), '', d.xmin, 'rule', space, name, attname::text, format('default of column %s of table %s', attname, flat),
        format('ALTER TABLE ONLY %s ALTER %I DROP DEFAULT', qualified, attname), adbin::text, NULL, NULL, NULL
    FROM pg_attrdef d JOIN relations c ON c.oid = adrelid JOIN pg_attribute ON attrelid = adrelid AND attnum = adnum AND attgenerated = ''
    UNION ALL
    -- The rows from before a column have its missing value, and those that pyql has inserted since have its default.
    SELECT c.oid, concat('column', c.oid, '.', lpad(attnum::text, 4, '0')), 'column', a.xmin, 'column', space, name, attname::text,
        format('column %s of table %s', attname, flat), NULL, '',
        CASE WHEN attinhcount = 0 THEN format('ALTER TABLE %s ADD COLUMN %I %s%s', qualified, attname, format_type(atttypid, atttypmod),
            (SELECT format(' COLLATE %s.%I', collnamespace::regnamespace, collname) FROM pg_collation WHERE oid = attcollation AND oid <> t.typcollation)) END,
        CASE WHEN NOT atthasmissing THEN CASE WHEN NOT atthasdef AND NOT attnotnull AND t.typdefaultbin IS NULL THEN 'NULL' END
            WHEN NOT atthasdef AND attnotnull AND t.typdefaultbin IS NULL OR EXISTS (SELECT FROM pg_attrdef WHERE adrelid = c.oid AND adnum = attnum
                AND regexp_replace(CASE WHEN adrelid = c.oid AND adnum = attnum THEN pg_get_expr(adbin, 0) END, '::[][[:alnum:] ._"]+$', '')
                    IN (missing, quote_literal(missing),
                        CASE atttypid WHEN 'bool'::regtype::oid THEN CASE missing WHEN 't' THEN 'true' ELSE 'false' END
                            WHEN 'numeric'::regtype::oid THEN regexp_replace(missing, '[.]0+$', '') END))
            THEN quote_literal(missing) END,
        attnotnull::text
    FROM pg_attribute a JOIN relations c ON c.oid = attrelid JOIN pg_type t ON t.oid = atttypid, LATERAL (SELECT array_to_string(attmissingval, '')) AS m (missing)
    WHERE attnum > 0 AND NOT attisdropped AND attgenerated = '' AND attidentity = '' AND relkind IN ('r', 'p')
    UNION ALL
    SELECT oid, concat('class', oid), 'file', writer, 'file', space, name, NULL, concat('file of table ', flat), NULL, relfilenode::text, NULL, NULL, NULL
    FROM relations WHERE relkind = 'r'
    UNION ALL
    SELECT c.oid, concat('column', c.oid, '.', attnum), 'not null', a.xmin, 'enforced', space, name, attname::text,
        format('NOT NULL of column %s of table %s', attname, flat), format('ALTER TABLE %s ALTER %I DROP NOT NULL', qualified, attname), '', NULL, NULL, NULL
    FROM pg_attribute a JOIN relations c ON c.oid = attrelid WHERE attnotnull AND attnum > 0 AND NOT attisdropped AND relkind IN ('r', 'p') AND NOT relispartition
    UNION ALL
    SELECT c.oid, concat('constraint', k.oid), '', k.xmin, CASE contype WHEN 'f' THEN 'silenced' ELSE 'enforced' END, space, name, NULL,
        format('constraint %s of table %s', conname, flat), format('ALTER TABLE %s DROP CONSTRAINT %I CASCADE', qualified, conname),
        concat_ws(' ', conname, condeferrable, condeferred), NULL, NULL, NULL
    FROM pg_constraint k JOIN relations c ON c.oid = conrelid WHERE contype IN ('c', 'u', 'x', 'f') AND conparentid = 0 AND coninhcount = 0
    UNION ALL
    -- REINDEX CONCURRENTLY gives an index another oid.
    SELECT c.oid, concat('index', c.oid, '.', md5(i.relname::text)), '', i.xmin, 'enforced', space, name, NULL, format('index %s of table %s', i.relname, flat),
        format('DROP INDEX %I.%I CASCADE', space, i.relname), concat_ws(' ', indkey, indexprs IS NULL, indpred IS NULL), NULL, NULL, NULL
    FROM pg_index JOIN relations c ON c.oid = indrelid JOIN pg_class i ON i.oid = indexrelid
    WHERE indisunique AND indisvalid AND NOT indisprimary AND NOT i.relispartition
        AND NOT EXISTS (SELECT FROM pg_constraint WHERE conrelid = c.oid AND conindid = i.oid AND contype IN ('u', 'x'))
    UNION ALL
    SELECT c.oid, concat('trigger', t.oid), '', t.xmin, CASE WHEN fires_here THEN 'enforced' ELSE 'silenced' END, space, name, NULL,
        format('trigger %s of table %s', tgname, flat), format('DROP TRIGGER %I ON %s', tgname, qualified),
        CASE WHEN NOT fires_here THEN concat_ws(' ', tgname, tgfoid, tgtype, tgenabled, tgdeferrable, tginitdeferred, tgattr, tgargs, tgqual, tgoldtable, tgnewtable) END,
        NULL, NULL, NULL
    FROM pg_trigger t JOIN relations c ON c.oid = tgrelid,
        LATERAL (SELECT tgenabled IN ('A', 'R') OR tgenabled = 'D' AND t.oid = ANY (current_setting('pyql.set_aside')::oid[])) AS f (fires_here)
    WHERE NOT tgisinternal AND tgparentid = 0 AND tgname !~ '^_pyql_'
    UNION ALL
    SELECT c.oid, concat('rule', r.oid), '', r.xmin, 'silenced', space, name, NULL, format('rule %s of table %s', rulename, flat), NULL, rulename::text, NULL, NULL, NULL
    FROM pg_rewrite r JOIN relations c ON c.oid = ev_class WHERE rulename <> '_RETURN' AND ev_enabled = 'O'
    UNION ALL
    SELECT c.oid, concat('sequence', c.oid), '', s.xmin, 'property', space, name, NULL, concat('sequence ', flat), NULL, options,
        format('ALTER SEQUENCE %s %s', qualified, options), NULL, NULL
    FROM pg_sequence s JOIN relations c ON c.oid = seqrelid, format('AS %s START %s INCREMENT %s MINVALUE %s MAXVALUE %s %sCYCLE',
        seqtypid::regtype, seqstart, seqincrement, seqmin, seqmax, CASE WHEN NOT seqcycle THEN 'NO ' END) AS options
    UNION ALL
    SELECT oid, concat('type', oid), what, writer, 'property', NULL, concat('TYPE ', name), NULL, concat(what, ' of domain ', name),
        format('ALTER DOMAIN %s DROP %s', name, what), body, format('ALTER DOMAIN %s SET %s %s', name, what, value), NULL, NULL
    FROM types, LATERAL (SELECT 'DEFAULT', typdefaultbin::text, pg_get_expr(typdefaultbin, 0) WHERE typdefaultbin IS NOT NULL
        UNION ALL SELECT 'NOT NULL', '', '' WHERE typnotnull) AS p (what, body, value)
    UNION ALL
    SELECT t.oid, concat('constraint', k.oid), '', k.xmin, 'rule', NULL, concat('TYPE ', name), NULL, format('constraint %s of domain %s', conname, name),
        format('ALTER DOMAIN %s DROP CONSTRAINT %I', name, conname), conname::text, NULL, NULL, NULL
    FROM pg_constraint k JOIN types t ON t.oid = contypid WHERE contype = 'c'
    UNION ALL
    -- Labels are added in the order of their oids, each next to an older one.
    SELECT t.oid, concat('label', lpad(e.oid::text, 10, '0')), '', e.xmin, 'member', NULL, concat('TYPE ', name), NULL, concat('type ', name), NULL,
        enumlabel::text, quote_literal(enumlabel::text), format('ALTER TYPE %s RENAME VALUE', name),
        format('ALTER TYPE %s ADD VALUE IF NOT EXISTS %L %s', name, enumlabel,
            (SELECT format('%s %L', CASE WHEN o.enumsortorder < e.enumsortorder THEN 'AFTER' ELSE 'BEFORE' END, o.enumlabel) FROM pg_enum o
             WHERE o.enumtypid = t.oid AND o.oid < e.oid ORDER BY abs(o.enumsortorder - e.enumsortorder) LIMIT 1))
    FROM pg_enum e JOIN types t ON t.oid = enumtypid
    UNION ALL
    SELECT t.oid, concat('column', attrelid, '.', lpad(attnum::text, 4, '0')), 'name', a.xmin, 'member', NULL, concat('TYPE ', name), NULL, concat('type ', name),
        format('ALTER TYPE %s DROP ATTRIBUTE %I', name, attname), attname::text, quote_ident(attname), format('ALTER TYPE %s RENAME ATTRIBUTE', name),
        format('ALTER TYPE %s ADD ATTRIBUTE %I %s', name, attname, format_type(atttypid, atttypmod))
    FROM pg_attribute a JOIN types t ON typrelid = attrelid WHERE attnum > 0 AND NOT attisdropped
    UNION ALL
    SELECT c.oid, concat('column', c.oid, '.', attnum), 'name', a.xmin, 'member', space, name, NULL, concat('view ', flat), NULL,
        attname::text, quote_ident(attname), format('ALTER TABLE %s RENAME COLUMN', qualified), NULL
    FROM pg_attribute a JOIN relations c ON c.oid = attrelid WHERE relkind IN ('v', 'm') AND attnum > 0
    UNION ALL
    SELECT home, place, 'owner', writer, 'owner', space, name, NULL, concat('owner of ', name), NULL, concat_ws(' ', owner, pg_get_userbyid(owner)),
        pg_get_userbyid(owner)::text, NULL, NULL
    FROM owned
    UNION ALL
    SELECT home, place, concat_ws(' ', grantee, holder, giver), writer, kind, space, name, field, concat('grant on ', name), NULL, words, holder, giver, words
    FROM lists, LATERAL (
        SELECT grantee, pg_get_userbyid(nullif(grantee, 0))::text, pg_get_userbyid(nullif(grantor, CASE kind WHEN 'grant' THEN owner END))::text,
            string_agg(concat(privilege_type, CASE WHEN is_grantable THEN '*' END), ' ' ORDER BY privilege_type)
        FROM aclexplode(CASE WHEN cardinality(list) > 0 THEN list END)
        WHERE grantee <> owner AND NOT (grantee = 0 AND kind = 'default grant' AND space IS NULL AND name IN ('f', 'T'))
        GROUP BY grantee, grantor) AS g (grantee, holder, giver, words)
    UNION ALL
    -- PUBLIC may use new routines and types unless a list of default privileges lacks it.
    SELECT home, place, 'withheld', writer, 'default revocation', space, name, NULL, concat('grant on ', name), NULL, '',
        NULL, pg_get_userbyid(owner)::text, CASE name WHEN 'f' THEN 'EXECUTE' ELSE 'USAGE' END
    FROM lists WHERE kind = 'default grant' AND space IS NULL AND name IN ('f', 'T')
        AND NOT EXISTS (SELECT FROM aclexplode(CASE WHEN cardinality(list) > 0 THEN list END) WHERE grantee = 0)
    UNION ALL
    SELECT r.oid, concat('role', r.oid), '', NULL, 'role', NULL, concat('ROLE ', rolname), NULL, concat('role ', rolname), NULL,
        concat_ws(' ', rolname, rolsuper, rolinherit, rolcanlogin, rolconnlimit, extract(epoch FROM rolvaliduntil), rolbypassrls,
            has_database_privilege(r.oid, current_database(), 'CONNECT'), has_database_privilege(r.oid, current_database(), 'CREATE'),
            (SELECT array_agg(concat(pg_get_userbyid(roleid), admin_option) ORDER BY roleid, admin_option) FROM pg_auth_members WHERE member = r.oid)),
        rolname::text, NULL, NULL
    FROM pg_roles r WHERE rolname !~ '^pg_' AND r.oid::int8 % $wanted)
