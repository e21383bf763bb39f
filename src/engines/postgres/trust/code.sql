-- Defines `code`: all that the server may run for a write to each of the relations `$roots`, or for the
-- text `$statement`, with the role that has chosen it. `$columns` has the quoted columns that get a value,
-- and is NULL if no row is stored. Besides those that always fire, triggers and rules in `$mode` do.
--
-- `pg_depend` lacks calls of built-in functions, so the stored expressions themselves are searched.
-- `author` is the owner of the table or domain whose expression has a call.
WITH RECURSIVE reached (root, kind, id, author) AS (
    SELECT root, start.kind, root, 0::oid FROM ($roots) AS roots (root), (VALUES ('relation'), ('statement')) AS start (kind)
    UNION
    SELECT r.root, next.* FROM reached r, LATERAL (
        SELECT field.kind, split_part(rest, ' ', 1)::oid, CASE field.kind WHEN 'function' THEN expression.author ELSE 0 END
        FROM (
            SELECT relowner, tree FROM pg_class c, LATERAL (
                SELECT conbin::text FROM pg_constraint WHERE conrelid = c.oid AND $columns IS NOT NULL
                UNION ALL SELECT concat(indexprs, indpred) FROM pg_index WHERE indrelid = c.oid
                UNION ALL SELECT to_jsonb(s) ->> 'stxexprs' FROM pg_statistic_ext s WHERE stxrelid = c.oid
                UNION ALL SELECT adbin::text FROM pg_attrdef JOIN pg_attribute ON (attrelid, attnum) = (adrelid, adnum)
                WHERE adrelid = c.oid AND (attgenerated <> '' OR '"' || replace(attname, '"', '""') || '"' <> ALL ($columns))
                UNION ALL SELECT partexprs::text FROM pg_partitioned_table
                WHERE partrelid = ANY (ARRAY(SELECT relid::oid FROM pg_partition_ancestors(c.oid)))
                -- The write fence is pyql's function, and its condition reads a setting.
                UNION ALL SELECT concat(CASE WHEN pronamespace::regnamespace::text <> 'pyql' THEN concat(':funcid ', tgfoid, ' ') END,
                    replace(tgqual::text, concat(':funcid ', 'current_setting(text, bool)'::regprocedure::oid, ' '), ''))
                FROM pg_trigger JOIN pg_proc p ON p.oid = tgfoid WHERE tgrelid = c.oid AND tgconstrindid = 0 AND tgenabled IN ('A', $mode)
                UNION ALL SELECT concat(ev_qual, ev_action) FROM pg_rewrite WHERE ev_class = c.oid AND (ev_type = '1' OR ev_enabled IN ('A', $mode))
            ) AS trees (tree) WHERE r.kind = 'relation' AND c.oid = r.id
            UNION ALL
            SELECT typowner, tree FROM pg_type t, LATERAL (
                SELECT conbin::text FROM pg_constraint WHERE contypid = t.oid UNION ALL SELECT typdefaultbin::text
            ) AS trees (tree) WHERE r.kind = 'type' AND t.oid = r.id
        ) AS expression (author, tree),
        (VALUES ('function', ':funcid '), ('function', ':opfuncid '), ('function', ':aggfnoid '), ('function', ':winfnoid '),
            ('type', ':resulttype '), ('type', ':consttype '), ('type', ':funcresulttype '), ('type', ':row_typeid '), ('type', ':typid '),
            ('view', ':relid ')) AS field (kind, label),
        unnest((string_to_array(tree, label))[2:]) AS rest

        UNION ALL SELECT 'relation', oid, 0 FROM pg_class WHERE r.kind = 'view' AND oid = r.id AND relkind = 'v'
        UNION ALL SELECT 'type', atttypid, 0 FROM pg_attribute
        WHERE r.kind IN ('relation', 'row') AND attrelid = r.id AND attnum > 0 AND atttypid >= 16384
        UNION ALL SELECT 'row', typrelid, 0 FROM pg_type WHERE r.kind = 'type' AND oid = r.id AND typrelid <> 0
        UNION ALL SELECT 'function', castfunc, 0 FROM pg_cast
        WHERE r.kind = 'type' AND castfunc >= 16384 AND (castsource = r.id OR (castsource, casttarget) = ('text'::regtype::oid, r.id))
        -- The base of a domain, the elements of an array or range, and what a function has bound when it was created.
        UNION ALL SELECT CASE refclassid WHEN 'pg_type'::regclass THEN 'type' ELSE 'function' END, refobjid, 0 FROM pg_depend
        WHERE r.kind IN ('type', 'function') AND classid = CASE r.kind WHEN 'type' THEN 'pg_type'::regclass ELSE 'pg_proc'::regclass END
            AND objid = r.id AND refclassid IN ('pg_type'::regclass, 'pg_proc'::regclass)

        -- A text is bound when it runs, so each of its names stands for all objects that it could mean.
        UNION ALL
        SELECT named.kind, named.id, 0
        FROM (
            SELECT $statement, $path WHERE r.kind = 'statement'
            UNION ALL SELECT prosrc, coalesce((SELECT ARRAY(SELECT nspname FROM pg_namespace WHERE strpos(setting, nspname) > 0)
                FROM unnest(proconfig) AS setting WHERE starts_with(setting, 'search_path=')), $path)
            FROM pg_proc p JOIN pg_language l ON l.oid = prolang
            WHERE r.kind = 'function' AND p.oid = r.id AND p.oid >= 16384 AND lanname NOT IN ('c', 'internal')
        ) AS texts (body, path),
        LATERAL (
            SELECT DISTINCT CASE WHEN left(hit[1], 1) = '"' THEN btrim(hit[1], '"') ELSE lower(hit[1]) END::name,
                CASE WHEN left(hit[2], 1) = '"' THEN btrim(hit[2], '"') ELSE lower(hit[2]) END::name, hit[3] IS NOT NULL
            FROM regexp_matches(body, '(?:("[^"]+"|\w+)\s*\.\s*)?("[^"]+"|\w+|[-+*/<>=~!@#%^&|?]+)(\s*\()?', 'g') AS hit
        ) AS words (schema, word, is_call),
        LATERAL (
            SELECT 'function', oid, pronamespace FROM pg_proc WHERE is_call AND proname = word AND oid >= 16384
            UNION ALL SELECT 'function', oprcode::oid, oprnamespace FROM pg_operator WHERE oprname = word AND oid >= 16384
            UNION ALL SELECT 'type', oid, typnamespace FROM pg_type WHERE typname = word AND typtype = 'd'
            UNION ALL SELECT 'relation', oid, relnamespace FROM pg_class WHERE relname = word AND relkind = 'v' AND oid >= 16384
        ) AS named (kind, id, space)
        WHERE (SELECT nspname = schema OR schema IS NULL AND nspname = ANY (path) FROM pg_namespace WHERE oid = space)
    ) AS next (kind, id, author)
    WHERE next.id >= 16384 OR next.author <> 0),
