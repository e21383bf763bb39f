//! Names all objects of a source that the import does not read.
//!
//! The server lists its catalogs, and this module only lists what is read elsewhere. So a kind of
//! object that pyql has never heard of is named too.

use pyql_db_server::connection::Result;
use pyql_introspection::definitions::Report;

use super::connection::SourceConnection;
use super::definitions::Chosen;
use super::queries::COMMON;

/// The catalogs whose objects are carried or named elsewhere, each with the condition for such a row.
const HANDLED: [(&str, &str); 21] = [
    ("pg_attrdef", "true"),
    ("pg_cast", "true"),
    (
        "pg_class",
        "relkind IN ('i', 'I', 't') OR relkind IN ('r', 'p', 'v', 'm', 'S', 'c', 'f') AND relnamespace IN (SELECT oid FROM spaces)",
    ),
    (
        "pg_collation",
        "collnamespace IN (SELECT oid FROM spaces) OR collnamespace = 11",
    ),
    (
        "pg_constraint",
        "contype IN ('p', 'u', 'x', 'f', 'c', 't', 'n')",
    ),
    ("pg_default_acl", "true"),
    ("pg_enum", "true"),
    ("pg_extension", "true"),
    ("pg_largeobject_metadata", "true"),
    ("pg_namespace", "true"),
    ("pg_operator", "oprnamespace IN (SELECT oid FROM spaces)"),
    ("pg_policy", "true"),
    ("pg_proc", "pronamespace IN (SELECT oid FROM spaces)"),
    ("pg_publication_namespace", "true"),
    ("pg_publication_rel", "true"),
    ("pg_rewrite", "ev_enabled <> 'D'"),
    ("pg_statistic_ext", "true"),
    ("pg_trigger", "true"),
    ("pg_ts_config", "cfgnamespace IN (SELECT oid FROM spaces)"),
    ("pg_ts_dict", "dictnamespace IN (SELECT oid FROM spaces)"),
    (
        "pg_type",
        "typtype IN ('e', 'd', 'r', 'c') AND typnamespace IN (SELECT oid FROM spaces)",
    ),
];

/// The catalogs of this database whose rows are objects, and whether the user may read them.
const CATALOGS: &str = "
    SELECT quote_ident(relname), has_table_privilege(c.oid, 'SELECT') FROM pg_class c JOIN pg_attribute ON attrelid = c.oid AND attname = 'oid'
    WHERE relnamespace = 11 AND relkind = 'r' AND NOT relisshared AND c.oid < 16384";

/// Describes the rows of `unread`, apart from pyql's objects and the parts of other objects.
const UNREAD: &str = "
    SELECT pg_describe_object(class, id, 0) FROM unread, pg_identify_object(class, id, 0) AS o
    WHERE NOT EXISTS (SELECT FROM pg_depend WHERE (classid, objid, objsubid) = (class, id, 0) AND (deptype IN ('e', 'i')
            OR deptype = 'a' AND refclassid IN ('pg_opfamily'::regclass, 'pg_opclass'::regclass) AND classid <> 'pg_opclass'::regclass))
        AND coalesce(o.schema, '') !~ '^(pg_temp|pg_toast|(information_schema|pyql|pyql_kept|pyql_large_objects)$)' AND o.identity !~ '^_?pyql'
    ORDER BY 1";

