//! Splits a query that cannot be pushed down into parts that can, and a rest that runs on their
//! results, which it reads as tables in memory.
//!
//! Only the agent knows what its database can run. So there are splits of several [`Extent`]s, which
//! are tried from the largest. No split moves an expression that may leak into a barrier.

mod keys;
mod select;
mod table;

use std::collections::BTreeSet;
use std::sync::Arc;

use pyql_catalog::schema::Table;
use pyql_endpoint::pushdown::codec;
use pyql_endpoint::{Overlay, Read};
use pyql_executor::dialect::tables;
use pyql_expression::expression::{Expression, ExpressionKind as Kind};
use pyql_expression::query::{Body, From, Query, RelationId};
use pyql_expression::query_builder::{of_select, plain};
use pyql_expression::visit;
use pyql_parser::keywords::SetOperator;
use pyql_plan::changed_settings::with_volatile_reads;
use pyql_plan::point::is_fixed;
use pyql_plan::pushdown::{has_limit, with_key_order};
use pyql_plan::{barrier, memory_table};
use pyql_types::id::TableId;
use pyql_types::{Type, Value};

use super::local_tables::as_values;
use super::terms::{fold_operands, terms_of, truth};
use keys::KeySource;
pub(crate) use table::TableRows;

/// The maximum number of parts of one query. Each takes a round trip.
const PARTS_MAX: usize = 32;

/// How much of a SELECT is pushed down at most.
#[derive(Clone, Copy, Debug, PartialEq, PartialOrd)]
pub(crate) enum Extent {
    /// For each table, the rows that satisfy its own conditions and have the keys of a join.
    Tables,
    /// FROM, and the terms of WHERE that need no node.
    Rows,
    /// All but the expressions of the select list.
    Result,
}

impl Extent {
    /// In the order in which they are tried.
    pub(crate) const ALL: [Extent; 3] = [Extent::Result, Extent::Rows, Extent::Tables];
}

/// A query as parts and a rest.
#[derive(PartialEq)]
pub(crate) struct Split {
    /// In the order in which they must run.
    pub(crate) parts: Vec<Part>,
    /// Reads the results of the parts, and no rows of the replica.
    pub(crate) rest: Query,
}

/// A query for the replica's database.
#[derive(PartialEq)]
pub(crate) struct Part {
    pub(crate) query: Query,
    /// The table in memory that gets the result.
    pub(crate) result: TableId,
    /// Set if the query selects stored rows of one table, without the transaction's writes.
    pub(crate) table: Option<TableRows>,
}

/// Splits one query in several ways.
pub(crate) struct Splitter {
    /// With the values that are known before it runs.
    query: Query,
    overlay: Arc<Overlay>,
    is_native: bool,
    /// Whether the database can run `ORDER BY random()` and VALUES of any type.
    is_postgres: bool,
    /// The tables that a part of any extent may read.
    sendable: BTreeSet<TableId>,
    /// The terms that the database has refused.
    refused: Vec<Expression>,
}

impl Splitter {
    /// `has_pending` tells whether the transaction's writes can be sent with a query. Returns `None`
    /// if the query changes settings that it reads, or if a value of the session fails.
    pub(crate) fn new(read: &Read, is_postgres: bool, has_pending: bool) -> Option<Splitter> {
        if with_volatile_reads(&read.query, &read.context.schema).is_some() {
            return None;
        }
        // The pages of a result must fit together, whether or not each of them can be split.
        let mut query = Arc::unwrap_or_clone(with_key_order(&read.query));
        // On rows in memory, such an error would occur even if no row needs the value.
        if codec::fold_session_values(&mut query, &read.parameters, &read.context) {
            return None;
        }
        let is_guarded = read.delegation.is_guarded;
        fold_operands(&mut query, &read.parameters, &read.context, is_guarded);
        if is_guarded {
            barrier::pass_conditions(&mut query);
        }
        let overlay = read.overlay.clone().unwrap_or_default();
        let sendable = tables(&query)
            .into_iter()
            .filter(|id| match overlay.table(*id) {
                Some(has_all) => has_pending && !has_all,
                None => true,
            });
        Some(Splitter {
            sendable: sendable.collect(),
            refused: Vec::new(),
            query,
            overlay,
            is_native: read.context.schema.native.is_on(),
            is_postgres,
        })
    }

    /// Returns `None` if no part would select fewer rows than its tables have.
    pub(crate) fn split(&self, extent: Extent) -> Option<Split> {
        let with_values = (self.is_postgres && extent > Extent::Tables)
            .then(|| as_values(&self.query, &self.overlay));
        let mut rest = with_values.flatten().unwrap_or_else(|| self.query.clone());
        let mut walk = Walk {
            splitter: self,
            extent,
            parts: Vec::new(),
            sources: Vec::new(),
            taken_relations: visit::relations_within(&rest),
            last_relation: RelationId(0),
            last_table: 0,
        };
        walk.query(&mut rest, &[]);
        let parts = walk.parts;
        (parts.len() <= PARTS_MAX && parts.iter().any(Part::is_selective))
            .then_some(Split { parts, rest })
    }

    /// Returns the terms on single tables, each with a query without rows that has only this term.
    pub(crate) fn probes(&self) -> Vec<(Expression, Query)> {
        let parts = self.split(Extent::Tables).map(|split| split.parts);
        let mut probes = Vec::new();
        for part in parts.into_iter().flatten() {
            let Body::Select(select) = part.query.body else {
                continue;
            };
            for term in terms_of(select.filter.as_ref()) {
                let from = select.from.clone();
                let filter = Some(term.clone());
                let mut query = of_select(plain(vec![truth(true)], from, filter));
                query.limit = Some(Expression::constant(Value::Int(0), Type::Int8));
                probes.push((term, query));
            }
        }
        probes
    }

