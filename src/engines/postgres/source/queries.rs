//! The queries for a source's definitions. They run with an empty `search_path`, so that the server
//! prints each name with its schema. Both operands of `||` must be strings, since a user's implicit
//! cast to `text` makes the operator ambiguous for any other type.

/// Precedes each query. `spaces` has the user's schemas, and `relations` what they have in
/// `pg_class` apart from the members of extensions, among which [mirrored](crate::mirror::hide_mirrored)
/// objects count. `root` is the flat name of a table, or of the one whose partition it is.
pub(super) const COMMON: &str = "
    WITH spaces AS (
        SELECT oid, nspname FROM pg_namespace WHERE nspname !~ '^(pg_|(information_schema|pyql|pyql_kept|pyql_large_objects)$)'),
    mirrored (classid, objid) AS (SELECT split_part(own, ':', 1)::oid, split_part(own, ':', 2)::oid
        FROM unnest(string_to_array(current_setting('pyql.mirrored', true), ',')) AS own),
    members AS (SELECT classid, objid FROM pg_depend WHERE deptype = 'e' UNION ALL TABLE mirrored),
    named AS (
        SELECT c.*, nspname, format('%I.%I', nspname, relname) AS qualified,
            CASE nspname WHEN 'public' THEN '' ELSE nspname || '.' END || relname AS flat
        FROM pg_class c JOIN spaces n ON n.oid = relnamespace
        WHERE ('pg_class'::regclass::oid, c.oid) NOT IN (SELECT * FROM members)),
    relations AS (
        SELECT c.*, CASE WHEN c.relkind IN ('r', 'p') THEN coalesce(r.flat, c.flat) END AS root
        FROM named c LEFT JOIN named r ON c.relispartition AND r.oid = pg_partition_root(c.oid))";

/// A hash of all that the definitions depend on. A row of a catalog has a new `xmin` when it changes.
pub(super) const FINGERPRINT: &str = "
    SELECT coalesce(sum(hashtextextended(part, 0)::numeric), 0)::text FROM (
        SELECT concat_ws(' ', oid, qualified, relfilenode, relkind, relpersistence, relrowsecurity,
            relforcerowsecurity, reloptions, relispopulated, relispartition, relowner, relacl) FROM named
        UNION ALL SELECT concat_ws(' ', oid, xmin) FROM pg_class WHERE relkind = 'm'
        UNION ALL SELECT concat_ws(' ', oid, nspowner, nspacl) FROM pg_namespace WHERE oid IN (SELECT oid FROM spaces)
        UNION ALL SELECT concat_ws(' ', datdba, datacl, setdatabase, setrole, setconfig)
            FROM pg_database d LEFT JOIN pg_db_role_setting ON setdatabase IN (0, d.oid) WHERE datname = current_database()
        UNION ALL SELECT concat_ws(' ', oid, xmin) FROM pg_default_acl
        UNION ALL SELECT concat(oid, nspname) FROM spaces
        UNION ALL SELECT concat_ws(' ', attrelid, attnum, x.xmin) FROM pg_attribute x JOIN named ON oid = attrelid AND attnum > 0
        UNION ALL SELECT concat_ws(' ', x.oid, x.xmin) FROM pg_attrdef x JOIN named c ON c.oid = adrelid
        UNION ALL SELECT concat_ws(' ', indexrelid, indisvalid::text) FROM pg_index JOIN named ON oid = indrelid
        UNION ALL SELECT concat_ws(' ', x.oid, x.xmin) FROM pg_constraint x JOIN spaces n ON n.oid = connamespace
        UNION ALL SELECT concat_ws(' ', x.oid, x.xmin) FROM pg_trigger x JOIN named c ON c.oid = tgrelid AND tgname <> '_pyql_guard'
        UNION ALL SELECT concat_ws(' ', x.oid, x.xmin) FROM pg_rewrite x JOIN named c ON c.oid = ev_class
        UNION ALL SELECT concat_ws(' ', x.oid, x.xmin) FROM pg_proc x JOIN spaces n ON n.oid = pronamespace
        UNION ALL SELECT concat_ws(' ', x.oid, x.xmin) FROM pg_type x JOIN spaces n ON n.oid = typnamespace
        UNION ALL SELECT concat_ws(' ', seqrelid, x.xmin) FROM pg_sequence x JOIN named ON oid = seqrelid
        UNION ALL SELECT concat_ws(' ', x.oid, x.xmin) FROM pg_collation x JOIN spaces n ON n.oid = collnamespace
        UNION ALL SELECT concat_ws(' ', x.oid, x.xmin) FROM pg_ts_dict x JOIN spaces n ON n.oid = dictnamespace
        UNION ALL SELECT concat_ws(' ', x.oid, x.xmin) FROM pg_ts_config x JOIN spaces n ON n.oid = cfgnamespace
        UNION ALL SELECT concat_ws(' ', mapcfg, maptokentype, mapseqno, mapdict) FROM pg_ts_config_map WHERE mapcfg >= 16384
        UNION ALL SELECT concat_ws(' ', oid, xmin) FROM pg_statistic_ext
        UNION ALL SELECT concat_ws(' ', oid, xmin) FROM pg_operator WHERE oid >= 16384
        UNION ALL SELECT concat_ws(' ', oid, xmin) FROM pg_cast WHERE oid >= 16384
        UNION ALL SELECT concat_ws(' ', oid, xmin) FROM pg_enum
        UNION ALL SELECT concat_ws(' ', oid, xmin) FROM pg_policy
        UNION ALL SELECT concat_ws(' ', inhrelid, x.xmin) FROM pg_inherits x JOIN named ON oid = inhrelid
        UNION ALL SELECT concat(objoid, description) FROM pg_description WHERE objoid >= 16384
            OR objoid = to_regnamespace('public') AND description <> 'standard public schema'
        UNION ALL SELECT 'large objects' WHERE EXISTS (SELECT FROM pg_largeobject_metadata) OR to_regnamespace('pyql_large_objects') IS NOT NULL
    ) AS parts (part)";

