//! The indexes that a mirror has only for the speed of queries: those on expressions, partial
//! indexes, and those with another method, operator class or collation.
//!
//! Nothing relies on them. They are never unique, and their expressions come from the translator of
//! queries, which refuses users' functions. An index that cannot be built is left out, and an index
//! that refuses a row is dropped: all mirrors would refuse the same row.

use std::collections::BTreeSet;
use std::sync::Arc;

use pyql_binder::constant_context;
use pyql_catalog::index_method::IndexMethod;
use pyql_catalog::schema::{Index, IndexKey, PrimaryKey, Schema, Table};
use pyql_db_server::connection::Result;
use pyql_engine::StorageError;
use pyql_expression::binding::{Binding, table_expression};
use pyql_expression::expression::Expression;
use pyql_expression::function::definitions::parameter_list;
use pyql_expression::query::RelationId;
use pyql_types::id::{ObjectId, TableId};
use pyql_types::name::quote;

use super::errors::{RowFields, has_class};
use super::index_build::adopting;
use super::session::Session;
use super::values::Parameter;
use super::{collations, layout, stored, translate};

/// The extensions whose functions are pushed down, or whose operator classes indexes use.
const EXTENSIONS: [&str; 8] = [
    "btree_gin",
    "btree_gist",
    "hstore",
    "ltree",
    "pg_trgm",
    "pgcrypto",
    "unaccent",
    "vector",
];

/// The extra indexes of a table: the name, and whether it computes anything from a row.
const EXISTING: &str = "SELECT relname::text, indexprs IS NOT NULL OR indpred IS NOT NULL \
    OR relam <> (SELECT oid FROM pg_am WHERE amname = 'btree') FROM pg_index JOIN pg_class c ON c.oid = indexrelid \
    WHERE indrelid = to_regclass($1::text) AND relname ~ '^_pyql_extra_[0-9]+$'";

/// What the writer's last transaction has done that concerns these indexes.
#[derive(Default)]
pub(super) struct ExtraWork {
    /// The new indexes and primary keys. They are handled last, when the tables have all their rows.
    pub(super) due: BTreeSet<(TableId, ObjectId)>,
    /// The tables whose rows were written.
    pub(super) written: BTreeSet<TableId>,
}

/// The name of the extra index for an index or a primary key.
pub(super) fn name(id: ObjectId) -> String {
    format!("_pyql_extra_{id}")
}

/// The statement that drops the extra index for an index or a primary key, if there is one.
pub(super) fn drop_one(table: &Table, id: ObjectId) -> String {
    format!(
        "DROP INDEX IF EXISTS {}",
        table.namespace.qualify(&name(id))
    )
}

/// The statements that drop all extra indexes of a table.
pub(super) fn drop_all(table: &Table) -> String {
    let ids = table
        .indexes
        .iter()
        .map(|index| index.id)
        .chain(key_id(table));
    ids.map(|id| drop_one(table, id))
        .collect::<Vec<_>>()
        .join("; ")
}

pub(super) fn key_id(table: &Table) -> Option<ObjectId> {
    match table.key {
        PrimaryKey::Declared { id, .. } => Some(id),
        _ => None,
    }
}

/// Whether the mirrors stand in for a user's database, whose queries expect these indexes.
fn are_wanted(schema: &Schema) -> bool {
    schema.source.is_some() || schema.native.is_on()
}

/// Creates the extensions and collations that the mirror lacks.
pub(super) async fn create_prerequisites(session: &mut Session, schema: &Schema) -> Result<()> {
    for (name, extension) in &schema.extensions {
        if are_wanted(schema) && EXTENSIONS.contains(&name.as_str()) {
            let namespace = quote(extension.namespace.name());
            let sql = format!("CREATE EXTENSION IF NOT EXISTS {name} SCHEMA {namespace}");
            session
                .run_optional(&format!("extension {name}"), &sql)
                .await?;
        }
    }
    collations::create_copies(session, schema).await
}

/// Builds the indexes that are due in the open transaction.
pub(super) async fn build_due(session: &mut Session, schema: &Schema) -> Result<()> {
    let due = std::mem::take(&mut session.extra_work.due);
    if due.is_empty() || !are_wanted(schema) {
        return Ok(());
    }
    let schema = Arc::new(schema.clone());
    for (table, id) in due {
        let Some(table) = schema.table(table) else {
            continue;
        };
        let (what, sql) = match table.indexes.iter().find(|index| index.id == id) {
            Some(index) => (
                &index.name,
                definition(session, &schema, table, index).await?,
            ),
            None if key_id(table) == Some(id) => (&table.name, key_by_bytes(table, &schema)),
            None => continue,
        };
        if let Some(sql) = sql {
            let create = format!("CREATE INDEX IF NOT EXISTS {} {sql}", name(id));
            let sql = adopting(table, &name(id), &sql, &create);
            session
                .run_optional(&format!("the extra index for {what}"), &sql)
                .await?;
        }
    }
    Ok(())
}

