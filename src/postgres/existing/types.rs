//! Reads the extensions, enums, domains and composite types of the schema `public`.

use pyql_catalog::extension::Available;
use pyql_existing::{Existing, Refusal, TypeDefinition};
use pyql_sqlite::StorageError;

use crate::errors::RowFields;
use crate::session::Session;

const EXTENSIONS: &str = "
SELECT extname::text FROM pg_extension WHERE extnamespace = to_regnamespace('public') ORDER BY 1";

/// The query for the types. Each row has two names, the statements, and whether each of
/// [`REFUSED`] applies.
const TYPES: &str = "
SELECT t.typname::text, t.oid::regtype::text, array_remove(ARRAY[CASE t.typtype
    WHEN 'e' THEN format('CREATE TYPE %s AS ENUM (%s)', t.oid::regtype,
        (SELECT string_agg(quote_literal(enumlabel), ', ' ORDER BY enumsortorder)
            FROM pg_enum WHERE enumtypid = t.oid))
    WHEN 'c' THEN format('CREATE TYPE %s AS (%s)', t.oid::regtype,
        (SELECT string_agg(format('%I %s', attname, format_type(atttypid, atttypmod)), ', ' ORDER BY attnum)
            FROM pg_attribute WHERE attrelid = t.typrelid AND NOT attisdropped))
    ELSE concat_ws(' ', 'CREATE DOMAIN', t.oid::regtype, 'AS', format_type(t.typbasetype, t.typtypmod),
        CASE WHEN t.typnotnull THEN 'NOT NULL' END, 'DEFAULT ' || pg_get_expr(t.typdefaultbin, 0),
        (SELECT string_agg(format('CONSTRAINT %I %s', conname, pg_get_constraintdef(oid)), ' ' ORDER BY conname)
            FROM pg_constraint WHERE contypid = t.oid AND contype = 'c' AND convalidated))
    END, 'COMMENT ON TYPE ' || t.oid::regtype || ' IS ' || quote_literal(obj_description(t.oid, 'pg_type'))], NULL),
    ARRAY[EXISTS (SELECT FROM pg_constraint WHERE contypid = t.oid AND NOT convalidated),
        (ARRAY(SELECT atttypid FROM pg_attribute WHERE attrelid = t.typrelid) || t.typbasetype)
            && ARRAY['oid'::regtype::oid, 'oid[]'::regtype::oid]]
FROM pg_type t LEFT JOIN pg_class c ON c.oid = t.typrelid
WHERE t.typnamespace = to_regnamespace('public') AND (t.typtype IN ('e', 'd') OR c.relkind = 'c')
    AND NOT EXISTS (SELECT FROM pg_depend e WHERE e.classid = 'pg_type'::regclass
        AND e.objid = t.oid AND e.deptype = 'e')
ORDER BY t.typname";

/// The reasons for which a type cannot be imported, each with advice.
const REFUSED: [(&str, &str); 2] = [
    (
        "existing values were not checked",
        "Check them: ALTER DOMAIN … VALIDATE CONSTRAINT ….",
    ),
    (
        "oids refer to objects that only this database has",
        "Use another type, such as bigint.",
    ),
];

/// Returns a description that has no tables yet.
pub(crate) async fn read_types(session: &mut Session) -> Result<Existing, StorageError> {
    let mut found = Existing::default();
    for row in session.fetch(EXTENSIONS, Vec::new()).await? {
        let available = Available::named(row.field(0)?);
        found
            .extensions
            .extend(available.map(|it| it.name.to_owned()));
    }
    for row in session.fetch(TYPES, Vec::new()).await? {
        let (name, applies): (String, Vec<bool>) = (row.field(0)?, row.field(3)?);
        let refused = REFUSED
            .into_iter()
            .zip(applies)
            .find(|(_, applies)| *applies);
        found.types.push(TypeDefinition {
            refusal: refused.map(|((reason, advice), _)| Refusal {
                object: format!("type {name}"),
                reason: reason.to_owned(),
                advice: advice.to_owned(),
            }),
            name,
            declared: row.field(1)?,
            statements: row.field(2)?,
        });
    }
    Ok(found)
}