    /// Leaves a term to the rest from now on.
    pub(crate) fn refuse(&mut self, term: Expression) {
        self.refused.push(term);
    }

    /// Whether all conditions of the query only compare columns with values or with each other.
    pub(crate) fn only_compares(&self) -> bool {
        let is_operand = |operand: &Expression| match &operand.kind {
            Kind::Cast { operand, .. } => {
                matches!(operand.kind, Kind::Column { .. }) || is_fixed(operand)
            }
            kind => matches!(kind, Kind::Column { .. }) || is_fixed(operand),
        };
        let is_comparison = |term: &Expression| {
            term.as_binary_call()
                .is_some_and(|(function, left, right)| {
                    matches!(function.operator, Some("=" | "<" | "<=" | ">" | ">="))
                        && is_operand(left)
                        && is_operand(right)
                })
        };
        let mut is_plain = true;
        visit::each_query(&self.query, &mut |query| {
            if let Body::Select(select) = &query.body {
                is_plain &= terms_of(select.filter.as_ref()).iter().all(is_comparison);
            }
        });
        is_plain
    }

    /// Whether the replica has rows of a table that the query may need.
    fn is_stored(&self, table: TableId) -> bool {
        self.overlay.table(table) != Some(true)
    }

    /// Whether a node would send an expression to an agent.
    fn can_send(&self, expression: &Expression) -> bool {
        !visit::part_within(expression, &mut |part| {
            self.needs_node(part)
                || visit::subquery(part).is_some_and(|query| !self.has_tables_of(query))
        })
    }

    fn can_send_query(&self, query: &Query) -> bool {
        self.has_tables_of(query) && !visit::any_within(query, &mut |part| self.needs_node(part))
    }

    fn has_tables_of(&self, query: &Query) -> bool {
        tables(query).iter().all(|id| self.sendable.contains(id))
    }

    fn needs_node(&self, part: &Expression) -> bool {
        codec::need_for_node(part, self.is_native).is_some() || self.refused.contains(part)
    }
}

impl Part {
    /// Whether it may return fewer rows than its tables have.
    pub(crate) fn is_selective(&self) -> bool {
        let mut selects = self
            .table
            .as_ref()
            .is_some_and(|rows| !rows.keys.is_empty());
        visit::each_query(&self.query, &mut |query| {
            selects |= has_limit(query);
            if let Body::Select(select) = &query.body {
                let joins = matches!(select.from[..], [From::Join { .. }, ..]);
                selects |= select.filter.is_some() || select.grouped || joins;
            }
        });
        selects
    }
}

/// One pass over a query, which replaces its stored tables by the results of parts.
struct Walk<'a> {
    splitter: &'a Splitter,
    extent: Extent,
    parts: Vec<Part>,
    /// The items of this SELECT and of those around it whose rows are known by now.
    sources: Vec<KeySource>,
    /// The relations of the query, whose ids may be as high as any.
    taken_relations: BTreeSet<RelationId>,
    last_relation: RelationId,
    last_table: u32,
}

impl Walk<'_> {
    /// Visits a query of whose rows only those are needed that satisfy `passed`. These terms name
    /// the query's result as the relation [`table::RESULT`].
    fn query(&mut self, query: &mut Query, passed: &[Expression]) {
        if self.parts.len() > PARTS_MAX {
            return;
        }
        let passed = table::passed_into(query, passed);
        let is_cut = self.extent > Extent::Tables && self.cut_select(query, &passed);
        for common in &mut query.with {
            self.query(&mut common.query, &[]);
        }
        match &mut query.body {
            Body::Select(_) => return self.cut_tables(query, if is_cut { &[] } else { &passed }),
            Body::SetOperation {
                operator,
                left,
                right,
                ..
            } => {
                let is_union = *operator == SetOperator::Union;
                let passed = if is_union { &passed[..] } else { &[] };
                self.query(left, passed);
                self.query(right, passed);
            }
            Body::Values(_) => {}
        }
        self.subqueries(query, |_| true);
    }

    /// Visits the chosen queries in the expressions of a query.
    fn subqueries(&mut self, query: &mut Query, is_chosen: fn(&Query) -> bool) {
        visit::own_expressions_mut(query, &mut |expression| {
            visit::each_part_mut(expression, &mut |part| {
                if let Some(inner) = visit::subquery_mut(part)
                    && is_chosen(inner)
                {
                    self.query(inner, &[]);
                }
            });
        });
    }

    fn new_relation(&mut self) -> RelationId {
        self.last_relation.0 += 1;
        while self.taken_relations.contains(&self.last_relation) {
            self.last_relation.0 += 1;
        }
        self.last_relation
    }

    /// Defines a table in memory whose id the statement does not use.
    fn new_table<'a>(&mut self, types: impl Iterator<Item = &'a Type>) -> Arc<Table> {
        let taken = &self.splitter.overlay.memory_tables;
        self.last_table += 1;
        while taken.contains_key(&memory_table::id(self.last_table)) {
            self.last_table += 1;
        }
        memory_table::table(memory_table::id(self.last_table), types)
    }

    /// Whether the replica has rows of a table that the query may need.
    fn is_stored(&self, table: TableId) -> bool {
        self.splitter.is_stored(table) && !self.parts.iter().any(|part| part.result == table)
    }
}
