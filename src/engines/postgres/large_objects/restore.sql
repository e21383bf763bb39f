-- Gives some objects the changes that their rows have had since `origins` was written. An object
-- that was also changed directly is copied first, so both versions survive.
DECLARE
    -- Unlinking an object or changing its owner takes an entry in the server's table of locks.
    objects_max CONSTANT int4 := 200;
    object record;
    rights record;
    page record;
    in_rows text;
    in_object text;
    target oid;
    other oid;
    descriptor int4;
    new_owner text;
    is_last boolean := true;
BEGIN
    FOR object IN
        SELECT id AS oid, lomowner, o.owner AS old_owner, o.digest FROM (
            (SELECT oid FROM pyql_large_objects.origins WHERE oid >= next_oid::oid ORDER BY 1 LIMIT objects_max)
            UNION (SELECT oid FROM pyql_large_objects.pg_largeobject_metadata WHERE oid >= next_oid::oid ORDER BY 1 LIMIT objects_max)
            ORDER BY 1 LIMIT objects_max) AS batch (id)
        LEFT JOIN pyql_large_objects.pg_largeobject_metadata AS m ON m.oid = id
        LEFT JOIN pyql_large_objects.origins AS o ON o.oid = id ORDER BY id
    LOOP
        is_last := false;
        next_oid := object.oid::int8 + 1;
        CONTINUE WHEN object.old_owner IS NOT NULL AND object.digest IS NULL;
        IF object.old_owner IS NULL AND to_regclass('pyql_large_objects.withheld') IS NOT NULL THEN
            IF EXISTS (SELECT FROM pyql_large_objects.withheld WHERE oid = object.oid AND NOT may_read) THEN
                notices := notices || format('large object %s is left out, since pyql could not read it in the source', object.oid);
                CONTINUE;
            END IF;
        END IF;
        in_rows := CASE WHEN object.lomowner IS NOT NULL THEN pyql_large_objects.digest_of_rows(object.oid) END;
        CONTINUE WHEN (in_rows, object.lomowner) IS NOT DISTINCT FROM (object.digest, object.old_owner);

        SELECT * INTO rights FROM ({rights}) AS r WHERE r.oid = object.oid;
        target := rights.oid;
        IF in_rows IS DISTINCT FROM object.digest THEN
            in_object := CASE WHEN rights.may_read THEN pyql_large_objects.digest_of_object(object.oid) WHEN NOT rights.may_read THEN 'unknown' END;
            IF in_object IS NOT DISTINCT FROM in_rows THEN
                NULL;
            ELSIF in_rows IS NULL AND NOT rights.has_all THEN
                notices := notices || format('large object %s was unlinked through pyql, but stays, since role %s does not own it', object.oid, current_user);
            ELSE
                IF rights.oid IS NULL THEN
                    target := lo_create(object.oid);
                    IF object.digest IS NOT NULL THEN
                        notices := notices || format('large object %s was unlinked directly, but changed through pyql, so it exists again', target);
                    END IF;
                ELSIF object.old_owner IS NULL THEN
                    -- pyql has never had this object, so it has checked nobody's privileges on it.
                    target := lo_create(0);
                    EXECUTE format('COMMENT ON LARGE OBJECT %s IS %L', target, format('large object %s as it was written through pyql', object.oid));
                    notices := notices || format('the database has another large object %s, so the one that was created through pyql is large object %s',
                        object.oid, target);
                ELSIF NOT (rights.may_read AND rights.may_write) THEN
                    target := lo_create(0);
                    EXECUTE format('COMMENT ON LARGE OBJECT %s IS %L', target, format('large object %s as it was written through pyql', object.oid));
                    notices := notices || format('role %s may not change large object %s, so the version that was written through pyql is large object %s',
                        current_user, object.oid, target);
                ELSIF in_object IS DISTINCT FROM object.digest THEN
                    other := pyql_large_objects.duplicate(object.oid);
                    EXECUTE format('COMMENT ON LARGE OBJECT %s IS %L', other, format('large object %s as it was written directly', object.oid));
                    notices := notices || format('large object %s was changed both directly and through pyql. The direct version is now large object %s',
                        object.oid, other);
                END IF;
                IF in_rows IS NULL THEN
                    PERFORM lo_unlink(target);
                ELSE
                    descriptor := lo_open(target, x'20000'::int4);
                    PERFORM lo_truncate64(descriptor, 0);
                    -- Each write searches for the next live page. Going forward, it would pass all deleted pages.
                    FOR page IN EXECUTE 'SELECT pageno, data FROM pyql_large_objects.pg_largeobject WHERE loid = $1 ORDER BY pageno'
                        || CASE WHEN target = rights.oid THEN ' DESC' ELSE '' END USING object.oid
                    LOOP
                        PERFORM lo_lseek64(descriptor, page.pageno * 2048::int8, 0), lowrite(descriptor, page.data);
                    END LOOP;
                    -- The last page can be empty.
                    PERFORM lo_truncate64(descriptor, split_part(in_rows, ' ', 1)::int8), lo_close(descriptor);
                END IF;
            END IF;
        END IF;

        new_owner := coalesce(role_names[array_position(role_oids, object.lomowner)], current_user);
        IF in_rows IS NOT NULL AND target IS NOT NULL AND (object.lomowner <> object.old_owner OR target IS DISTINCT FROM rights.oid) THEN
            IF NOT EXISTS (SELECT FROM pg_roles WHERE rolname = new_owner) THEN
                notices := notices || format('large object %s cannot belong to role %s, which no longer exists', target, new_owner);
            ELSIF new_owner <> current_user OR target = rights.oid THEN
                BEGIN
                    EXECUTE format('ALTER LARGE OBJECT %s OWNER TO %I', target, new_owner);
                EXCEPTION WHEN insufficient_privilege THEN
                    IF target IS DISTINCT FROM rights.oid OR rights.has_all THEN
                        EXECUTE format('GRANT SELECT, UPDATE ON LARGE OBJECT %s TO %I', target, new_owner);
                    END IF;
                    notices := notices || format('role %s cannot give large object %s to its owner. As a superuser, run: ALTER LARGE OBJECT %2$s OWNER TO %3$I;',
                        current_user, target, new_owner);
                END;
            END IF;
        END IF;

        DELETE FROM pyql_large_objects.origins WHERE oid = object.oid;
        INSERT INTO pyql_large_objects.origins SELECT object.oid, object.lomowner, in_rows WHERE in_rows IS NOT NULL;
    END LOOP;
    IF is_last THEN
        next_oid := NULL;
    END IF;
END;