/// The tables, each after the one whose partition it is.
pub(super) const TABLES: &str = "
    SELECT c.oid, root, flat, nspname, relname, qualified, relpersistence,
        relfilenode || ARRAY(SELECT attnum::oid FROM pg_attribute WHERE attrelid = c.oid AND attnum > 0 AND NOT attisdropped ORDER BY 1),
        coalesce('PARTITION BY ' || pg_get_partkeydef(c.oid),
            (SELECT 'INHERITS (' || string_agg(inhparent::regclass::text, ', ' ORDER BY inhseqno) || ')'
             FROM pg_inherits WHERE inhrelid = c.oid AND NOT relispartition)
            || (SELECT format(' COLUMNS (%s)', string_agg(quote_ident(attname), ', ' ORDER BY attnum))
                FROM pg_attribute WHERE attrelid = c.oid AND attislocal AND attinhcount > 0 AND NOT attisdropped)),
        (SELECT inhparent::regclass::text FROM pg_inherits WHERE inhrelid = c.oid AND relispartition),
        pg_get_expr(relpartbound, c.oid),
        (SELECT format('CONSTRAINT %I %s', conname, pg_get_constraintdef(k.oid)) FROM pg_constraint k
         WHERE conrelid = c.oid AND contype = 'p' AND conparentid = 0),
        greatest(reltuples::int8, pg_stat_get_live_tuples(c.oid)),
        (relpages + coalesce((SELECT sum(relpages) FROM pg_class p WHERE p.oid = c.reltoastrelid
            OR p.oid IN (SELECT indexrelid FROM pg_index WHERE indrelid = c.oid)), 0))::int8 * 8192
    FROM relations c WHERE relkind IN ('r', 'p')
    ORDER BY (SELECT count(*) FROM pg_partition_ancestors(c.oid)), flat";

/// The columns of all tables. The last value is `p` for a column of a partition key, and `k` for a text
/// in another key that replicas compare by bytes.
pub(super) const COLUMNS: &str = "
    SELECT attrelid, attname, format_type(atttypid, atttypmod), attnotnull,
        CASE WHEN attgenerated <> '' THEN pg_get_expr(adbin, adrelid) END, attgenerated,
        (SELECT format('GENERATED %s AS IDENTITY (SEQUENCE NAME %s START %s INCREMENT %s MINVALUE %s MAXVALUE %s %sCYCLE)',
            CASE attidentity WHEN 'a' THEN 'ALWAYS' ELSE 'BY DEFAULT' END, seqrelid::regclass,
            seqstart, seqincrement, seqmin, seqmax, CASE WHEN NOT seqcycle THEN 'NO ' END)
         FROM pg_depend JOIN pg_sequence ON seqrelid = objid AND classid = 'pg_class'::regclass
         WHERE refclassid = classid AND refobjid = attrelid AND refobjsubid = attnum AND deptype = 'i'),
        CASE WHEN attcollation <> t.typcollation THEN format('%s.%I', collnamespace::regnamespace, collname) END, collisdeterministic,
        greatest(
            (SELECT max('p'::text)
             FROM pg_partition_tree(c.oid) JOIN pg_partitioned_table ON partrelid = relid
             JOIN pg_attribute x ON x.attrelid = relid AND x.attname = a.attname
             JOIN pg_depend ON (classid, objid, objsubid, refobjid, deptype) = ('pg_class'::regclass, relid, x.attnum, relid, 'i')
             WHERE c.relkind = 'p'),
            (SELECT max('k'::text) FROM pg_constraint WHERE NOT collisdeterministic AND (
                conrelid = c.oid AND contype IN ('p', 'f', 'x') AND attnum = ANY (conkey) OR confrelid = c.oid AND attnum = ANY (confkey))))
    FROM relations c JOIN pg_attribute a ON attrelid = c.oid AND attnum > 0 AND NOT attisdropped
    JOIN pg_type t ON t.oid = atttypid LEFT JOIN pg_attrdef ON adrelid = attrelid AND adnum = attnum
    LEFT JOIN pg_collation l ON l.oid = attcollation
    WHERE relkind IN ('r', 'p') ORDER BY attrelid, attnum";

// Each row of the queries below has the table to which an object belongs, its name in reports, the
// statements that create and drop it, and letters: `r` for a rule, `p` for a
// property, and `v` if it can be NOT VALID.