/// Copies and comparisons read a table in the order of its key's bytes, which a key with a
/// collation does not have.
fn key_by_bytes(table: &Table, schema: &Schema) -> Option<String> {
    let mut key = table.key_positions().into_iter();
    let has_collation =
        key.any(|at| collations::alter(table, &table.columns[at], schema).is_some());
    has_collation.then(|| format!("ON {} ({})", table.qualified(), stored::key_order(table)))
}

/// The part of CREATE INDEX after the name; `None` if the index needs or can have no extra index.
pub(super) async fn definition(
    session: &mut Session,
    schema: &Arc<Schema>,
    table: &Arc<Table>,
    index: &Index,
) -> Result<Option<String>> {
    let options = &index.options;
    let has_own_order = options.classes.iter().any(Option::is_some)
        || options.collations.iter().any(Option::is_some);
    let is_needed = !options.method.is_built()
        || index.computed_expressions().next().is_some()
        || has_own_order && schema.native.is_on();
    let is_unused = options.method.is_approximate() && !schema.native.is_on();
    if !is_needed || is_unused || !are_wanted(schema) {
        return Ok(None);
    }
    session.reader.layouts.clear();
    layout::load(session, vec![&**table]).await?;
    let translated = translated(session, schema, table, index);
    if let Err(reason) = &translated {
        tracing::info!(
            index = index.name,
            "the mirror lacks an index because of {reason}"
        );
    }
    Ok(translated.ok())
}

fn translated(
    session: &Session,
    schema: &Arc<Schema>,
    table: &Arc<Table>,
    index: &Index,
) -> std::result::Result<String, String> {
    let context = constant_context(schema);
    let binding = Binding {
        schema,
        system: &context.system,
        context: &context,
    };
    let translate = |(bound, relation): (Expression, RelationId)| {
        translate::indexed(&bound, relation, table, &context, session.server())
            .map_err(|error| error.0)
    };
    let bind =
        |sql| table_expression(sql, table, &binding).map_err(|error| error.message().to_owned());
    let options = &index.options;
    let mut keys = Vec::new();
    for (at, (part, class)) in index.columns.iter().zip(index.classes(table)).enumerate() {
        let bound = match &part.key {
            IndexKey::Expression(sql, _) => bind(sql)?,
            IndexKey::Column(id) => {
                let position = table.position(*id).ok_or("a missing column")?;
                let ty = table.columns[position].ty.clone();
                (
                    Expression::column(RelationId(0), position, ty),
                    RelationId(0),
                )
            }
        };
        let ty = bound.0.ty.clone();
        let mut key = format!("({})", stored::compared(&translate(bound)?, &ty));
        let collation = options.collations.get(at).copied().flatten();
        if let Some(name) =
            collation.and_then(|collation| collations::for_mirror(collation, &ty, schema))
        {
            key += &format!(" COLLATE {name}");
        }
        if let Some(class) = class.filter(|class| !class.is_default) {
            let namespace = schema
                .namespace_of(class.extension)
                .ok_or("an operator class")?;
            key += &format!(" {}.{}", quote(namespace.name()), class.name);
        }
        if options.method == IndexMethod::Btree {
            key += if part.descending { " DESC" } else { " ASC" };
            key += if part.nulls_first {
                " NULLS FIRST"
            } else {
                " NULLS LAST"
            };
        }
        keys.push(key);
    }
    let mut sql = format!(
        "ON {} USING {} ({})",
        table.qualified(),
        options.method.name(),
        keys.join(", ")
    );
    if options.method.is_approximate() {
        sql += &parameter_list(" WITH", &schema.relation_properties(index.id.0).parameters);
    }
    if let Some(predicate) = &index.predicate {
        sql += &format!(" WHERE {}", translate(bind(predicate)?)?);
    }
    Ok(sql)
}

/// Drops the extra indexes that may have made the last transaction fail, and returns whether there
/// were any. The error of an expression does not name its index.
pub(super) async fn drop_refusing(
    session: &mut Session,
    schema: &Schema,
    error: &StorageError,
) -> Result<bool> {
    let message = error.to_string();
    let is_of_value = error.data_error().is_some() || has_class(error, *b"22");
    // These indexes enforce no constraint.
    if !is_of_value || has_class(error, *b"23") {
        return Ok(false);
    }
    let mut named = Vec::new();
    let mut computing = Vec::new();
    for id in std::mem::take(&mut session.extra_work.written) {
        let Some(table) = schema.table(id) else {
            continue;
        };
        let of = Parameter::bytes(table.qualified().into_bytes());
        for row in session.fetch(EXISTING, vec![of]).await? {
            let found: &str = row.field(0)?;
            let original = table.indexes.iter().find(|index| name(index.id) == found);
            let entry = (
                table.namespace.qualify(found),
                original.map_or(&table.name, |index| &index.name),
            );
            if message.contains(&quote(found)) {
                named.push(entry);
            } else if row.field::<bool>(1)? {
                computing.push(entry);
            }
        }
    }
    let dropped = if named.is_empty() { computing } else { named };
    for (extra, index) in &dropped {
        session.run(&format!("DROP INDEX {extra}")).await?;
        tracing::warn!(%index, %error, "the mirror has dropped an extra index that refuses a row");
    }
    Ok(!dropped.is_empty())
}
