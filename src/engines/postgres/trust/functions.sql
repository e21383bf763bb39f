-- Changes whenever one of these functions or types does, and with each new function, which a text could call.
CREATE OR REPLACE FUNCTION pyql.code_version(ids oid[]) RETURNS text LANGUAGE plpgsql STRICT
SET search_path = pg_catalog, pg_temp AS $body$
BEGIN
    RETURN concat((SELECT max(oid) FROM pg_proc),
        ARRAY(SELECT xmin FROM pg_proc WHERE oid = ANY (ids)),
        ARRAY(SELECT xmin FROM pg_constraint WHERE contypid = ANY (ids)),
        ARRAY(SELECT concat(xmin, ARRAY(SELECT xmin FROM pg_attribute WHERE attrelid = typrelid)) FROM pg_type WHERE oid = ANY (ids)));
END $body$;

-- Fails if a write to the relation, or the statement, would run code of an untrusted role. Returns the
-- functions and types on which that depends, and their version; NULL if it depends only on the relation.
CREATE OR REPLACE FUNCTION pyql.expect_trusted(relation regclass, written text[], statement text DEFAULT NULL,
    schemas name[] DEFAULT current_schemas(false)) RETURNS text[] LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan SET jit = off
SET enable_seqscan = off SET enable_hashjoin = off SET enable_mergejoin = off AS $body$
DECLARE
    mode "char" := CASE current_setting('session_replication_role') WHEN 'replica' THEN 'R' ELSE 'O' END;
    ids oid[];
    untrusted text[];
BEGIN
    -- Nobody can add code to the table until the transaction ends.
    IF (SELECT relkind FROM pg_class WHERE oid = relation) = 'r' THEN
        EXECUTE format('LOCK TABLE ONLY %s IN ROW EXCLUSIVE MODE', relation);
    END IF;
    $code
    SELECT array_agg(DISTINCT id) FILTER (WHERE id IS NOT NULL),
        min(ARRAY[object, pg_get_userbyid(role)::text]) FILTER (WHERE NOT $is_trusted AND $digest NOT IN ($inherited))
    INTO ids, untrusted FROM code;
    IF untrusted IS NOT NULL THEN
        RAISE '% would run % as pyql''s user %, but role % controls that code. Remove it, or restart the proxy or agent with --accept trust:%',
            coalesce('a change of ' || relation::text, 'the statement'), untrusted[1], session_user, untrusted[2],
            regexp_replace(untrusted[2] COLLATE "default", '[^[:alnum:]_.-]', '_', 'g')
            USING ERRCODE = 'insufficient_privilege', TABLE = coalesce((SELECT relname FROM pg_class WHERE oid = relation), '');
    END IF;
    RETURN CASE WHEN ids IS NOT NULL THEN ARRAY[ids::text, pyql.code_version(ids)] END;
END $body$;

-- The server calls an immutable function when it plans a statement, and plans again after each change of the table.
CREATE OR REPLACE FUNCTION pyql.planned_code(relation regclass, written text[]) RETURNS text[] LANGUAGE plpgsql IMMUTABLE
AS $body$ BEGIN RETURN pyql.expect_trusted(relation, written); END $body$;

CREATE OR REPLACE FUNCTION pyql.has_changed(planned text[]) RETURNS bool LANGUAGE plpgsql STRICT
SET search_path = pg_catalog, pg_temp
AS $body$ BEGIN RETURN planned[2] <> pyql.code_version(planned[1]::oid[]); END $body$;
