//! Gives the text columns of a mirror their declared collations in native mode, so that its indexes
//! have the order of the source's. Outside the mode, new columns get the collation "C".
//!
//! No answer depends on this, since queries name the collation by which they sort.

use pyql_catalog::collation::Collation;
use pyql_catalog::schema::{Column, Schema, Table};
use pyql_db_server::connection::Result;
use pyql_types::Type;
use pyql_types::name::quote;

use super::errors::RowFields;
use super::named_objects::collation_options;
use super::schema::column_type;
use super::session::Session;
use super::values::Parameter;

/// The collation of the database, as [layouts](crate::layout) name it.
pub(crate) const DEFAULT: &str = "pg_catalog.\"default\"";

/// The collation that compares bytes.
pub(crate) const BYTES: &str = "pg_catalog.\"C\"";

/// Drops the copies of users' collations that no column needs any more.
pub(super) const DROP_COPIES: &str = "DO $$ DECLARE name text; BEGIN FOR name IN \
    SELECT collname FROM pg_collation WHERE collnamespace = 'pyql'::regnamespace AND collname ~ '^collation_' LOOP \
    BEGIN EXECUTE format('DROP COLLATION pyql.%I', name); \
    EXCEPTION WHEN dependent_objects_still_exist THEN END; END LOOP; END $$";

/// The qualified name of a collation. A mirror has copies of users' collations in the schema `pyql`.
pub(crate) fn name(collation: Collation, schema: &Schema, is_source: bool) -> Option<String> {
    match collation.built_in_name() {
        Some(name) => Some(format!("pg_catalog.{}", quote(name))),
        // Only one of several sources has the collation.
        None if is_source
            && schema
                .sources()
                .any(|source| source.share.adopted.is_some()) =>
        {
            None
        }
        None if is_source => schema
            .user_collation(collation)
            .map(|object| object.namespace.qualify(&object.name)),
        None => schema
            .user_collation(collation)
            .map(|object| format!("pyql.collation_{}", object.id)),
    }
}

/// Like [`name`] for a mirror, if it is to use the collation for a value of this type. pyql looks
/// rows up by their exact text, so a mirror has no nondeterministic collations.
pub(super) fn for_mirror(collation: Collation, ty: &Type, schema: &Schema) -> Option<String> {
    let is_wanted = schema.native.is_on()
        && matches!(ty.element(), Type::Text | Type::Varchar(_) | Type::Char(_))
        && schema
            .collation_definition(collation)
            .is_none_or(|definition| definition.is_deterministic());
    if is_wanted {
        name(collation, schema, false)
    } else {
        None
    }
}

/// Creates the copies of users' collations that a mirror lacks.
pub(super) async fn create_copies(session: &mut Session, schema: &Schema) -> Result<()> {
    for object in schema.objects.values() {
        if let Some(definition) = object.collation()
            && let Some(name) = for_mirror(Collation::Other(object.id.0), &Type::Text, schema)
        {
            let options = collation_options(definition);
            let sql = format!("CREATE COLLATION IF NOT EXISTS {name} ({options})");
            session
                .run_optional(&format!("collation {}", object.name), &sql)
                .await?;
        }
    }
    Ok(())
}

/// The statement that gives a column its type with its declared collation, if it is to have that.
pub(super) fn alter(table: &Table, column: &Column, schema: &Schema) -> Option<String> {
    let declared = schema
        .column_collation(table, column.id)
        .unwrap_or_default();
    let collation = for_mirror(declared, &column.ty, schema)?;
    let table = table.qualified();
    let name = quote(&column.name);
    let ty = &column.ty;
    Some(format!(
        "ALTER TABLE {table} ALTER COLUMN {name} TYPE {ty} COLLATE {collation}"
    ))
}

/// Gives columns their collations. That rewrites no row, but builds their indexes again.
pub(super) async fn assign(
    session: &mut Session,
    schema: &Schema,
    table: &Table,
    columns: &[Column],
) -> Result<()> {
    for column in columns {
        if let Some(sql) = alter(table, column, schema) {
            let what = format!("the collation of {}.{}", table.name, column.name);
            session.run_optional(&what, &sql).await?;
        }
    }
    Ok(())
}

/// The type for a column that is widened. It keeps its present collation, and so its indexes.
pub(super) async fn widened(
    session: &mut Session,
    table: &Table,
    column: &Column,
) -> Result<String> {
    let sql = "SELECT attcollation::regcollation::text FROM pg_attribute \
        WHERE attrelid = to_regclass($1::text) AND attname = $2::text AND attcollation <> 0";
    let names = [table.qualified(), column.name.clone()];
    let names = names.map(|name| Parameter::bytes(name.into_bytes()));
    Ok(match session.fetch(sql, names.into()).await?.first() {
        Some(row) if column.ty.element().is_string() => {
            format!("{} COLLATE {}", column.ty, row.field::<&str>(0)?)
        }
        _ => column_type(&column.ty),
    })
}
