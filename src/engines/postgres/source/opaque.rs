//! Declares the types that a source's columns have and pyql lacks as [opaque](pyql_types::opaque).

use std::collections::BTreeSet;

use pyql_db_server::connection::Result;
use pyql_expression::function::string::quote_literal;
use pyql_introspection::definitions::{Definition, Importance};
use pyql_source::import::Draft;

use super::connection::SourceConnection;
use super::definitions::Chosen;
use super::queries::COMMON;

/// The types that each table needs, apart from arrays, with the parts of a type before the type.
/// The third value is the table whose row type it is, if any.
const NEEDED: &str = "
    SELECT needed.root, format('%I.%I', n.nspname, typname), owner.root, t.oid::regtype, typdelim,
        (SELECT extname FROM pg_depend JOIN pg_extension e ON e.oid = refobjid
         WHERE (classid, objid, deptype) = ('pg_type'::regclass, t.oid, 'e'))
    FROM (
        WITH RECURSIVE walk (root, type, depth) AS (
            SELECT root, atttypid, 0 FROM relations c JOIN pg_attribute ON attrelid = c.oid AND attnum > 0 AND NOT attisdropped
            WHERE relkind IN ('r', 'p')
            UNION
            SELECT walk.root, part, depth + 1 FROM walk JOIN pg_type t ON t.oid = type, LATERAL (
                SELECT e.oid FROM pg_type e WHERE e.oid = t.typelem AND e.typarray = t.oid
                UNION ALL SELECT t.typbasetype WHERE t.typtype = 'd' AND ('pg_type'::regclass::oid, t.oid) NOT IN (SELECT * FROM members)
                UNION ALL SELECT atttypid FROM pg_attribute JOIN pg_class c ON c.oid = attrelid AND relkind = 'c'
                    WHERE attrelid = t.typrelid AND NOT attisdropped AND ('pg_type'::regclass::oid, t.oid) NOT IN (SELECT * FROM members)
            ) AS parts (part))
        SELECT * FROM walk) AS needed
    JOIN pg_type t ON t.oid = type JOIN pg_namespace n ON n.oid = typnamespace LEFT JOIN relations owner ON owner.oid = typrelid
    WHERE NOT EXISTS (SELECT FROM pg_type e WHERE e.oid = t.typelem AND e.typarray = t.oid)
    ORDER BY depth DESC, 2";

/// Declares the missing types. The domains and composite types over them then follow by themselves.
pub(super) async fn declare(
    connection: &mut SourceConnection,
    chosen: Chosen<'_>,
    draft: &mut Draft,
) -> Result<()> {
    let needed = connection.texts::<6>(&format!("{COMMON}{NEEDED}")).await?;
    let mut seen = BTreeSet::new();
    for [table, name, row_of, shown, delimiter, extension] in &needed {
        let comes_with_table = !row_of.is_empty() && chosen.has(row_of);
        if !chosen.has(table)
            || comes_with_table
            || !seen.insert(name)
            || draft.column_type(name).is_some()
        {
            continue;
        }
        let object = format!("type {shown}");
        // A domain, for example, may have a default that pyql cannot compute.
        if let Some((definition, error)) = draft.withdraw(&object) {
            draft.report().leave_out(
                &format!("the definition of {object}"),
                Importance::Rule,
                error.message(),
                definition.text(),
            );
        }
        let delimiter = quote_literal(delimiter);
        let mut create = format!("CREATE TYPE {name} AS OPAQUE DELIMITER {delimiter}");
        if !extension.is_empty() {
            create += &format!(" EXTENSION {}", quote_literal(extension));
        }
        let drop = format!("DROP TYPE {name} CASCADE");
        draft.offer([Definition::new(object, create, drop).property()]);
    }
    Ok(())
}
