//! Replaces the partitioned tables in a query by their partitions, and adds the inheritors of tables.
//!
//! Not handled: conditions outside the SELECT that names the table, such as those on a view. They
//! exclude no partition, though the engine may still use them to search each.

use std::sync::Arc;

use pyql_base::error::Result;
use pyql_catalog::schema::Table;
use pyql_expression::context::Context;
use pyql_expression::expression::{AddedBy, Expression, ExpressionKind};
use pyql_expression::query::{Body, From, Query, RelationId};
use pyql_expression::query_builder::{from_table, of_select, plain};
use pyql_expression::visit;
use pyql_parser::keywords::SetOperator;
use pyql_types::id::TableId;
use pyql_types::{Type, Value};

use super::prune::Pruning;
use super::tree::{Leaf, Partitions};
use crate::point::{comparison, is_fixed, own_column};
use crate::pushdown::{add_terms, terms_of_sides};

/// A query in which partitions have replaced the partitioned tables.
pub struct Expanded {
    /// The query with partitions in place of partitioned tables.
    pub query: Query,
    /// The partitions that the query reads, each with the relation that it is a part of.
    pub partitions: Vec<(RelationId, TableId)>,
}

type PartitionLookup<'a> = &'a dyn Fn(&Arc<Table>) -> Result<Arc<Partitions>>;

/// Replaces the partitioned tables of a query. `lookup` returns the partitions of a table.
pub fn expand(
    query: &Query,
    parameters: &[Value],
    context: &Context,
    lookup: PartitionLookup<'_>,
) -> Result<Expanded> {
    let mut expansion = Expansion {
        original: query,
        parameters,
        context,
        lookup,
        partitions: Vec::new(),
    };
    let mut query = query.clone();
    expansion.query(&mut query)?;
    Ok(Expanded {
        query,
        partitions: expansion.partitions,
    })
}

struct Expansion<'a> {
    original: &'a Query,
    parameters: &'a [Value],
    context: &'a Context,
    lookup: PartitionLookup<'a>,
    partitions: Vec<(RelationId, TableId)>,
}

impl Expansion<'_> {
    fn query(&mut self, query: &mut Query) -> Result<()> {
        let mut outcome = Ok(());
        visit::subqueries_mut(query, &mut |inner| {
            if outcome.is_ok() {
                outcome = self.query(inner);
            }
        });
        outcome?;
        let Body::Select(select) = &mut query.body else {
            return Ok(());
        };
        let mut terms = Vec::new();
        select
            .filter
            .iter()
            .for_each(|filter| add_terms(filter, &mut terms));
        select
            .from
            .iter_mut()
            .try_for_each(|source| self.from(source, &terms))
    }

    /// Expands a FROM item, and prunes the partitions by the terms.
    fn from(&mut self, item: &mut From, terms: &[&Expression]) -> Result<()> {
        match item {
            From::Table {
                relation,
                table,
                alias,
            } if table.includes_partitions() => {
                let partitions = (self.lookup)(table)?;
                let relation = *relation;
                let mut leaves = Vec::new();
                let pruning = Pruning {
                    relation,
                    parameters: self.parameters,
                    context: self.context,
                };
                match &partitions.top {
                    Some(top) => pruning.add_leaves(top, terms, &mut leaves),
                    None => leaves.extend(partitions.leaves.values().map(|leaf| &**leaf)),
                }
                if leaves.is_empty() {
                    leaves.push(&partitions.empty);
                }
                let searches = terms
                    .iter()
                    .copied()
                    .filter(|term| is_search(term, relation));
                let query = self.union(&leaves, (relation, table), &searches.collect::<Vec<_>>());
                *item = From::Subquery {
                    relation,
                    query: Box::new(query),
                    alias: alias.clone(),
                    lateral: false,
                };
            }
            From::Join {
                kind,
                left,
                right,
                on,
            } => {
                let [of_left, of_right] = terms_of_sides(*kind, on.as_ref(), terms);
                self.from(left, &of_left)?;
                self.from(right, &of_right)?;
            }
            _ => {}
        }
        Ok(())
    }

    /// Builds a balanced UNION ALL of the partitions, since SQLite limits the length of a compound
    /// SELECT.
    fn union(
        &mut self,
        leaves: &[&Leaf],
        whole: (RelationId, &Table),
        terms: &[&Expression],
    ) -> Query {
        if let [leaf] = leaves {
            return self.rows_of(leaf, whole, terms);
        }
        let halves = leaves.split_at(leaves.len() / 2);
        let [left, right] =
            [halves.0, halves.1].map(|half| Box::new(self.union(half, whole, terms)));
        Query {
            columns: left.columns.clone(),
            body: Body::SetOperation {
                operator: SetOperator::Union,
                all: true,
                left,
                right,
            },
            ..Query::nothing()
        }
    }

    /// Selects the rows of a partition. It repeats the terms, so that only matching rows are
    /// fetched from other processes.
    fn rows_of(
        &mut self,
        leaf: &Leaf,
        (relation, whole): (RelationId, &Table),
        terms: &[&Expression],
    ) -> Query {
        let own = RelationId::added(AddedBy::Partitions, self.partitions.len() as u32);
        self.partitions.push((relation, leaf.table.id));
        let columns = whole.columns.iter().enumerate().map(|(at, column)| {
            let ty = column.ty.clone();
            match leaf.position_of(at) {
                _ if column.hidden && ty == Type::Record => {
                    self.unshown_values(leaf, own, (relation, at))
                }
                Some(position) => Expression::column(own, position, ty),
                None if at + 1 == leaf.width => {
                    Expression::constant(Value::Int(leaf.table.id.0.into()), ty)
                }
                None => Expression::constant(Value::Int(0), ty),
            }
        });
        let columns: Vec<_> = columns.collect();
        let mut filter = Expression {
            kind: ExpressionKind::And(terms.iter().copied().cloned().collect()),
            ty: Type::Bool,
        };
        visit::each_part_mut(&mut filter, &mut |part| {
            if let ExpressionKind::Column { column, .. } = part.kind {
                part.kind = columns[column].kind.clone();
            }
        });
        let filter = (!terms.is_empty()).then_some(filter);
        of_select(plain(columns, vec![from_table(&leaf.table, own)], filter))
    }

    /// The [record](Table::with_inheritors) with the rest of a row. Only writes and locks use it.
    fn unshown_values(
        &self,
        leaf: &Leaf,
        own: RelationId,
        (relation, column): (RelationId, usize),
    ) -> Expression {
        let wanted = ExpressionKind::Column { relation, column };
        if !visit::any_within(self.original, &mut |part| part.kind == wanted) {
            return Expression::constant(Value::Int(0), Type::Int8);
        }
        let field = |at: usize| Expression::column(own, at, leaf.table.columns[at].ty.clone());
        Expression {
            kind: ExpressionKind::Record(leaf.unshown().map(field).collect()),
            ty: Type::Record,
        }
    }
}

/// Whether a term compares a column of the relation with values that need no computing by routines.
fn is_search(term: &Expression, relation: RelationId) -> bool {
    let is_own = |operand| own_column(operand, relation).is_some();
    let is_comparison = match &term.kind {
        ExpressionKind::InList { operand, list, .. } => {
            is_own(operand) && list.iter().all(is_fixed)
        }
        ExpressionKind::AnyArray {
            operand,
            array,
            operator,
            ..
        } => operator.operator == Some("=") && is_own(operand) && is_fixed(array),
        _ => comparison(term, relation).is_some(),
    };
    is_comparison && !visit::any(term, &mut |part| part.called_routine().is_some())
}
