//! Set-returning functions in a select list, in ORDER BY and in GROUP BY.
//!
//! The calls in a select list become an additional FROM item, in which an engine
//! evaluates them side by side. Those in the arguments of others are evaluated
//! first. A key of ORDER BY becomes a hidden column of the select list. In a
//! grouped query they are evaluated over its groups, except for those in keys
//! of GROUP BY, which become a FROM item here. As in PostgreSQL, they are not
//! allowed in conditions, CASE and COALESCE.
//!
//! Not handled: such functions in DISTINCT ON and in window definitions.

use std::fmt::Display;

use pyql_base::error::{Error, Result, SqlState};
use pyql_expression::evaluate::walk;
use pyql_expression::expression::{AddedBy, Expression, ExpressionKind};
use pyql_expression::query::{
    Distinct, From, OutputColumn, RelationId, Select as BoundSelect, SortBy, SortKey,
};
use pyql_expression::visit;
use pyql_parser::syntax::Location;

use crate::Binder;
use crate::names::scope::Clause;
use crate::query::grouping_sets::Grouping;

const HINT: &str = "You might be able to move the set-returning function into a LATERAL FROM item.";

impl Binder<'_> {
    /// Records a call of a set-returning function. Fails if it is not allowed
    /// here.
    pub(crate) fn note_set_call(&mut self, location: Location) -> Result<()> {
        let construct = "a set-returning function at this place";
        let Some(scope) = self.scopes.last_mut() else {
            return self.unsupported(construct, location);
        };
        let refused = match (scope.in_aggregate, scope.in_window, scope.clause) {
            (true, ..) => Some("aggregate function calls cannot contain"),
            (_, true, clause) if clause != Clause::Window => {
                Some("window function calls cannot contain")
            }
            _ => None,
        };
        if let Some(refused) = refused {
            let message = format!("{refused} set-returning function calls");
            let error = self.error(SqlState::FEATURE_NOT_SUPPORTED, location, message);
            return Err(error.hint(HINT));
        }
        match scope.clause {
            Clause::Targets | Clause::OrderBy | Clause::GroupBy => {
                scope.set_call.get_or_insert(location);
                Ok(())
            }
            Clause::Values if scope.single_row => {
                scope.set_call.get_or_insert(location);
                Ok(())
            }
            Clause::DistinctOn | Clause::Window => self.unsupported(construct, location),
            Clause::From => {
                let message = "set-returning functions must appear at top level of FROM";
                Err(self.error(SqlState::FEATURE_NOT_SUPPORTED, location, message))
            }
            clause => {
                let clause = clause.forbids_aggregates().unwrap_or("HAVING");
                let message = format!("set-returning functions are not allowed in {clause}");
                Err(self.error(SqlState::FEATURE_NOT_SUPPORTED, location, message))
            }
        }
    }

    /// Fails if an expression has a set-returning function in a construct that
    /// does not allow it.
    pub(crate) fn check_set_calls<'e>(
        &self,
        expressions: impl Iterator<Item = &'e Expression>,
        order_by: &'e [SortKey],
    ) -> Result<()> {
        let Some(location) = self.scopes.last().and_then(|scope| scope.set_call) else {
            return Ok(());
        };
        let mut misplaced = None;
        let sorted = order_by.iter().filter_map(|key| match &key.by {
            SortBy::Expression(by) => Some(by),
            SortBy::Column(_) => None,
        });
        for expression in expressions.chain(sorted) {
            visit::any(expression, &mut |part| {
                misplaced = misplaced.or_else(|| misplacement(part));
                misplaced.is_some()
            });
        }
        match misplaced {
            Some(construct) => {
                let message = format!("set-returning functions are not allowed in {construct}");
                let error = self.error(SqlState::FEATURE_NOT_SUPPORTED, location, message);
                Err(error.hint(HINT))
            }
            None => Ok(()),
        }
    }

    /// Fails if one of the operands has a set-returning function. `subject` names them in the message.
    pub(crate) fn refuse_sets<'e>(
        &self,
        operands: impl IntoIterator<Item = &'e Expression>,
        subject: impl Display,
        location: Location,
    ) -> Result<()> {
        if self
            .scopes
            .last()
            .is_none_or(|scope| scope.set_call.is_none())
        {
            return Ok(());
        }
        let mut operands = operands.into_iter();
        let Some(first) = operands.find(|operand| has_set_call(operand)) else {
            return Ok(());
        };
        // PostgreSQL finds the errors within the operands first.
        self.check_set_calls([first].into_iter().chain(operands), &[])?;
        let message = format!("{subject} must not return a set");
        Err(self.error(SqlState::DATATYPE_MISMATCH, location, message))
    }

    /// Moves the set-returning functions in keys of GROUP BY into FROM.
    pub(crate) fn group_by_rows(
        &mut self,
        select: &mut BoundSelect,
        grouping: &mut Grouping,
        order_by: &mut [SortKey],
    ) -> Result<()> {
        if !grouping.keys.iter().any(has_set_call) {
            return Ok(());
        }
        let mut relation = self.relation();
        if grouping
            .keys
            .iter()
            .any(|key| has_set_call(key) && visit::is_volatile(key))
        {
            relation = RelationId::added(AddedBy::GroupKeys, relation.0);
        }
        self.note_relation(relation);
        let mut calls = Vec::new();
        for at in 0..grouping.keys.len() {
            let key = grouping.keys[at].clone();
            if !has_set_call(&key) {
                continue;
            }
            let mut moved = key.clone();
            take_calls(&mut moved, relation, &mut calls);
            let distinct = match &mut select.distinct {
                Distinct::On(keys) => keys.as_mut_slice(),
                _ => &mut [],
            };
            let sorted = order_by.iter_mut().filter_map(|key| match &mut key.by {
                SortBy::Expression(by) => Some(by),
                SortBy::Column(_) => None,
            });
            let parts = select.projection.iter_mut().chain(&mut select.having);
            for part in parts.chain(distinct).chain(sorted) {
                replace(part, &key, &moved);
            }
            grouping.keys[at] = moved;
        }
        let nested = |call: &Expression| walk::children(call).into_iter().any(has_set_call);
        if calls.iter().any(|call| nested(call) || call.ty.is_record()) {
            return Err(Error::unsupported(
                "GROUP BY with this set-returning function",
            ));
        }
        let columns = calls.iter().map(|call| OutputColumn {
            name: "row".to_owned(),
            ty: call.ty.clone(),
            collation: Default::default(),
            origin: None,
            domain: None,
        });
        let columns = columns.collect();
        let more = calls.split_off(1);
        select.from.extend(calls.pop().map(|call| From::Function {
            relation,
            call,
            more,
            alias: "rows".to_owned(),
            columns,
            ordinality: false,
            lateral: true,
        }));
        select.group_by = grouping.keys.clone();
        Ok(())
    }
}