/// What the columns of tables may need.
pub(super) const BEFORE_TABLES: &str = "
    SELECT NULL, 'schema ' || nspname, format('CREATE SCHEMA %I', nspname), format('DROP SCHEMA %I CASCADE', nspname), ''
    FROM spaces WHERE nspname <> 'public'
    UNION ALL
    SELECT NULL, 'extension ' || extname, format('CREATE EXTENSION %I SCHEMA %s', extname, extnamespace::regnamespace),
        format('DROP EXTENSION %I CASCADE', extname), ''
    FROM pg_extension WHERE extname <> 'plpgsql'
    UNION ALL
    SELECT NULL, 'collation ' || name, format('CREATE COLLATION %s %s', name, CASE collprovider
            WHEN 'i' THEN format('(provider = icu, locale = %L, deterministic = %s%s)', coalesce(j ->> 'colllocale', j ->> 'colliculocale', collcollate::text),
                collisdeterministic::text, ', rules = ' || quote_literal(j ->> 'collicurules'))
            WHEN 'c' THEN format('(lc_collate = %L, lc_ctype = %L)', collcollate, collctype) ELSE 'FROM pg_catalog.ucs_basic' END),
        format('DROP COLLATION %s CASCADE', name), ''
    FROM pg_collation l JOIN spaces n ON n.oid = collnamespace, to_jsonb(l) AS j, format('%I.%I', nspname, collname) AS name
    WHERE ('pg_collation'::regclass::oid, l.oid) NOT IN (SELECT * FROM members)
    UNION ALL
    SELECT NULL, 'text search dictionary ' || d.oid::regdictionary::text,
        format('CREATE TEXT SEARCH DICTIONARY %s (%s)', d.oid::regdictionary,
            concat_ws(', ', format('template = %s.%I', tmplnamespace::regnamespace, tmplname), dictinitoption)),
        format('DROP TEXT SEARCH DICTIONARY %s CASCADE', d.oid::regdictionary), ''
    FROM pg_ts_dict d JOIN spaces n ON n.oid = dictnamespace JOIN pg_ts_template t ON t.oid = dicttemplate
    WHERE ('pg_ts_dict'::regclass::oid, d.oid) NOT IN (SELECT * FROM members)
    UNION ALL
    SELECT NULL, 'text search configuration ' || c.oid::regconfig::text || m.part, m.creation, m.removal, m.letters
    FROM pg_ts_config c JOIN spaces n ON n.oid = cfgnamespace JOIN pg_ts_parser p ON p.oid = cfgparser, LATERAL (
        SELECT '', format('CREATE TEXT SEARCH CONFIGURATION %s (parser = %s.%I)', c.oid::regconfig, prsnamespace::regnamespace, prsname),
            format('DROP TEXT SEARCH CONFIGURATION %s CASCADE', c.oid::regconfig), ''
        UNION ALL
        SELECT ' for ' || alias, format('ALTER TEXT SEARCH CONFIGURATION %s ADD MAPPING FOR %I WITH %s', c.oid::regconfig, alias,
                string_agg(mapdict::regdictionary::text, ', ' ORDER BY mapseqno)),
            format('ALTER TEXT SEARCH CONFIGURATION %s DROP MAPPING FOR %I', c.oid::regconfig, alias), 'r'
        FROM pg_ts_config_map JOIN ts_token_type(cfgparser) ON tokid = maptokentype WHERE mapcfg = c.oid GROUP BY alias
    ) AS m (part, creation, removal, letters)
    WHERE ('pg_ts_config'::regclass::oid, c.oid) NOT IN (SELECT * FROM members)
    UNION ALL
    SELECT NULL, 'type ' || t.oid::regtype::text, CASE t.typtype
        WHEN 'e' THEN format('CREATE TYPE %s AS ENUM (%s)', t.oid::regtype,
            (SELECT string_agg(quote_literal(enumlabel), ', ' ORDER BY enumsortorder) FROM pg_enum WHERE enumtypid = t.oid))
        WHEN 'r' THEN (SELECT format('CREATE TYPE %s AS RANGE (%s)', t.oid::regtype, concat_ws(', ', 'subtype = ' || rngsubtype::regtype::text,
                'multirange_type_name = ' || (to_jsonb(r) ->> 'rngmultitypid')::oid::regtype::text, 'canonical = ' || nullif(rngcanonical::oid, 0)::regproc::text,
                (SELECT format('collation = %s.%I', collnamespace::regnamespace, collname) FROM pg_collation WHERE oid = rngcollation AND oid <> 100)))
            FROM pg_range r WHERE rngtypid = t.oid)
        WHEN 'c' THEN format('CREATE TYPE %s AS (%s)', t.oid::regtype,
            (SELECT string_agg(format('%I %s', attname, format_type(atttypid, atttypmod)), ', ' ORDER BY attnum)
             FROM pg_attribute WHERE attrelid = t.typrelid AND NOT attisdropped))
        ELSE concat_ws(' ', 'CREATE DOMAIN', t.oid::regtype, 'AS', format_type(t.typbasetype, t.typtypmod),
            (SELECT format('COLLATE %s.%I', collnamespace::regnamespace, collname) FROM pg_collation l, pg_type b
             WHERE l.oid = t.typcollation AND b.oid = t.typbasetype AND b.typcollation <> l.oid),
            CASE WHEN t.typnotnull THEN 'NOT NULL' END, 'DEFAULT ' || pg_get_expr(t.typdefaultbin, 0)) END,
        format('DROP TYPE %s CASCADE', t.oid::regtype), ''
    FROM pg_type t JOIN spaces n ON n.oid = typnamespace LEFT JOIN pg_class c ON c.oid = t.typrelid
    WHERE (t.typtype IN ('e', 'd', 'r') OR c.relkind = 'c') AND ('pg_type'::regclass::oid, t.oid) NOT IN (SELECT * FROM members)
    UNION ALL
    SELECT NULL, format('constraint %s of domain %s', conname, contypid::regtype),
        format('ALTER DOMAIN %s ADD CONSTRAINT %I %s', contypid::regtype, conname, pg_get_constraintdef(k.oid)),
        format('ALTER DOMAIN %s DROP CONSTRAINT %I', contypid::regtype, conname), 'r'
    FROM pg_constraint k JOIN spaces n ON n.oid = connamespace
    WHERE contypid <> 0 AND contype = 'c' AND ('pg_type'::regclass::oid, contypid) NOT IN (SELECT * FROM members)
    UNION ALL
    SELECT t.root, 'sequence ' || c.flat, format('CREATE SEQUENCE %s AS %s START %s INCREMENT %s MINVALUE %s MAXVALUE %s %sCYCLE',
            c.qualified, seqtypid::regtype, seqstart, seqincrement, seqmin, seqmax, CASE WHEN NOT seqcycle THEN 'NO ' END),
        format('DROP SEQUENCE %s CASCADE', c.qualified), ''
    FROM pg_sequence JOIN relations c ON c.oid = seqrelid
    LEFT JOIN pg_depend ON objid = c.oid AND classid = 'pg_class'::regclass AND refclassid = classid AND deptype IN ('a', 'i')
    LEFT JOIN relations t ON t.oid = refobjid WHERE deptype IS DISTINCT FROM 'i'
    UNION ALL
    SELECT NULL, CASE prokind WHEN 'p' THEN 'procedure ' WHEN 'a' THEN 'aggregate ' ELSE 'function ' END || p.oid::regprocedure::text,
        CASE prokind WHEN 'a' THEN format('CREATE AGGREGATE %I.%I (%s) (%s)', nspname, proname,
            coalesce(nullif(pg_get_function_arguments(p.oid), ''), '*'),
            concat_ws(', ', 'SFUNC = ' || aggtransfn::text, 'STYPE = ' || aggtranstype::regtype::text, 'FINALFUNC = ' || nullif(aggfinalfn::oid, 0)::regproc::text,
                CASE WHEN aggfinalextra THEN 'FINALFUNC_EXTRA' END, 'INITCOND = ' || quote_literal(agginitval),
                'COMBINEFUNC = ' || nullif(aggcombinefn::oid, 0)::regproc::text,
                'PARALLEL = ' || CASE proparallel WHEN 's' THEN 'SAFE' WHEN 'r' THEN 'RESTRICTED' END))
            ELSE pg_get_functiondef(p.oid) END,
        format('DROP %s %s CASCADE', CASE prokind WHEN 'p' THEN 'PROCEDURE' WHEN 'a' THEN 'AGGREGATE' ELSE 'FUNCTION' END,
            CASE WHEN prokind = 'a' AND pronargs = 0 THEN format('%I.%I(*)', nspname, proname) ELSE p.oid::regprocedure::text END), ''
    FROM pg_proc p JOIN spaces n ON n.oid = pronamespace LEFT JOIN pg_aggregate ON aggfnoid = p.oid
    WHERE ('pg_proc'::regclass::oid, p.oid) NOT IN (SELECT * FROM members)
        AND NOT EXISTS (SELECT FROM pg_depend WHERE (classid, objid, deptype) = ('pg_proc'::regclass, p.oid, 'i'))
    ORDER BY 2";

