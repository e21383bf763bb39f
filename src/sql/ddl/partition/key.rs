//! PARTITION BY, and how keys and bounds follow changed types.

use std::sync::Arc;

use pyql_base::error::{Error, Result, SqlState};
use pyql_catalog::partition::{KeyPart, PartitionKey, Strategy};
use pyql_catalog::schema::{IndexKey, Schema, Table};
use pyql_expression::function::partition_hash::is_hashable;
use pyql_expression::visit;
use pyql_parser::syntax::{Node, PartitionBy, SortItem};
use pyql_types::cast;
use pyql_types::settings::Io;
use pyql_types::ty::Defined;

use crate::planner::DdlPlanner;
use crate::table::constraint::no_order;
use crate::types::redefine::SqlEdit;

/// The maximum number of parts of a key, as in PostgreSQL.
const PARTS_MAX: usize = 32;

impl DdlPlanner<'_> {
    pub(super) fn partition_key(
        &self,
        table: &Arc<Table>,
        by: &PartitionBy,
    ) -> Result<PartitionKey> {
        let name = by.strategy.text.to_lowercase();
        let Some(strategy) = Strategy::ALL
            .into_iter()
            .find(|strategy| strategy.name() == name)
        else {
            let message = format!(
                "unrecognized partitioning strategy \"{}\"",
                by.strategy.text
            );
            return Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, message));
        };
        if by.parts.len() > PARTS_MAX {
            let message = format!("cannot partition using more than {PARTS_MAX} columns");
            return Err(Error::new(SqlState::TOO_MANY_COLUMNS, message));
        }
        if strategy == Strategy::List && by.parts.len() > 1 {
            return Err(invalid(
                "cannot use \"list\" partition strategy with more than one column",
            ));
        }
        let parts = by.parts.iter().map(|part| self.key_part(table, part));
        let parts = parts.collect::<Result<Vec<_>>>()?;
        for ty in parts.iter().map(|part| table.type_of_part(part)) {
            ty.refuse_opaque("a partition key")?;
            if ty.lacks_order() && strategy != Strategy::Hash {
                return Err(no_order(&ty.to_string()));
            }
            let element = ty.element();
            let is_plain = element.shape().is_none() || element.is_enum() || element.is_citext();
            if !is_plain || !ty.is_storable() || strategy == Strategy::Hash && !is_hashable(ty) {
                return Err(Error::unsupported(format!(
                    "{name} partitions over the type {ty}"
                )));
            }
        }
        Ok(PartitionKey { strategy, parts })
    }

    fn key_part(&self, table: &Arc<Table>, item: &SortItem) -> Result<KeyPart> {
        if let Node::Column(path) = &item.by.node
            && let [name] = path.as_slice()
            && table.column_named(&name.text).is_none()
        {
            let message = format!(
                "column \"{}\" named in partition key does not exist",
                name.text
            );
            return Err(self.error(SqlState::UNDEFINED_COLUMN, name.location, message));
        }
        let of_key = |text: &str| {
            let text = text.replace("index expression", "partition key expression");
            text.replace("a unique index on", "a partition key with")
        };
        let (column, value) = self
            .index_column(item, table, true)
            .map_err(|error| error.map_texts(of_key))?;
        let mut used = Vec::new();
        visit::columns(&value, &mut |_, at| used.push(&table.columns[at]));
        if used.is_empty() {
            return Err(invalid("cannot use constant expression as partition key"));
        }
        if let Some(generated) = used.iter().find(|column| column.generated.is_some()) {
            let message = "cannot use generated column in partition key";
            let error = self.error(
                SqlState::INVALID_OBJECT_DEFINITION,
                item.by.location,
                message,
            );
            return Err(error.detail(format!(
                "Column \"{}\" is a generated column.",
                generated.name
            )));
        }
        Ok(match column.key {
            IndexKey::Column(id) => KeyPart::Column(id),
            IndexKey::Expression(text, ty) => KeyPart::Expression(text, ty),
        })
    }

    /// Updates partition keys and bounds for the new definition of a type. `edit` updates an
    /// expression.
    pub(crate) fn edit_partitions(
        &mut self,
        before: &Schema,
        new: &Arc<Defined>,
        edit: SqlEdit<'_>,
    ) -> Result<()> {
        for id in before.partitioning.keys() {
            let mut own = self.schema.partitioning_of(*id);
            for part in own.key.iter_mut().flat_map(|key| &mut key.parts) {
                if let KeyPart::Expression(text, ty) = part {
                    edit(text)?;
                    *ty = ty.with_definition(new);
                }
            }
            if let Some((parent, bound)) = &mut own.parent
                && let Some((table, key)) = before.table(*parent).zip(before.partition_key(*parent))
            {
                for (part, value) in bound.values_mut() {
                    let old = table.type_of_part(&key.parts[part]);
                    if old.contains(new.oid) && !value.is_null() {
                        *value =
                            cast::cast(value, old, &old.with_definition(new), false, Io::stored())?;
                    }
                }
            }
            self.edit_partitioning(*id, |partitioning| *partitioning = own)?;
        }
        Ok(())
    }
}

fn invalid(message: &str) -> Error {
    Error::new(SqlState::INVALID_OBJECT_DEFINITION, message)
}