/// Notes on properties, which have no row of their own in a catalog. Each follows its table.
const PROPERTIES: &str = "
    SELECT root, format('the storage options of %s are ignored, and stay in the source: %s', flat, options)
    FROM relations c, concat_ws(', ',
        (SELECT 'tablespace ' || spcname FROM pg_tablespace WHERE oid = reltablespace),
        (SELECT 'access method ' || amname FROM pg_am WHERE oid = relam AND amname <> 'heap')) AS options
    WHERE relkind IN ('r', 'p', 'm', 'S') AND options <> ''
    UNION ALL
    SELECT root, format('table %s is altered: it is no longer bound to the type %s', flat, reloftype::regtype) FROM relations WHERE reloftype <> 0
    UNION ALL
    SELECT root, format('index %s of table %s is not carried: it is invalid', i.relname, c.flat)
    FROM pg_index JOIN relations c ON c.oid = indrelid JOIN named i ON i.oid = indexrelid WHERE NOT indisvalid AND i.relname !~ '^_pyql_'
    UNION ALL
    SELECT NULL, format('materialized view %s is limited: %s', flat, CASE
        WHEN NOT has_table_privilege(oid, 'SELECT') THEN 'the user may not read it, so its rows are not copied'
        WHEN NOT pg_has_role(relowner, 'USAGE') THEN 'the user does not own it, so pyql cannot refresh it after a cutover'
        ELSE 'after a cutover, refresh it through pyql, which only reports a refresh in the source' END)
    FROM relations WHERE relkind = 'm'
    UNION ALL
    SELECT NULL, format('the privileges on %s are not carried: it has its default privileges in pyql', pg_describe_object(class, id, 0))
    FROM (SELECT tableoid, oid, typacl FROM pg_type UNION ALL SELECT tableoid, oid, lanacl FROM pg_language
        UNION ALL SELECT tableoid, oid, proacl FROM pg_proc WHERE pronamespace = 11 OR (tableoid, oid) IN (TABLE members)
        UNION ALL SELECT tableoid, oid, relacl FROM pg_class WHERE relnamespace = 11) AS o (class, id, list)
    WHERE list IS NOT NULL AND NOT EXISTS (SELECT FROM pg_init_privs WHERE (classoid, objoid, objsubid) = (class, id, 0) AND initprivs = list)
    UNION ALL
    SELECT NULL, format('the security label of %s on %s is not carried', provider, pg_describe_object(classoid, objoid, objsubid)) FROM pg_seclabel
    UNION ALL
    SELECT NULL, format('subscription %s is not carried: it stays in the source', subname)
    FROM pg_subscription JOIN pg_database d ON d.oid = subdbid WHERE datname = current_database()
    UNION ALL
    SELECT NULL, 'the comment on the database is not carried' FROM pg_database
    WHERE datname = current_database() AND oid >= 16384 AND shobj_description(oid, 'pg_database') <> ''
    UNION ALL
    SELECT NULL, 'the connection limit of the database is not carried' FROM pg_database WHERE datname = current_database() AND datconnlimit >= 0
    UNION ALL
    SELECT NULL, format('the encoding %s of the database is altered: pyql stores UTF-8', getdatabaseencoding()) WHERE getdatabaseencoding() <> 'UTF8'
    ORDER BY 2";

pub(super) async fn name(
    connection: &mut SourceConnection,
    chosen: Chosen<'_>,
    report: &mut Report,
) -> Result<()> {
    let mut parts = Vec::new();
    for [catalog, is_readable] in connection.texts(CATALOGS).await? {
        match HANDLED.iter().find(|entry| entry.0 == catalog).map_or("false", |entry| entry.1) {
            "true" => {}
            handled if is_readable == "t" => parts.push(format!(
                "SELECT tableoid, oid FROM pg_catalog.{catalog} WHERE oid >= 16384 AND NOT ({handled})"
            )),
            _ => parts.push(format!(
                "SELECT classid, objid FROM pg_depend WHERE classid = 'pg_catalog.{catalog}'::regclass AND objid >= 16384"
            )),
        }
    }
    let unread = format!(
        "{COMMON}, unread (class, id) AS ({}) {UNREAD}",
        parts.join(" UNION ")
    );
    for object in connection.list(&unread).await? {
        report.notes.push(format!(
            "{object} is not carried: it stays in the source, and has no effect in pyql"
        ));
    }
    for [table, note] in connection.texts(&format!("{COMMON}{PROPERTIES}")).await? {
        report.notes.extend(chosen.has(&table).then_some(note));
    }
    Ok(())
}