/// The operators and casts. The casts of a range type come with that type.
pub(super) const OPERATORS_AND_CASTS: &str = ",
    operators AS (SELECT o.*, format('%s.%s', oprnamespace::regnamespace, oprname) AS symbol FROM pg_operator o)
    SELECT NULL, 'operator ' || o.oid::regoperator::text, format('CREATE OPERATOR %s (%s)', symbol, concat_ws(', ', 'FUNCTION = ' || oprcode::text,
            'LEFTARG = ' || nullif(oprleft, 0)::regtype::text, 'RIGHTARG = ' || nullif(oprright, 0)::regtype::text,
            (SELECT format('COMMUTATOR = OPERATOR(%s)', symbol) FROM operators WHERE oid = o.oprcom),
            (SELECT format('NEGATOR = OPERATOR(%s)', symbol) FROM operators WHERE oid = o.oprnegate),
            'RESTRICT = ' || nullif(oprrest::oid, 0)::regproc::text, 'JOIN = ' || nullif(oprjoin::oid, 0)::regproc::text,
            CASE WHEN oprcanhash THEN 'HASHES' END, CASE WHEN oprcanmerge THEN 'MERGES' END)),
        format('DROP OPERATOR %s CASCADE', o.oid::regoperator), ''
    FROM operators o JOIN spaces n ON n.oid = oprnamespace
    WHERE oprcode::oid <> 0 AND ('pg_operator'::regclass::oid, o.oid) NOT IN (SELECT * FROM members)
    UNION ALL
    SELECT NULL, format('cast from %s to %s', castsource::regtype, casttarget::regtype), concat_ws(' ', 'CREATE CAST', types,
            CASE castmethod WHEN 'f' THEN 'WITH FUNCTION ' || castfunc::regprocedure::text WHEN 'i' THEN 'WITH INOUT' ELSE 'WITHOUT FUNCTION' END,
            CASE castcontext WHEN 'i' THEN 'AS IMPLICIT' WHEN 'a' THEN 'AS ASSIGNMENT' END),
        format('DROP CAST %s CASCADE', types), ''
    FROM pg_cast c, format('(%s AS %s)', castsource::regtype, casttarget::regtype) AS types
    WHERE c.oid >= 16384 AND ('pg_cast'::regclass::oid, c.oid) NOT IN (SELECT * FROM members)
        AND NOT EXISTS (SELECT FROM pg_depend WHERE (classid, objid, deptype) = ('pg_cast'::regclass, c.oid, 'i'))
    ORDER BY 2";

/// What costs nothing while the tables are empty. The server has checked the rows.
pub(super) const BEFORE_ROWS: &str = "
    SELECT root, format('default of column %s of table %s', attname, flat),
        format('ALTER TABLE ONLY %s ALTER %I SET DEFAULT %s', qualified, attname, pg_get_expr(adbin, adrelid)),
        format('ALTER TABLE ONLY %s ALTER %I DROP DEFAULT', qualified, attname), 'rp'
    FROM pg_attrdef JOIN relations c ON c.oid = adrelid AND relkind IN ('r', 'p', 'v')
    JOIN pg_attribute ON attrelid = adrelid AND attnum = adnum AND attgenerated = ''
    UNION ALL
    SELECT t.root, 'owner of sequence ' || c.flat, format('ALTER SEQUENCE %s OWNED BY %s.%I', c.qualified, t.qualified, attname),
        format('ALTER SEQUENCE %s OWNED BY NONE', c.qualified), 'p'
    FROM relations c JOIN pg_depend ON objid = c.oid AND classid = 'pg_class'::regclass AND refclassid = classid AND deptype = 'a'
    JOIN relations t ON t.oid = refobjid JOIN pg_attribute ON attrelid = refobjid AND attnum = refobjsubid WHERE c.relkind = 'S'
    UNION ALL
    SELECT root, format('constraint %s of table %s', conname, flat),
        format('ALTER TABLE %s ADD CONSTRAINT %I %s', qualified, conname, pg_get_constraintdef(k.oid)),
        format('ALTER TABLE %s DROP CONSTRAINT %I CASCADE', qualified, conname), 'r'
    FROM pg_constraint k JOIN relations c ON c.oid = conrelid WHERE contype = 'c' AND (coninhcount = 0 OR conislocal AND NOT relispartition)
    UNION ALL
    SELECT root, format('validation of constraint %s of table %s', conname, flat),
        format('ALTER TABLE %s VALIDATE CONSTRAINT %I', qualified, conname), format('ALTER TABLE %s VALIDATE CONSTRAINT %I', qualified, conname), 'p'
    FROM pg_constraint k JOIN relations c ON c.oid = conrelid AND NOT relispartition
    WHERE contype = 'c' AND convalidated AND NOT conislocal AND EXISTS (SELECT FROM pg_inherits JOIN pg_constraint p ON p.conrelid = inhparent
        WHERE inhrelid = c.oid AND p.conname = k.conname AND NOT p.convalidated)
    UNION ALL
    SELECT root, format('NOT NULL of column %s of table %s', a.attname, flat), format('ALTER TABLE %s ALTER %I SET NOT NULL', qualified, a.attname),
        format('ALTER TABLE %s ALTER %I DROP NOT NULL', qualified, a.attname), 'rp'
    FROM relations c JOIN pg_inherits ON inhrelid = c.oid AND relispartition JOIN pg_attribute a ON a.attrelid = c.oid AND a.attnotnull
    JOIN pg_attribute p ON p.attrelid = inhparent AND p.attname = a.attname AND NOT p.attnotnull
    UNION ALL
    SELECT root, 'UNLOGGED of table ' || flat, format('ALTER TABLE %s SET UNLOGGED', qualified), format('ALTER TABLE %s SET LOGGED', qualified), 'p'
    FROM relations WHERE relkind = 'r' AND relpersistence = 'u'
    ORDER BY 2";

