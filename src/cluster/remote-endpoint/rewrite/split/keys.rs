//! Finds the keys that the terms on a table take from rows that are already known: those of a join,
//! or of a subquery.

use std::sync::Arc;

use pyql_executor::dialect::tables;
use pyql_expression::evaluate::walk;
use pyql_expression::expression::{Expression, ExpressionKind as Kind};
use pyql_expression::function::FunctionRef;
use pyql_expression::query::{Body, Distinct, From, Query, RelationId};
use pyql_expression::query_builder::{of_select, plain};
use pyql_expression::visit;
use pyql_plan::barrier;
use pyql_plan::pushdown::{VALUES_MAX, has_limit};
use pyql_types::{Row, Type, Value};

use super::Walk;
use crate::rewrite::terms::{
    all_of, has_subquery, is_collation_key, named_relations, terms_of, truth,
};

/// A term that a part gets when the parts before it have run.
#[derive(PartialEq)]
pub(crate) struct JoinKeys {
    /// Returns the distinct values from rows in memory, and at most one more than [`VALUES_MAX`].
    pub(crate) query: Arc<Query>,
    operand: Expression,
    equal: FunctionRef,
}

impl JoinKeys {
    /// Adds the term for the rows of [`JoinKeys::query`] to a part, unless they are too many.
    pub(crate) fn restrict(&self, part: &mut Query, rows: Vec<Row>) {
        let (Some(column), true) = (self.query.columns.first(), rows.len() <= VALUES_MAX) else {
            return;
        };
        let values = rows.into_iter().flatten().filter(|value| !value.is_null());
        let list: Vec<_> = values
            .map(|value| Expression::constant(value, column.ty.clone()))
            .collect();
        let mut term = truth(false);
        if !list.is_empty() {
            term.kind = Kind::InList {
                operand: Box::new(self.operand.clone()),
                list,
                equal: self.equal,
                negated: false,
            };
        }
        barrier::add(part, term);
    }
}

/// An item of FROM that needs no rows of the replica any more.
pub(super) struct KeySource {
    pub(super) relation: RelationId,
    pub(super) item: From,
    /// Terms that its needed rows satisfy.
    pub(super) terms: Vec<Expression>,
}

