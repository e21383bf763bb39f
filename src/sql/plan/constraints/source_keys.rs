//! Finds conflicts that a source with `LC_CTYPE` C does not have.
//!
//! pyql's unique keys know the case of all letters, since their entries must not depend on native
//! mode. So ON CONFLICT can find a row that has another key in the source.

use std::sync::Arc;

use pyql_base::error::{Error, Result, SqlState};
use pyql_catalog::schema::{IndexKey, Table};
use pyql_expression::binding::{Binding, source_expression};
use pyql_expression::evaluate::{RowScope, evaluate};
use pyql_expression::expression::Expression;
use pyql_expression::query::RelationId;
use pyql_types::id::ObjectId;
use pyql_types::{Row, Value};

use super::{KeyPart, Rules, Unique, same_values};

/// A unique key as the source computes it.
pub(super) struct SourceKey {
    /// See [`Unique::object`].
    object: ObjectId,
    /// The parts that are not plain columns.
    expressions: Vec<(Expression, RelationId)>,
    predicate: Option<(Expression, RelationId)>,
}

impl SourceKey {
    /// Empty unless the table's source knows only the letters of ASCII.
    pub(super) fn all(
        table: &Arc<Table>,
        uniques: &[Unique],
        binding: &Binding<'_>,
    ) -> Result<Vec<SourceKey>> {
        let mut all = Vec::new();
        if !binding.has_ascii_source(table) {
            return Ok(all);
        }
        for unique in uniques {
            let index = table.indexes.iter().find(|index| index.id == unique.object);
            // Values that differ can conflict in these.
            if index.is_some_and(|index| index.is_exclusion() || index.is_nondeterministic()) {
                continue;
            }
            let mut expressions = Vec::new();
            for column in index.iter().flat_map(|index| &index.columns) {
                if let IndexKey::Expression(sql, _) = &column.key {
                    expressions.push(source_expression(sql, table, binding)?);
                }
            }
            let predicate = index.and_then(|index| index.predicate.as_ref());
            let predicate = predicate.map(|predicate| source_expression(predicate, table, binding));
            all.push(SourceKey {
                object: unique.object,
                expressions,
                predicate: predicate.transpose()?,
            });
        }
        Ok(all)
    }
}

impl Rules {
    /// Fails with 0A000 if two rows that conflict in a unique key do not conflict in the source.
    pub fn confirm_conflict(&self, unique: &Unique, new: &Row, existing: &Row) -> Result<()> {
        let Some(key) = self
            .source_keys
            .iter()
            .find(|key| key.object == unique.object)
        else {
            return Ok(());
        };
        if let Some(new) = self.source_values(unique, key, new)?
            && let Some(existing) = self.source_values(unique, key, existing)?
            && same_values(&new, &existing)
        {
            return Ok(());
        }
        let message = format!(
            "ON CONFLICT cannot be decided for this row in unique index \"{}\"",
            unique.name
        );
        Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message)
            .detail("The row conflicts with another row in pyql, but not in the source, whose LC_CTYPE knows only the letters of ASCII.")
            .hint("Define the index with COLLATE \"C\", as in lower(x::text COLLATE \"C\")."))
    }

    /// The values of a key that may depend on letters; `None` if the index lacks the row.
    fn source_values(
        &self,
        unique: &Unique,
        key: &SourceKey,
        row: &Row,
    ) -> Result<Option<Vec<Value>>> {
        let compute = |(expression, relation): &(Expression, RelationId)| {
            let scope = RowScope {
                relation: *relation,
                row,
                parameters: &[],
            };
            evaluate(expression, &scope, &self.context)
        };
        if let Some(predicate) = &key.predicate
            && compute(predicate)? != Value::Bool(true)
        {
            return Ok(None);
        }
        let mut values = key
            .expressions
            .iter()
            .map(compute)
            .collect::<Result<Vec<_>>>()?;
        for part in &unique.parts {
            if let KeyPart::Column(position) = part
                && matches!(row[*position], Value::Citext(_))
            {
                values.push(row[*position].clone());
            }
        }
        for value in &mut values {
            if let Value::Citext(text) = value {
                let folded = text.to_ascii_lowercase();
                *value = Value::text(folded.as_str());
            }
        }
        Ok(Some(values))
    }
}