/// All other objects. A partition's copy of a trigger has a state of its own, and is internal before PostgreSQL 15.
pub(super) const AFTER_ROWS: &str = "
    SELECT root, format('constraint %s of table %s', conname, flat),
        format('ALTER TABLE %s ADD CONSTRAINT %I %s', qualified, conname, pg_get_constraintdef(k.oid)),
        format('ALTER TABLE %s DROP CONSTRAINT %I CASCADE', qualified, conname),
        CASE WHEN contype = 'f' AND convalidated THEN 'rv' ELSE 'r' END
    FROM pg_constraint k JOIN relations c ON c.oid = conrelid WHERE contype IN ('u', 'x', 'f') AND conparentid = 0
        AND ('pg_class'::regclass::oid, confrelid) NOT IN (TABLE mirrored)
    UNION ALL
    SELECT c.root, format('index %s of table %s', i.relname, c.flat),
        regexp_replace(pg_get_indexdef(i.oid), '^(.*?) ON ONLY ', '\\1 ON '), format('DROP INDEX %s CASCADE', i.qualified),
        CASE WHEN indisunique THEN 'r' ELSE '' END
    FROM pg_index JOIN relations c ON c.oid = indrelid JOIN named i ON i.oid = indexrelid
    WHERE indisvalid AND NOT i.relispartition
        AND NOT EXISTS (SELECT FROM pg_constraint WHERE conindid = i.oid AND contype IN ('p', 'u', 'x'))
    UNION ALL
    SELECT root, format('statistics object %s of table %s', stxname, flat), pg_get_statisticsobjdef(s.oid),
        format('DROP STATISTICS %s.%I', stxnamespace::regnamespace, stxname), ''
    FROM pg_statistic_ext s JOIN relations c ON c.oid = stxrelid
    UNION ALL
    SELECT root, format('target of statistics object %s of table %s', stxname, flat), setting || stxstattarget::text, setting || '-1', 'p'
    FROM pg_statistic_ext JOIN relations c ON c.oid = stxrelid,
        format('ALTER STATISTICS %s.%I SET STATISTICS ', stxnamespace::regnamespace, stxname) AS setting WHERE stxstattarget >= 0
    UNION ALL
    SELECT NULL, 'view ' || flat, format('CREATE VIEW %s %s AS %s', qualified,
        'WITH (' || array_to_string(reloptions, ', ') || ')', pg_get_viewdef(oid)), format('DROP VIEW %s CASCADE', qualified), ''
    FROM relations WHERE relkind = 'v'
    UNION ALL
    SELECT NULL, 'materialized view ' || flat,
        format('CREATE MATERIALIZED VIEW %s AS %s WITH NO DATA', qualified, rtrim(pg_get_viewdef(oid), ';')),
        format('DROP MATERIALIZED VIEW %s CASCADE', qualified), ''
    FROM relations WHERE relkind = 'm'
    UNION ALL
    SELECT root, format('trigger %s of table %s', tgname, flat), pg_get_triggerdef(t.oid),
        format('DROP TRIGGER %I ON %s', tgname, qualified), CASE tgenabled WHEN 'D' THEN '' ELSE 'r' END
    FROM pg_trigger t JOIN relations c ON c.oid = tgrelid WHERE NOT tgisinternal AND tgparentid = 0 AND tgname <> '_pyql_guard'
    UNION ALL
    SELECT root, format('trigger state %s of table %s', tgname, flat), format('ALTER TABLE %s %s TRIGGER %I', target,
            CASE tgenabled WHEN 'O' THEN 'ENABLE' WHEN 'D' THEN 'DISABLE' WHEN 'A' THEN 'ENABLE ALWAYS' ELSE 'ENABLE REPLICA' END, tgname),
        format('ALTER TABLE %s ENABLE TRIGGER %I', target, tgname), 'rp'
    FROM pg_trigger t JOIN relations c ON c.oid = tgrelid, concat(CASE relkind WHEN 'p' THEN 'ONLY ' END, qualified) AS target
    WHERE (NOT tgisinternal OR tgparentid <> 0 AND current_setting('server_version_num')::int < 150000) AND tgname <> '_pyql_guard'
        AND (tgenabled <> 'O' OR EXISTS (SELECT FROM pg_trigger p WHERE p.oid = t.tgparentid AND p.tgenabled <> 'O'))
    UNION ALL
    SELECT root, format('rule %s of table %s', rulename, flat), pg_get_ruledef(r.oid), format('DROP RULE %I ON %s', rulename, qualified), 'r'
    FROM pg_rewrite r JOIN relations c ON c.oid = ev_class WHERE rulename <> '_RETURN' AND ev_enabled <> 'D'
    UNION ALL
    SELECT root, 'row security of table ' || flat,
        format('ALTER TABLE %s ENABLE ROW LEVEL SECURITY, %sFORCE ROW LEVEL SECURITY', qualified, CASE WHEN NOT relforcerowsecurity THEN 'NO ' END),
        format('ALTER TABLE %s DISABLE ROW LEVEL SECURITY, NO FORCE ROW LEVEL SECURITY', qualified), 'rp'
    FROM relations WHERE relrowsecurity
    UNION ALL
    SELECT root, format('policy %s of table %s', policyname, flat), concat_ws(' ',
            format('CREATE POLICY %I ON %s AS %s FOR %s TO', policyname, qualified, permissive, cmd),
            (SELECT string_agg(CASE r WHEN 'public' THEN 'PUBLIC' ELSE quote_ident(r) END, ', ') FROM unnest(roles) AS r),
            'USING (' || qual || ')', 'WITH CHECK (' || with_check || ')'),
        format('DROP POLICY %I ON %s', policyname, qualified), 'r'
    FROM pg_policies JOIN relations ON (nspname, relname) = (schemaname, tablename)
    UNION ALL
    SELECT coalesce((SELECT root FROM relations WHERE classoid = 'pg_class'::regclass AND oid = objoid),
            (SELECT min(root) FROM pg_depend JOIN relations c ON c.oid = refobjid
             WHERE (classid, objid, refclassid, deptype) = (classoid, objoid, 'pg_class'::regclass, 'a'))),
        'comment on ' || target, format('COMMENT ON %s IS %L', target, description), format('COMMENT ON %s IS NULL', target), 'p'
    FROM pg_description, pg_identify_object(classoid, objoid, objsubid) AS o,
        LATERAL (SELECT regexp_replace(regexp_replace(o.type, '^.* (column|constraint)$', '\\1'), ' object$', '') || ' '
            || CASE o.type WHEN 'domain constraint' THEN (SELECT format('%I on domain %s', conname, contypid::regtype) FROM pg_constraint WHERE oid = objoid)
                ELSE o.identity END) AS t (target)
    WHERE objoid >= 16384 AND (classoid, objoid) NOT IN (SELECT * FROM members) AND o.identity !~ '(^|[.])_pyql_'
        AND (o.schema IN (SELECT quote_ident(nspname) FROM spaces) OR o.type IN ('trigger', 'policy', 'cast')
            OR o.type = 'schema' AND objoid IN (SELECT oid FROM spaces) AND o.identity <> 'public')
    UNION ALL
    SELECT NULL, 'comment on schema public', format('COMMENT ON SCHEMA public IS %L', remark), format('COMMENT ON SCHEMA public IS %L', usual), 'p'
    FROM spaces, obj_description(oid, 'pg_namespace') AS remark, concat('standard public schema') AS usual
    WHERE nspname = 'public' AND remark IS DISTINCT FROM usual
    ORDER BY 2";

