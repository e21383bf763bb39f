//! Renders WHERE and ON so that their terms are evaluated in PostgreSQL's order: the cheapest first,
//! and those of equal cost as they are written. Applications rely on this order to guard a cast or
//! to take only the locks that they need.
//!
//! SQLite evaluates the terms of a loop in three passes: the terms that the index covers, then the
//! other terms, and last the terms with a correlated subquery. Only within a pass does it keep the
//! written order. So a term is *postponed* to the last pass by a correlated subquery in a branch
//! that never runs.

use std::borrow::Cow;
use std::collections::BTreeSet;

use pyql_base::error::Result;
use pyql_expression::evaluate::is_immutable;
use pyql_expression::evaluate::walk::children;
use pyql_expression::expression::{Expression, ExpressionKind};
use pyql_expression::function::Intrinsic;
use pyql_expression::query::{From, RelationId, Select};
use pyql_expression::visit;
use pyql_optimizer::changes_setting;
use pyql_optimizer::join::{leaves, relation_of};
use pyql_optimizer::native::{NativeCast, native_cast};
use pyql_optimizer::terms::{all_of, conjuncts, is_correlated};
use pyql_parser::keywords::JoinKind;

use super::volatility::{
    is_join_filter, is_observable, is_row_filter, item_calls, reads_earlier_effect,
};
use super::{Renderer, walk};

/// PostgreSQL's default cost of a function in SQL or PL/pgSQL. A built-in function costs 1.
const ROUTINE_COST: usize = 100;

/// The cost of a correlated subquery. Reading one page costs PostgreSQL 400 calls.
const SUBQUERY_COST: usize = 400;

impl Renderer<'_> {
    /// Renders a condition. Its AND is always rendered natively, so that SQLite can use an index
    /// for each term.
    pub(super) fn condition(&mut self, condition: &Expression) -> Result<String> {
        self.condition_over(condition, &[])
    }

    /// Renders the condition for the rows of some FROM items, which must have been rendered.
    pub(super) fn condition_over(
        &mut self,
        condition: &Expression,
        from: &[&From],
    ) -> Result<String> {
        if self.lazy == 0 && walk::is_fixed(condition) {
            return self.expression(condition);
        }
        // Functions from the select list run after WHERE.
        let own = leaves(from.iter().copied())
            .into_iter()
            .filter_map(relation_of);
        let own: BTreeSet<_> = own
            .filter(|relation| !self.side_by_side.contains_key(relation))
            .collect();
        let terms = by_cost(condition);
        self.joined(&terms, "AND", &|this, term| {
            if this.is_volatile
                && (is_row_filter(term)
                    || is_join_filter(term, &own)
                    || reads_earlier_effect(term, &terms))
            {
                this.volatile_term(term, from, &own)
            } else {
                this.term(term)
            }
        })
    }

    /// Renders a term. SQLite evaluates its operands only until the result is decided.
    fn term(&mut self, term: &Expression) -> Result<String> {
        match &term.kind {
            _ if self.lazy == 0 && walk::is_fixed(term) => self.expression(term),
            ExpressionKind::And(items) => self.joined(items, "AND", &Self::term),
            ExpressionKind::Or(items) if !visit::is_volatile(term) => {
                self.joined(items, "OR", &Self::term)
            }
            // The plus keeps SQLite from turning EXISTS into one more loop of the join, which could
            // come after a volatile call.
            ExpressionKind::Exists { .. } if self.is_volatile => {
                Ok(format!("+{}", self.expression(term)?))
            }
            _ => self.expression(term),
        }
    }

    /// Renders a term that SQLite must postpone, and may neither copy nor use to search an index.
    fn volatile_term(
        &mut self,
        term: &Expression,
        from: &[&From],
        own: &BTreeSet<RelationId>,
    ) -> Result<String> {
        let mut sql = self.expression(term)?;
        if let [
            From::Table {
                relation, table, ..
            },
        ] = from
            && self.filtered_once.contains(relation)
        {
            let key = table
                .key_positions()
                .into_iter()
                .map(|position| (*relation, position));
            sql = self.remembered_by(key, &sql)?;
        }
        // SQLite evaluates a term in the innermost loop whose columns it mentions.
        let mut anchors = Vec::new();
        visit::columns(term, &mut |relation, position| {
            if anchors.is_empty() && own.contains(&relation) {
                anchors.push((relation, position));
            }
        });
        if anchors.is_empty() {
            anchors.extend(own.iter().map(|relation| (*relation, 0)));
        }
        let mut unreached = String::new();
        for (relation, position) in anchors {
            unreached += &format!(" WHEN 0 THEN (SELECT {})", self.column(relation, position)?);
        }
        Ok(format!("(CASE WHEN {sql} THEN 1{unreached} END)"))
    }

    /// Adds a true term to a WHERE clause for each volatile item. With DISTINCT, SQLite leaves out a
    /// LEFT JOIN whose columns are not mentioned.
    pub(super) fn keep_volatile_items(
        &mut self,
        select: &Select,
        filter: &mut String,
    ) -> Result<()> {
        let items = leaves(&select.from)
            .into_iter()
            .filter(|leaf| item_calls(leaf, is_observable));
        for relation in items.filter_map(relation_of) {
            let word = if filter.is_empty() { "WHERE" } else { "AND" };
            *filter += &format!(
                " {word} CASE WHEN 0 THEN {} ELSE 1 END",
                self.column(relation, 0)?
            );
        }
        Ok(())
    }

    /// An additional argument for `pyql_compute` that postpones any term which contains the call.
    /// It stays with the call when SQLite merges a view into the query around it.
    pub(super) fn postponing_argument(&mut self, computed: &Expression) -> Result<Option<String>> {
        if !self.postpones || is_row_filter(computed) {
            return Ok(None);
        }
        let column = first_column(computed).map(|column| self.expression(column));
        Ok(column
            .transpose()?
            .map(|column| format!("CASE WHEN 0 THEN (SELECT {column}) END")))
    }

    /// Moves the terms of inner joins to WHERE if their order matters. SQLite would evaluate them
    /// after all terms of WHERE.
    pub(super) fn with_one_condition<'s>(&self, select: &'s Select) -> Cow<'s, Select> {
        let has_join = select
            .from
            .iter()
            .any(|source| matches!(source, From::Join { .. }));
        if !(self.postpones && has_join) {
            return Cow::Borrowed(select);
        }
        let mut select = select.clone();
        let mut terms = Vec::new();
        for item in &mut select.from {
            take_inner_conditions(item, &mut terms);
        }
        terms.extend(select.filter.take());
        select.filter = (!terms.is_empty()).then(|| all_of(terms));
        Cow::Owned(select)
    }
}

