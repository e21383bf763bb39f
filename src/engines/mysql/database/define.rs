//! Generates CREATE TABLE for a table that a client of the REST API has described.

use std::sync::Arc;

use pyql_base::error::{Error, Result};
use pyql_catalog::schema::Schema;
use pyql_engine::release::Losses;
use pyql_types::name::{joined, quote};

use super::failure::reported;
use crate::column_types::Literal;
use crate::ordinary::{Ordinary, TableProfile};
use crate::session::Session;

/// Returns the CREATE TABLE statement. Fails with 0A000 unless the server can have the whole
/// definition.
pub(super) async fn create_table(
    session: &mut Session,
    name: &str,
    schema: &Schema,
) -> Result<String> {
    let schema = &Arc::new(schema.clone());
    let table = pyql_json::table(schema, name)?;
    let of = |table, session: &Session| {
        Ordinary::of(table, schema, &TableProfile::default(), session.is_mariadb)
    };
    let mut ordinary = of(table, session);
    let mut keys = Vec::new();
    for key in &table.foreign_keys {
        let Some(parent) = schema.table(key.parent) else {
            continue;
        };
        let mut parent = of(parent, session);
        for (own, other) in key.columns.iter().zip(&key.parent_columns) {
            let parent_name = parent.name.clone();
            // The server demands the same size, sign and collation on both sides.
            if let (Some(own), Some(other)) = (ordinary.field_mut(*own), parent.field_mut(*other))
                && let Some(declared) = declared_type(session, &parent_name, &other.name).await?
            {
                own.declared.clone_from(&declared);
                other.declared = declared;
            }
        }
        let clause = ordinary.foreign_key(key, &parent, &parent.name);
        keys.push(clause.ok_or_else(|| {
            Error::unsupported(format_args!("foreign key {} on MySQL", key.name))
        })?);
    }
    let mut losses = Losses::default();
    ordinary.note_layout(&mut losses);
    let mut parts = ordinary.columns(&mut losses);
    parts.extend(ordinary.primary_key());
    parts.extend(ordinary.auto_increment_index());
    for (index, clause) in ordinary.indexes() {
        match clause {
            Some(clause) if !index.nulls_not_distinct => parts.push(clause),
            _ => losses.leave_out(&format!("index {}", index.name)),
        }
    }
    parts.extend(keys);
    match losses.lines().next() {
        Some(loss) => Err(Error::unsupported(format_args!(
            "this table on MySQL, where {loss},"
        ))),
        None => Ok(format!(
            "CREATE TABLE {} ({}) {}",
            quote(name),
            joined(parts),
            session.table_options()
        )),
    }
}

async fn declared_type(session: &mut Session, table: &str, column: &str) -> Result<Option<String>> {
    let sql = format!(
        "SELECT concat_ws(' COLLATE ', column_type, collation_name) FROM information_schema.columns \
         WHERE table_schema = database() AND table_name = {} AND column_name = {}",
        Literal::text(table),
        Literal::text(column)
    );
    session.value(&sql).await.map_err(reported)
}