/// The names of the indexes that partitions have for an index of a table above them.
pub(super) const ATTACHED_INDEXES: &str = "
    SELECT c.root, format('name of index %s of table %s', i.relname, c.flat), renaming, renaming, 'p'
    FROM pg_index JOIN relations c ON c.oid = indrelid JOIN named i ON i.oid = indexrelid AND i.relispartition,
        format('ALTER INDEX %s RENAME PARTITION %s TO %I', pg_partition_root(i.oid), c.qualified, i.relname) AS renaming
    ORDER BY 2";

/// The tables that have dropped columns, each with its [numbering](pyql_introspection::definitions::Definition::numbering).
pub(super) const NUMBERINGS: &str = "
    SELECT 'table ' || flat, format(' DROPPED (%s)', string_agg(attnum::text, ', '))
    FROM named JOIN pg_attribute ON attrelid = oid AND attisdropped WHERE relkind IN ('r', 'p') GROUP BY flat";

/// The storage options. pyql must know them, or a migration that resets one would change nothing.
/// PostgreSQL 15.20 gives each column the option `pg_attver` by itself.
/// It follows a definition of `captured`, the tables whose replica identity pyql has changed.
pub(super) const STORAGE_OPTIONS: &str = ",
    storages (letter, word) AS (VALUES ('p', 'PLAIN'), ('e', 'EXTERNAL'), ('m', 'MAIN'), ('x', 'EXTENDED')),
    options (id, what, setting, resetting, place) AS (
        SELECT c.oid, 'storage parameter ' || prefix || option_name, format('SET (%s%I = %L)', prefix, option_name, option_value),
            format('RESET (%s%I)', prefix, option_name), ordinality
        FROM relations c, LATERAL (SELECT '', c.reloptions UNION ALL SELECT 'toast.', reloptions FROM pg_class WHERE oid = c.reltoastrelid) AS l (prefix, list),
            pg_options_to_table(list) WITH ORDINALITY
        UNION ALL
        SELECT indrelid, 'CLUSTER ON', format('CLUSTER ON %I', relname), 'SET WITHOUT CLUSTER', 0
        FROM pg_index JOIN named i ON i.oid = indexrelid WHERE indisclustered AND NOT relispartition
        UNION ALL
        SELECT c.oid, 'replica identity', 'REPLICA IDENTITY ' || CASE relreplident WHEN 'f' THEN 'FULL' WHEN 'n' THEN 'NOTHING'
            ELSE (SELECT format('USING INDEX %I', relname) FROM pg_index JOIN pg_class i ON i.oid = indexrelid WHERE indrelid = c.oid AND indisreplident) END,
            'REPLICA IDENTITY DEFAULT', 0
        FROM relations c WHERE relreplident <> 'd' AND relkind IN ('r', 'p') AND (NOT relispartition OR relreplident <> 'i')
            AND c.oid NOT IN (TABLE captured)
        UNION ALL
        SELECT attrelid, format('%s of column %s', what, attname), format('ALTER %I %s', attname, setting), format('ALTER %I %s', attname, resetting), place
        FROM pg_attribute a JOIN pg_type t ON t.oid = atttypid, LATERAL (
            SELECT 'statistics target', 'SET STATISTICS ' || attstattarget::text, 'SET STATISTICS -1', 0 WHERE attstattarget >= 0
            UNION ALL SELECT 'storage', 'SET STORAGE ' || own.word, 'SET STORAGE ' || usual.word, 0
            FROM storages own, storages usual WHERE own.letter = attstorage::text AND usual.letter = typstorage::text AND attstorage <> typstorage
            UNION ALL SELECT 'compression', 'SET COMPRESSION ' || CASE to_jsonb(a) ->> 'attcompression' WHEN 'l' THEN 'lz4' WHEN 'p' THEN 'pglz' END, 'SET COMPRESSION default', 0
            UNION ALL SELECT 'option ' || option_name, format('SET (%I = %L)', option_name, option_value), format('RESET (%I)', option_name), ordinality
            FROM pg_options_to_table(attoptions) WITH ORDINALITY WHERE option_name <> 'pg_attver') AS o (what, setting, resetting, place)
        WHERE attrelid IN (SELECT oid FROM relations WHERE relkind IN ('r', 'p', 'm')) AND attnum > 0 AND NOT attisdropped AND setting IS NOT NULL)
    SELECT root, object, setting, resetting, 'p' FROM (
    SELECT root, format('%s of %s %s', what, lower(word), flat),
        format('ALTER %s %s%s %s', word, CASE word WHEN 'TABLE' THEN 'ONLY ' END, qualified, setting),
        format('ALTER %s %s%s %s', word, CASE word WHEN 'TABLE' THEN 'ONLY ' END, qualified, resetting), place
    FROM options JOIN relations c ON c.oid = id, LATERAL (SELECT CASE relkind WHEN 'm' THEN 'MATERIALIZED VIEW' ELSE 'TABLE' END) AS k (word)
    WHERE relkind IN ('r', 'p', 'm') AND setting IS NOT NULL
    UNION ALL
    SELECT t.root, 'cache of sequence ' || c.flat, format('ALTER SEQUENCE %s CACHE %s', c.qualified, seqcache), format('ALTER SEQUENCE %s CACHE 1', c.qualified), 0
    FROM pg_sequence JOIN relations c ON c.oid = seqrelid
    LEFT JOIN pg_depend ON objid = c.oid AND classid = 'pg_class'::regclass AND refclassid = classid AND deptype IN ('a', 'i')
    LEFT JOIN relations t ON t.oid = refobjid WHERE seqcache > 1
    UNION ALL
    SELECT t.root, 'persistence of sequence ' || c.flat, format('ALTER SEQUENCE %s SET %sLOGGED', c.qualified, CASE c.relpersistence WHEN 'u' THEN 'UN' END),
        format('ALTER SEQUENCE %s SET %sLOGGED', c.qualified, CASE t.relpersistence WHEN 'u' THEN 'UN' END), 0
    FROM relations c LEFT JOIN pg_depend ON objid = c.oid AND classid = 'pg_class'::regclass AND refclassid = classid AND deptype IN ('a', 'i')
    LEFT JOIN relations t ON t.oid = refobjid WHERE c.relkind = 'S' AND 'u' IN (c.relpersistence, t.relpersistence)
    UNION ALL
    SELECT t.root, format('statistics target of column %s of index %s', attnum, i.flat),
        format('ALTER INDEX %s ALTER %s SET STATISTICS %s', i.qualified, attnum, attstattarget),
        format('ALTER INDEX %s ALTER %s SET STATISTICS -1', i.qualified, attnum), 0
    FROM pg_index JOIN named i ON i.oid = indexrelid AND NOT i.relispartition JOIN relations t ON t.oid = indrelid
    JOIN pg_attribute ON attrelid = i.oid WHERE attstattarget >= 0 AND indisvalid AND indkey[attnum - 1] = 0
    UNION ALL
    SELECT NULL, 'name of the NOT NULL of domain ' || t.oid::regtype::text,
        format('ALTER DOMAIN %s ADD CONSTRAINT %I NOT NULL', t.oid::regtype, conname), format('ALTER DOMAIN %s SET NOT NULL', t.oid::regtype), 0
    FROM pg_constraint JOIN pg_type t ON t.oid = contypid JOIN spaces n ON n.oid = typnamespace
    WHERE contype = 'n' AND conname <> typname || '_not_null' AND ('pg_type'::regclass::oid, t.oid) NOT IN (SELECT * FROM members)
    UNION ALL
    SELECT t.root, format('storage parameter %s of index %s', option_name, i.flat),
        format('ALTER INDEX %s SET (%I = %L)', i.qualified, option_name, option_value), format('ALTER INDEX %s RESET (%I)', i.qualified, option_name), ordinality
    FROM pg_constraint JOIN named i ON i.oid = conindid AND i.relkind = 'i' AND NOT i.relispartition
    JOIN relations t ON t.oid = conrelid, pg_options_to_table(i.reloptions) WITH ORDINALITY WHERE contype IN ('p', 'u')
    ) AS properties (root, object, setting, resetting, place) ORDER BY place, object";