impl Walk<'_> {
    /// The keys that terms on a relation take from known rows.
    pub(super) fn join_keys(&self, terms: &[Expression], relation: RelationId) -> Vec<JoinKeys> {
        let mut keys = Vec::new();
        for term in terms {
            match &term.kind {
                Kind::AnyQuery {
                    operands,
                    query,
                    operators,
                    all: false,
                } => {
                    for (at, (own, equal)) in operands.iter().zip(operators).enumerate() {
                        keys.extend(self.keys_of_query((own, relation), *equal, query, at));
                    }
                }
                Kind::AnyArray {
                    operand,
                    array,
                    operator,
                    all: false,
                } => {
                    if let Kind::ArrayQuery(query) = &array.kind {
                        keys.extend(self.keys_of_query((operand, relation), *operator, query, 0));
                    }
                }
                Kind::Exists {
                    query,
                    negated: false,
                } => keys.extend(self.keys_of_exists(relation, query)),
                _ => keys.extend(comparisons(term).find_map(|(own, equal, other)| {
                    if !has_subquery(other) {
                        return self.keys_of_join((own, relation), equal, other);
                    }
                    let query = of_select(plain(vec![other.clone()], Vec::new(), None));
                    self.keys_of_query((own, relation), equal, &query, 0)
                })),
            }
        }
        keys
    }

    fn is_key(&self, value: &Expression, relation: RelationId) -> bool {
        self.only_names(value, relation) && !visit::any(value, &mut is_collation_key)
    }

    /// The keys for `own = other`, where `other` names an item of FROM whose rows are known.
    fn keys_of_join(
        &self,
        (own, relation): (&Expression, RelationId),
        equal: FunctionRef,
        other: &Expression,
    ) -> Option<JoinKeys> {
        let mut sources = self.sources.iter().rev();
        let source = sources.find(|source| self.is_key(other, source.relation))?;
        // An outer join may give the source a row of NULLs, which must have no key.
        if !walk::all(other, &mut is_strict) || !self.is_key(own, relation) {
            return None;
        }
        let filter = all_of(source.terms.clone());
        JoinKeys::of(own, equal, (other.clone(), source.item.clone()), filter)
    }

    /// The keys for `own`, which must equal the column `at` of one of a query's rows.
    fn keys_of_query(
        &self,
        (own, relation): (&Expression, RelationId),
        equal: FunctionRef,
        query: &Query,
        at: usize,
    ) -> Option<JoinKeys> {
        if !self.is_key(own, relation) || !self.is_repeatable(query) {
            return None;
        }
        let value = Expression::column(relation, at, query.columns.get(at)?.ty.clone());
        let item = From::Subquery {
            relation,
            query: Box::new(query.clone()),
            alias: "keys".to_owned(),
            lateral: false,
        };
        JoinKeys::of(own, equal, (value, item), None)
    }

    /// The keys that the WHERE of a subquery requires of an outer row, for that subquery to have a row.
    fn keys_of_exists(&self, relation: RelationId, query: &Query) -> Option<JoinKeys> {
        let Body::Select(select) = &query.body else {
            return None;
        };
        // A correlated subquery is visited later, so no part has read its stored tables yet.
        let reads_replica = tables(query).into_iter().any(|id| self.is_stored(id));
        if select.grouped || !query.with.is_empty() || reads_replica {
            return None;
        }
        let inner = visit::relations_of(&select.from);
        let is_inner = |value: &Expression| named_relations(value).is_subset(&inner);
        let (kept, correlated): (Vec<_>, Vec<_>) = terms_of(select.filter.as_ref())
            .into_iter()
            .partition(is_inner);
        let mut candidates = correlated.iter().flat_map(comparisons);
        candidates.find_map(|(own, equal, other)| {
            let rows = plain(
                vec![other.clone()],
                select.from.clone(),
                all_of(kept.clone()),
            );
            self.keys_of_query((own, relation), equal, &of_select(rows), 0)
        })
    }

    /// Whether a query that was visited can run alone, and has the same rows in each run.
    pub(super) fn is_repeatable(&self, query: &Query) -> bool {
        let mut varies = |part: &Expression| {
            let is_unordered = match &part.kind {
                Kind::Aggregate(aggregate) => {
                    let is_extreme = matches!(aggregate.function.name, "min" | "max");
                    !is_extreme || !part.ty.is_integer()
                }
                kind => matches!(kind, Kind::Window(_)),
            };
            is_unordered || self.splitter.needs_node(part)
        };
        let mut chooses_rows = false;
        visit::each_query(query, &mut |inner| {
            chooses_rows |= has_limit(inner)
                || matches!(&inner.body, Body::Select(select) if matches!(select.distinct, Distinct::On(_)));
        });
        // A written table is left in the query, for its written rows.
        let is_known = |id| {
            let mut cut = self.parts.iter().filter_map(|part| part.table.as_ref());
            !self.is_stored(id) || cut.any(|rows| rows.is_written && rows.table.id == id)
        };
        !chooses_rows
            && !visit::any_within(query, &mut varies)
            && !visit::depends_on_outside(query)
            && tables(query).into_iter().all(is_known)
    }
}

impl JoinKeys {
    /// The keys for `own = value`, where the value comes from the rows of an item that pass a filter.
    fn of(
        own: &Expression,
        equal: FunctionRef,
        (value, item): (Expression, From),
        filter: Option<Expression>,
    ) -> Option<JoinKeys> {
        // The operands may have changed their sides.
        let is_symmetric =
            own.ty.same_base(&value.ty) || own.ty.is_integer() && value.ty.is_integer();
        if equal.operator != Some("=") || !is_symmetric {
            return None;
        }
        let mut select = plain(vec![value], vec![item], filter);
        select.distinct = Distinct::Rows;
        let mut query = of_select(select);
        let limit = Value::Int(VALUES_MAX as i64 + 1);
        query.limit = Some(Expression::constant(limit, Type::Int8));
        Some(JoinKeys {
            query: Arc::new(query),
            operand: own.clone(),
            equal,
        })
    }
}

fn is_strict(part: &Expression) -> bool {
    match &part.kind {
        Kind::Call { function, .. } => function.strict,
        Kind::Column { .. } | Kind::Constant(_) | Kind::Parameter(_) | Kind::Cast { .. } => true,
        _ => false,
    }
}

/// An operator with its operands, in both orders.
fn comparisons(term: &Expression) -> impl Iterator<Item = (&Expression, FunctionRef, &Expression)> {
    let call = term.as_binary_call().into_iter();
    call.flat_map(|(operator, left, right)| [(left, operator, right), (right, operator, left)])
}
