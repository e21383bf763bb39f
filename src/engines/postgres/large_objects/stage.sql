-- Makes the rows of some objects equal to the objects. Unchanged rows are not written, so a change
-- stream has only the differences.
DECLARE
    objects_max CONSTANT int4 := 500;
    bytes_left int8 := 16 * 1048576;
    object record;
    rights record;
    chunk record;
    size int8;
    new_owner oid;
    written int8;
    is_last boolean := true;
BEGIN
    <<objects>>
    FOR object IN
        (SELECT oid FROM pg_catalog.pg_largeobject_metadata WHERE oid >= next_oid::oid ORDER BY 1 LIMIT objects_max)
        UNION (SELECT oid FROM pyql_large_objects.pg_largeobject_metadata WHERE oid >= next_oid::oid ORDER BY 1 LIMIT objects_max)
        ORDER BY 1 LIMIT objects_max
    LOOP
        is_last := false;
        IF object.oid::int8 <> next_oid THEN
            next_oid := object.oid::int8;
            next_byte := 0;
        END IF;

        SELECT * INTO rights FROM ({rights}) AS r WHERE r.oid = object.oid;
        DELETE FROM pyql_large_objects.withheld AS w WHERE w.oid = object.oid
            AND (w.may_read, w.may_write, false) IS DISTINCT FROM (rights.may_read, rights.may_write, rights.has_all);
        IF rights.oid IS NULL THEN
            DELETE FROM pyql_large_objects.pg_largeobject WHERE loid = object.oid;
            DELETE FROM pyql_large_objects.pg_largeobject_metadata WHERE oid = object.oid;
            DELETE FROM pyql_large_objects.origins WHERE oid = object.oid;
            next_oid := next_oid + 1;
            next_byte := 0;
            CONTINUE;
        END IF;

        new_owner := coalesce(role_oids[array_position(role_names, rights.owner_name)], usual_owner);
        INSERT INTO pyql_large_objects.pg_largeobject_metadata AS m VALUES (object.oid, new_owner)
            ON CONFLICT (oid) DO UPDATE SET lomowner = new_owner WHERE m.lomowner <> new_owner;
        INSERT INTO pyql_large_objects.origins AS o VALUES (object.oid, new_owner)
            ON CONFLICT (oid) DO UPDATE SET owner = new_owner WHERE o.owner <> new_owner;
        INSERT INTO pyql_large_objects.withheld SELECT object.oid, rights.may_read, rights.may_write
            WHERE NOT rights.has_all ON CONFLICT DO NOTHING;

        size := 0;
        IF rights.may_read THEN
            size := pyql_large_objects.size_of(object.oid);
        END IF;
        WHILE next_byte < size LOOP
            EXIT objects WHEN bytes_left <= 0;
            SELECT * INTO chunk FROM pyql_large_objects.next_chunk(object.oid, size, next_byte);
            WITH wanted AS (SELECT * FROM pyql_large_objects.pages(size, chunk.start, chunk.bytes)),
            removed AS (
                DELETE FROM pyql_large_objects.pg_largeobject AS p WHERE loid = object.oid
                    AND pageno BETWEEN (next_byte / 2048)::int4 AND ((chunk.start + length(chunk.bytes) - 1) / 2048)::int4
                    AND pageno NOT IN (SELECT pageno FROM wanted) RETURNING 1),
            put AS (
                INSERT INTO pyql_large_objects.pg_largeobject SELECT object.oid, pageno, data FROM wanted AS w
                WHERE data IS DISTINCT FROM (SELECT data FROM pyql_large_objects.pg_largeobject WHERE loid = object.oid AND pageno = w.pageno)
                ON CONFLICT (loid, pageno) DO UPDATE SET data = excluded.data RETURNING 1)
            SELECT (SELECT count(*) FROM removed) + (SELECT count(*) FROM put) INTO written;
            UPDATE pyql_large_objects.origins SET digest = NULL WHERE oid = object.oid AND digest IS NOT NULL AND written > 0;
            -- The object may grow before the next batch, which must begin at a page.
            next_byte := (chunk.start + length(chunk.bytes) + 2047) / 2048 * 2048;
            bytes_left := bytes_left - length(chunk.bytes);
        END LOOP;

        DELETE FROM pyql_large_objects.pg_largeobject WHERE loid = object.oid AND pageno >= ((size + 2047) / 2048)::int4;
        IF FOUND OR NOT rights.may_read THEN
            UPDATE pyql_large_objects.origins SET digest = NULL WHERE oid = object.oid AND digest IS NOT NULL;
        END IF;
        UPDATE pyql_large_objects.origins SET digest = pyql_large_objects.digest_of_rows(object.oid)
            WHERE oid = object.oid AND digest IS NULL AND rights.may_read;
        next_oid := next_oid + 1;
        next_byte := 0;
    END LOOP;
    IF is_last THEN
        next_oid := NULL;
    END IF;
END;