/// The materialized views. Each refresh updates the row in `pg_class`, also with CONCURRENTLY.
pub(super) const MATERIALIZED: &str = "
    SELECT nspname, relname, qualified, (SELECT concat_ws(' ', relfilenode, xmin) FROM pg_class WHERE oid = c.oid),
        has_table_privilege(oid, 'SELECT') AND has_schema_privilege(relnamespace, 'USAGE'), relispopulated
    FROM relations c WHERE relkind = 'm' ORDER BY oid";

/// See [`pyql_source::import::SourceNames::objects`]. It does not need [`COMMON`].
pub(super) const NAMES: &str = "
    SELECT relname FROM pg_class WHERE relpersistence <> 't' UNION SELECT nspname FROM pg_namespace
    UNION SELECT proname FROM pg_proc
    UNION SELECT attname FROM pg_attribute WHERE attnum < 0 OR attrelid < 16384 OR attgenerated <> ''
        OR attrelid IN (SELECT objid FROM pg_depend WHERE classid = 'pg_class'::regclass AND deptype = 'e')";

/// Sentences for the report. Each row has the table that it is about, a letter and the sentence: `r`
/// is a refusal, `c` an obstacle to the cutover, `a` something to set aside, and `n` a note.
/// A capital letter says that the user only lacks a privilege.
pub(super) const FINDINGS: &str = "
    SELECT root, 'R', format('table %s: it belongs to %s, and only its owner can publish and guard it. Join as that user, or run: GRANT %2$s TO %I;',
        flat, relowner::regrole, current_user)
    FROM relations WHERE relkind IN ('r', 'p') AND NOT pg_has_role(relowner, 'USAGE')
    UNION ALL
    SELECT root, 'r', format('table %s: its row security hides rows from its owner, too. Let the user see all. Run: ALTER ROLE %I BYPASSRLS;', flat, current_user)
    FROM relations WHERE relkind IN ('r', 'p') AND pg_has_role(relowner, 'USAGE') AND row_security_active(oid)
    UNION ALL
    SELECT NULL, 'r', format('operator %s: pyql''s own statements would call it instead of the built-in comparison. Run: DROP OPERATOR %1$s;', o.oid::regoperator)
    FROM pg_operator o JOIN pg_type t ON t.oid = oprleft AND t.oid = oprright JOIN spaces n ON n.oid = oprnamespace
    WHERE oprname IN ('=', '<>', '<', '<=', '>', '>=') AND oprcode::oid <> 0 AND typtype <> 'd' AND (typtype IN ('e', 'c', 'r', 'm') OR typcategory = 'A')
        AND ('pg_operator'::regclass::oid, o.oid) NOT IN (SELECT * FROM members)
    UNION ALL
    SELECT NULL, 'a', format('cast from %s to %s: pyql''s own statements call its function as the user of the URL. It must keep the text of each value, or answers can be wrong',
        castsource::regtype, casttarget::regtype)
    FROM pg_cast c JOIN pg_type t ON t.oid IN (castsource, casttarget)
    WHERE c.oid >= 16384 AND castmethod = 'f' AND 'text'::regtype IN (castsource, casttarget) AND (typtype IN ('e', 'c', 'r', 'm') OR typcategory = 'A')
        AND ('pg_cast'::regclass::oid, c.oid) NOT IN (SELECT * FROM members)
    UNION ALL
    SELECT DISTINCT NULL, 'r', format('cast from %s to %s: it is implicit, so the server cannot compare the keys of table %s. Create it again AS ASSIGNMENT.',
        castsource::regtype, casttarget::regtype, flat)
    FROM pg_cast k JOIN pg_type t ON t.oid = castsource JOIN pg_type target ON target.oid = casttarget
    JOIN pg_attribute ON atttypid = t.oid JOIN relations c ON c.oid = attrelid JOIN pg_index ON indrelid = c.oid AND indisunique AND attnum = ANY (indkey)
    WHERE k.oid >= 16384 AND castcontext = 'i' AND (t.typtype IN ('e', 'c', 'r', 'm') OR t.typcategory = 'A') AND target.typtype = 'b'
    UNION ALL
    SELECT t.root, 'r', format('table %s: its partition or child %s is a foreign table. Detach that.', t.flat, c.flat)
    FROM pg_inherits JOIN relations c ON c.oid = inhrelid AND c.relkind = 'f' JOIN relations t ON t.oid = inhparent
    UNION ALL
    SELECT root, 'r', format('table %s: its NOT NULL constraint %s is NOT VALID, so the column may have NULLs. Drop that constraint, or run: ALTER TABLE %s VALIDATE CONSTRAINT %I;',
        flat, conname, qualified, conname)
    FROM pg_constraint JOIN relations c ON c.oid = conrelid WHERE contype = 'n' AND NOT convalidated AND relkind IN ('r', 'p')
    UNION ALL
    SELECT NULL, 'C', format('sequence %s: the user may not read and set it. Run: GRANT SELECT, UPDATE ON %s TO %I;', flat, qualified, current_user)
    FROM relations WHERE CASE relkind WHEN 'S' THEN NOT (has_sequence_privilege(oid, 'SELECT') AND has_sequence_privilege(oid, 'UPDATE')) END
    UNION ALL
    SELECT root, 'a', format('table %s forces row security, which role %I bypasses here but not in pyql. To see all rows, let an admin of pyql run ALTER ROLE with BYPASSRLS',
        flat, current_user)
    FROM relations WHERE relrowsecurity AND relforcerowsecurity AND NOT row_security_active(oid)
    UNION ALL
    SELECT root, 'a', format('trigger %s of table %s fires for a replica''s writes, so it is disabled in the source', tgname, flat)
    FROM pg_trigger JOIN relations c ON c.oid = tgrelid WHERE tgenabled IN ('A', 'R') AND tgname <> '_pyql_guard'
    UNION ALL
    SELECT root, 'a', format('table %s has disabled triggers of foreign keys, but pyql enforces these keys and runs their cascades. Drop the keys, or run: ALTER TABLE %s ENABLE TRIGGER ALL;', flat, qualified)
    FROM relations c WHERE EXISTS (SELECT FROM pg_trigger t JOIN pg_constraint k ON k.oid = tgconstraint
        WHERE tgrelid = c.oid AND tgenabled = 'D' AND contype = 'f')
    UNION ALL
    SELECT NULL, 'a', format('event trigger %s may miss the schema changes that you make through pyql, and fires for pyql''s own', evtname)
    FROM pg_event_trigger WHERE evtenabled <> 'D' AND evtevent <> 'login'
    UNION ALL
    SELECT root, 'a', format('column %s of table %s is altered: a partition has no identity of its own, so an INSERT into it must give a value', attname, flat)
    FROM relations c JOIN pg_attribute ON attrelid = c.oid AND attidentity <> '' AND NOT attisdropped
    WHERE relispartition AND current_setting('server_version_num')::int < 170000
    UNION ALL
    SELECT root, 'c', format('rule %s of table %s applies to a replica''s writes. Run: ALTER TABLE %s ENABLE RULE %I;', rulename, flat, qualified, rulename)
    FROM pg_rewrite JOIN relations c ON c.oid = ev_class WHERE ev_enabled IN ('A', 'R')
    UNION ALL
    SELECT t.root, 'c', format('table %s receives the writes of a subscription, which no guard stops. Remove it from that.', t.flat)
    FROM pg_subscription_rel JOIN relations t ON t.oid = srrelid
    UNION ALL
    SELECT root, 'n', format('table %s has no key that the server would send, so it has REPLICA IDENTITY FULL while it is followed', flat)
    FROM relations c WHERE relkind = 'r' AND relpersistence = 'p' AND relreplident <> 'f' AND NOT EXISTS (SELECT FROM pg_index
        WHERE indrelid = c.oid AND indimmediate AND (relreplident = 'd' AND indisprimary OR relreplident = 'i' AND indisreplident))
    UNION ALL
    SELECT NULL, 'n', format('foreign table %s is not carried: its rows are in another database', flat) FROM relations WHERE relkind = 'f'
    UNION ALL
    SELECT NULL, 'n', 'the tables of extensions cannot be written through pyql: ' || string_agg(c.oid::regclass::text, ', ')
    FROM pg_class c JOIN members ON classid = 'pg_class'::regclass AND objid = c.oid AND relkind = 'r' HAVING count(*) > 0
    UNION ALL SELECT NULL, 'n', 'the schema pyql_kept is not carried' FROM pg_namespace WHERE nspname = 'pyql_kept'
    UNION ALL
    SELECT DISTINCT root, 'r', format('table %s: it is partitioned by ranges of text in the locale %s of the C library, whose order pyql cannot reproduce, so queries would miss rows. '
        'Partition it with COLLATE \"C\" or an ICU collation.', root, locale)
    FROM pg_partitioned_table JOIN relations c ON c.oid = partrelid JOIN pg_collation l ON l.oid = ANY (partcollation::oid[]),
        LATERAL (SELECT CASE WHEN collprovider = 'c' THEN collcollate::text
            WHEN collprovider = 'd' AND coalesce(to_jsonb(d) ->> 'datlocprovider', 'c') = 'c' THEN datcollate::text END
            FROM pg_database d WHERE datname = current_database()) AS o (locale)
    WHERE partstrat = 'r' AND locale !~ '^(C|POSIX)([.]|$)'
    UNION ALL
    SELECT NULL, 'n', format('the collation of attribute %s of type %s is not carried', attname, flat)
    FROM relations c JOIN pg_attribute ON attrelid = c.oid JOIN pg_type t ON t.oid = atttypid
    WHERE relkind = 'c' AND attcollation <> typcollation
    ORDER BY 3";

/// The tables whose writes fire triggers, foreign keys or rules.
pub(super) const WITH_TRIGGERS: &str = "
    SELECT root FROM relations c WHERE EXISTS (SELECT FROM pg_trigger WHERE tgrelid = c.oid AND tgenabled = 'O')
        OR relkind <> 'v' AND EXISTS (SELECT FROM pg_rewrite WHERE ev_class = c.oid AND rulename <> '_RETURN')";

/// Each table that inherits from another table and is not a partition, with its parent.
pub(super) const INHERITANCE: &str = "
    SELECT c.flat, p.flat FROM pg_inherits JOIN named c ON c.oid = inhrelid JOIN named p ON p.oid = inhparent
    WHERE NOT c.relispartition ORDER BY 1, 2";