/// Makes the keys of ORDER BY that have set-returning functions hidden columns
/// of the select list.
pub(crate) fn sort_by_rows(select: &mut BoundSelect, order_by: &mut [SortKey]) {
    for key in order_by {
        if let SortBy::Expression(by) = &key.by
            && has_set_call(by)
        {
            select.projection.push(by.clone());
            key.by = SortBy::Column(select.projection.len() - 1);
        }
    }
}

/// Whether the select list or ORDER BY has a set-returning function.
pub fn yields_rows(select: &BoundSelect, order_by: &[SortKey]) -> bool {
    let sorted = order_by.iter().filter_map(|key| match &key.by {
        SortBy::Expression(by) => Some(by),
        SortBy::Column(_) => None,
    });
    select.projection.iter().chain(sorted).any(has_set_call)
}

fn take_calls(part: &mut Expression, relation: RelationId, calls: &mut Vec<Expression>) {
    if !part.is_set_call() {
        return walk::each_child(part, &mut |child| take_calls(child, relation, calls));
    }
    let known = calls.iter().position(|call| call == part);
    let position = known.unwrap_or(calls.len());
    let column = Expression::column(relation, position, part.ty.clone());
    let call = std::mem::replace(part, column);
    if known.is_none() {
        calls.push(call);
    }
}

fn replace(part: &mut Expression, old: &Expression, new: &Expression) {
    if part == old {
        *part = new.clone();
    } else {
        walk::each_child(part, &mut |child| replace(child, old, new))
    }
}

fn misplacement(part: &Expression) -> Option<&'static str> {
    let construct = match &part.kind {
        ExpressionKind::Case { .. } => "CASE",
        ExpressionKind::Coalesce(_) => "COALESCE",
        _ => return None,
    };
    let mut below = false;
    visit::children(part, &mut |child| below |= has_set_call(child));
    below.then_some(construct)
}

fn has_set_call(expression: &Expression) -> bool {
    visit::any(expression, &mut Expression::is_set_call)
}
