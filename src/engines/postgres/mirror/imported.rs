//! Gives the tables that came from MySQL the definitions with which they work without pyql.

use std::collections::BTreeMap;
use std::sync::Arc;

use pyql_catalog::generated::{is_generated, repeats_primary_key};
use pyql_catalog::schema::{Column, Index, IndexKey, Schema, Table};
use pyql_catalog::source_limits::{declared_length, without_limits};
use pyql_catalog::stored_sql::{Fragment, StoredSql};
use pyql_db_server::connection::Result;
use pyql_types::name::quote;

use super::Editor;
use crate::ddl::parts::Part;
use crate::locale::DefaultOrder;

impl Editor<'_> {
    /// Drops the checks for the source's limits, and the indexes that rely on its collations. Returns the
    /// schema with their replacements, which are due.
    pub(super) async fn leave_imported_rules(&mut self, old: &Arc<Schema>) -> Result<Arc<Schema>> {
        let mut new = without_limits(Schema::clone(old));
        for table in old.tables.values() {
            for check in &table.checks {
                let kept = new.table(table.id).map(|own| &own.checks);
                if kept.is_some_and(|kept| !kept.contains(check)) {
                    self.renew(Part::Check(table.id, check.id), old).await?;
                }
            }
            for (position, index) in table.indexes.iter().enumerate() {
                if let Some(lowered) = ignoring_case(index, table, old)
                    && self.renew(Part::Index(table.id, index.id), old).await?
                {
                    new.tables
                        .update(table.id, |own| own.indexes[position] = lowered);
                }
            }
            // Without its collation, this index only repeats the primary key.
            for index in &table.indexes {
                if repeats_primary_key(index, table)
                    && self.renew(Part::Index(table.id, index.id), old).await?
                {
                    new.tables
                        .update(table.id, |own| own.indexes.retain(|own| own.id != index.id));
                }
            }
        }
        Ok(Arc::new(new))
    }

    /// Makes each declared length a part of its column's type, so that ALTER TYPE can widen the column.
    /// `citext` has no length, and gets a domain such as `citext_50`. Returns the schema without the checks.
    pub(super) async fn move_lengths_to_types(&mut self, old: &Arc<Schema>) -> Result<Arc<Schema>> {
        let mut new = Schema::clone(old);
        // Each domain with its length, or `None` if the server has refused it.
        let mut domains = BTreeMap::new();
        for table in old.tables.values() {
            for check in &table.checks {
                let Some((column, length)) = declared_length(table, check) else {
                    continue;
                };
                let mut ty = format!("varchar({length})");
                if column.ty.is_citext() {
                    ty = table.namespace.qualify(&format!("citext_{length}"));
                    if !domains.contains_key(&ty) {
                        let create = format!("CREATE DOMAIN {ty} AS {}", column.ty);
                        let is_created = self.attempt(&create, old).await?.is_ok();
                        domains.insert(ty.clone(), is_created.then_some(length));
                    }
                }
                if domains.get(&ty) != Some(&None) && self.set_type(table, column, &ty, old).await?
                {
                    self.discard(Part::Check(table.id, check.id), old).await?;
                    new.tables
                        .update(table.id, |own| own.checks.retain(|own| own.id != check.id));
                }
            }
        }
        // With this check in place, the server would have rewritten a table for each column.
        for (domain, length) in domains {
            if let Some(length) = length {
                let add =
                    format!("ALTER DOMAIN {domain} ADD CHECK (length(VALUE::text) <= {length})");
                self.attempt(&add, old).await??;
            }
        }
        Ok(Arc::new(new))
    }

    /// Returns whether the column has got the type.
    async fn set_type(
        &mut self,
        table: &Table,
        column: &Column,
        ty: &str,
        schema: &Arc<Schema>,
    ) -> Result<bool> {
        let part = Part::ColumnType(table.id, column.id);
        let is_in_tree = schema.partitioning.contains_key(&table.id);
        if !self.account.has(part) || is_in_tree || self.account.has_adopted(table.id.0) {
            return Ok(false);
        }
        self.discard_dependents(part, schema).await?;
        let order = DefaultOrder::new(schema, self.account.server.locale.as_ref());
        let (first, collate) = order.clause(table, column, schema);
        let sql = format!(
            "{first}ALTER TABLE {} ALTER {} TYPE {ty}{collate}",
            table.qualified(),
            quote(&column.name)
        );
        Ok(self.attempt(&sql, schema).await?.is_ok())
    }
}

/// Puts `lower` around the expressions of a unique index that ignore case only because of a collation
/// of MySQL, such as the prefix of a column. `None` if there are none.
fn ignoring_case(index: &Index, table: &Table, schema: &Schema) -> Option<Index> {
    if !index.unique || !index.is_nondeterministic() || is_generated(&index.name) {
        return None;
    }
    let mut lowered = index.clone();
    for part in &mut lowered.columns {
        let IndexKey::Expression(sql, ty) = &mut part.key else {
            continue;
        };
        let mut used = table.columns.iter().filter(|own| sql.uses_column(own.id));
        if ty.is_string() && used.any(|column| schema.has_caseless_mysql_collation(column)) {
            let [before, after] = ["lower(", ")"].map(|text| Fragment::Text(text.to_owned()));
            let fragments = [before].into_iter().chain(sql.fragments().to_vec());
            *sql = StoredSql::new(fragments.chain([after]), Vec::new());
        }
    }
    (lowered != *index).then_some(lowered)
}