/// Removes the conditions of the inner joins that are not on the nullable side of an outer join.
fn take_inner_conditions(item: &mut From, terms: &mut Vec<Expression>) {
    let From::Join {
        kind,
        left,
        right,
        on,
    } = item
    else {
        return;
    };
    match kind {
        JoinKind::Cross | JoinKind::Inner => {
            take_inner_conditions(left, terms);
            take_inner_conditions(right, terms);
            terms.extend(on.take());
        }
        JoinKind::Left => take_inner_conditions(left, terms),
        JoinKind::Right => take_inner_conditions(right, terms),
        JoinKind::Full => {}
    }
}

/// The first column outside of aggregates, window functions and subqueries.
fn first_column(part: &Expression) -> Option<&Expression> {
    match part.kind {
        ExpressionKind::Column { .. } => Some(part),
        _ if walk::needs_engine(part) => None,
        _ => children(part).into_iter().find_map(first_column),
    }
}

/// The terms of a condition in the order of their evaluation. Comparisons that cannot fail come
/// first whatever they cost, because nobody can observe that they were evaluated too early.
pub(super) fn by_cost(condition: &Expression) -> Vec<&Expression> {
    let mut terms = conjuncts(condition);
    let changes_settings = walk::any(condition, &changes_setting);
    terms.sort_by_cached_key(|term| {
        let has_subquery = walk::any(term, &|part| visit::subquery(part).is_some());
        if has_subquery || walk::may_fail(term) {
            cost(term, changes_settings)
        } else {
            0
        }
    });
    terms
}

/// An estimate of PostgreSQL's cost for evaluating an expression, in calls of built-in functions.
/// Stable calls with constant arguments are free, unless the condition changes settings.
fn cost(part: &Expression, changes_settings: bool) -> usize {
    use ExpressionKind as K;
    let own = match &part.kind {
        // Its value is ready when HAVING is evaluated.
        K::Aggregate(_) => return 0,
        _ if visit::subquery(part).is_some_and(is_correlated) => SUBQUERY_COST,
        K::Call { function, .. } => match function.intrinsic {
            Some(Intrinsic::Routine(_)) => ROUTINE_COST,
            // PostgreSQL needs no call for these.
            Some(Intrinsic::Collation(_) | Intrinsic::Field) => 0,
            _ => 1,
        },
        K::Cast { operand, .. } => match (operand.ty.is_string(), part.ty.is_string()) {
            (true, true) => usize::from(!matches!(
                native_cast(&operand.ty, &part.ty),
                Some(NativeCast::Same)
            )),
            (false, false) => 1,
            // One call prints the value, and another call parses it.
            _ => 2,
        },
        K::InList { list, .. } => list.len().div_ceil(2).min(2),
        K::AnyArray { .. }
        | K::AnyQuery { .. }
        | K::IsDistinct { .. }
        | K::NullIf { .. }
        | K::Extreme { .. }
        | K::Checked { .. } => 1,
        _ => 0,
    };
    let varying = children(part)
        .into_iter()
        .filter(|child| !walk::is_fixed(child) || changes_settings && !is_immutable(child));
    own + varying
        .map(|child| cost(child, changes_settings))
        .sum::<usize>()
}