-- `source` is what the role has written. `id` is set if that can change without a change of the root.
code (root, role, object, source, id) AS (
    SELECT root, chosen.* FROM reached r, LATERAL (
        SELECT proowner, 'function ' || oid::regprocedure::text, CASE prosrc WHEN '' THEN pg_get_functiondef(oid) ELSE prosrc END,
            CASE WHEN prolang NOT IN (SELECT oid FROM pg_language WHERE lanname IN ('c', 'internal')) THEN oid END
        FROM pg_proc WHERE r.kind = 'function' AND oid = r.id AND oid >= 16384
        -- A call is harmless unless it can have an effect, run a query, or read what only a privileged role sees.
        UNION ALL SELECT r.author, 'a call of ' || oid::regprocedure::text, proname, NULL FROM pg_proc
        WHERE r.kind = 'function' AND oid = r.id AND r.author <> 0 AND CASE
            WHEN provolatile = 'i' THEN false
            WHEN oid >= 16384 THEN true
            WHEN provolatile = 'v' THEN proname NOT IN ('nextval', 'random', 'gen_random_uuid', 'clock_timestamp')
            ELSE proname ~ '^pg_(?!typeof$|column_size$)|^current_setting$|_to_xml|_in$' END
        -- The server loads a new check of a domain that has one already before any statement could object.
        UNION ALL SELECT CASE WHEN checks IS NOT NULL THEN typowner END, 'the check of domain ' || oid::regtype::text, checks, oid
        FROM pg_type, LATERAL (SELECT string_agg(conname, ' ' ORDER BY conname) FROM pg_constraint WHERE contypid = r.id AND contype = 'c') AS k (checks)
        WHERE r.kind = 'type' AND oid = r.id AND typtype IN ('d', 'c')
        UNION ALL SELECT relowner, 'rule ' || rulename::text, rulename, NULL FROM pg_rewrite JOIN pg_class c ON c.oid = ev_class
        WHERE r.kind = 'relation' AND ev_class = r.id AND relkind IN ('r', 'p') AND ev_enabled IN ('A', $mode)
    ) AS chosen (role, object, source, id))
