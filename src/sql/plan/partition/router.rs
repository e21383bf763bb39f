//! Finds the partition for a row on one level.

use std::cmp::Ordering;
use std::sync::Arc;

use pyql_base::error::{Error, Result, SqlState};
use pyql_catalog::partition::{Bound, RangeDatum, Strategy, as_key};
use pyql_catalog::schema::Table;
use pyql_expression::binding::{self, Binding};
use pyql_expression::collated;
use pyql_expression::context::Context;
use pyql_expression::evaluate::{RowScope, evaluate};
use pyql_expression::expression::Expression;
use pyql_expression::function::partition_hash;
use pyql_expression::function::partition_text::part_text;
use pyql_expression::query::RelationId;
use pyql_types::Value;
use pyql_types::collation::Collator;
use pyql_types::compare::compare;
use pyql_types::id::TableId;

use crate::constraints::violation;

/// The relation to which the columns in keys refer.
pub(super) const ROW: RelationId = RelationId(0);

/// The key of a partitioned table and the bounds of its partitions.
pub(super) struct Router {
    table: Arc<Table>,
    pub(super) strategy: Strategy,
    pub(super) parts: Vec<Expression>,
    /// For each part, the collator by which ranges order it.
    pub(super) collators: Vec<Option<Collator>>,
    labels: Vec<String>,
    /// The bounds of the partitions, in their order.
    pub(super) bounds: Vec<Bound>,
    /// The values of all lists in their order, each with the position of its bound.
    listed: Vec<(Value, usize)>,
}

impl Router {
    /// Prepares the key of the table `id` for the rows of `over`, which is above or below it.
    pub(super) fn new(
        id: TableId,
        partitions: &[(TableId, &Bound)],
        over: &Arc<Table>,
        binding: &Binding<'_>,
    ) -> Result<Router> {
        let found = binding
            .schema
            .table(id)
            .zip(binding.schema.partition_key(id));
        let (table, key) = found.ok_or_else(|| Error::internal("a partition without a parent"))?;
        let labels: Vec<_> = key
            .parts
            .iter()
            .map(|part| part_text(table, part, binding.schema))
            .collect();
        let parts = labels
            .iter()
            .map(|text| Ok(binding::canonical_expression(text, over, binding)?.0));
        let mut listed = Vec::new();
        for (at, (_, bound)) in partitions.iter().enumerate() {
            if let Bound::List(values) = bound {
                listed.extend(values.iter().map(|value| (value.clone(), at)));
            }
        }
        listed.sort_by(|one, other| compare(&one.0, &other.0));
        let collator = |part| {
            partitions
                .iter()
                .find_map(|partition| partition.1.collator(part))
        };
        Ok(Router {
            table: table.clone(),
            strategy: key.strategy,
            parts: parts.collect::<Result<_>>()?,
            collators: (0..labels.len())
                .map(|part| collator(part).cloned())
                .collect(),
            labels,
            bounds: partitions
                .iter()
                .map(|partition| partition.1.clone())
                .collect(),
            listed,
        })
    }

    pub(super) fn key_of(&self, row: &[Value], context: &Context) -> Result<Vec<Value>> {
        let scope = RowScope {
            relation: ROW,
            row,
            parameters: &[],
        };
        let value = |part: &Expression| Ok(as_key(evaluate(part, &scope, context)?, &part.ty));
        self.parts.iter().map(value).collect()
    }

    /// Converts the value of a part to the form in which the bounds of ranges compare it.
    pub(super) fn ordered(&self, part: usize, value: &Value, context: &Context) -> Result<Value> {
        match &self.collators[part] {
            Some(collator) => collated::key_of(value, &self.parts[part].ty, collator, context),
            None => Ok(value.clone()),
        }
    }

    /// The index of the bound that contains a key.
    pub(super) fn find(&self, key: &[Value], context: &Context) -> Result<Option<usize>> {
        let found = match self.strategy {
            Strategy::List => {
                let at = self
                    .listed
                    .binary_search_by(|entry| compare(&entry.0, &key[0]));
                at.ok().map(|at| self.listed[at].1)
            }
            Strategy::Range if key.iter().any(Value::is_null) => None,
            Strategy::Range if self.collators.iter().any(Option::is_some) => {
                let parts = key.iter().enumerate();
                let key = parts.map(|(part, value)| self.ordered(part, value, context));
                self.find_range(&key.collect::<Result<Vec<_>>>()?)
            }
            Strategy::Range => self.find_range(key),
            Strategy::Hash => {
                let hash = partition_hash::of_key(key)?;
                self.bounds.iter().position(|bound| {
                    matches!(*bound, Bound::Hash { modulus, remainder } if hash % u64::from(modulus) == u64::from(remainder))
                })
            }
        };
        let has_default = self.bounds.last() == Some(&Bound::Default);
        Ok(found.or(has_default.then(|| self.bounds.len() - 1)))
    }

    fn find_range(&self, key: &[Value]) -> Option<usize> {
        let at = self.bounds.partition_point(
            |bound| matches!(bound, Bound::Range(_, to) if compare_to(to, key).is_le()),
        );
        let has_it = matches!(self.bounds.get(at), Some(Bound::Range(from, _)) if compare_to(from, key).is_le());
        has_it.then_some(at)
    }

    /// The error for a key that no partition has.
    pub(super) fn no_partition(&self, key: &[Value], context: &Context) -> Error {
        let parts = self.labels.iter().zip(&self.parts).zip(key);
        let parts = parts.map(|((label, part), value)| (label.as_str(), &part.ty, value));
        let key = violation::key_text(parts, context.io()).replacen(")=(", ") = (", 1);
        let message = format!(
            "no partition of relation \"{}\" found for row",
            self.table.name
        );
        Error::new(SqlState::CHECK_VIOLATION, message)
            .detail(format!("Partition key of the failing row contains {key}."))
            .table(&self.table.name)
            .schema(self.table.namespace.name())
    }
}

fn compare_to(limits: &[RangeDatum], key: &[Value]) -> Ordering {
    let mut orders = limits
        .iter()
        .zip(key)
        .map(|(limit, value)| limit.compare_to(value));
    orders
        .find(|ordering| ordering.is_ne())
        .unwrap_or(Ordering::Equal)
}
