//! Rewrites the joins and subqueries that have no plan, so that SQLite's own plan is not quadratic.
//!
//! These rules need no statistics. They are the last step for every query, also for a short query
//! that skips the rest of the optimizer.

pub(crate) mod exists;
pub(crate) mod joins;

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet, HashMap};

use pyql_base::error::Result;
use pyql_base::limits::spend;
use pyql_expression::evaluate::walk::each_child;
use pyql_expression::expression::{Expression, ExpressionKind};
use pyql_expression::query::{Body, CommonTableId, From, Query, RelationId, Select};
use pyql_expression::visit;

use crate::endless::Endless;
use crate::plan::{JoinPlan, Plans, TableParts};
use crate::subquery_order::sorted_items;
use crate::unions::select_of;
pub use exists::{Membership, Memberships};
use joins::{FromColumn, columns_of, is_join};
pub use joins::{Overlaid, OverlaidTable};

/// The work units charged for each node of a query, per enclosing query.
const PART_UNITS: usize = 8;

/// How a query is going to run.
pub struct Setting<'a> {
    /// `None` for a short query, for which storing a table is not worth its cost.
    pub plans: Option<&'a Plans>,
    /// Whether the plans with hash tables may be followed.
    pub hashes: bool,
    /// The relations that read only a part of their table.
    pub parts: &'a TableParts,
    /// The tables for which the transaction has written rows.
    pub overlaid: &'a Overlaid,
    /// How often the query refers to each CTE.
    pub common_uses: &'a HashMap<CommonTableId, usize>,
}

/// What the executor must know of a rewritten query.
#[derive(Default)]
pub struct Marks {
    /// The items that must be the outermost loop of their join, which keeps their order.
    pub sorted: BTreeSet<RelationId>,
    /// The stored items that have written rows or computed keys.
    pub untyped: BTreeSet<RelationId>,
    /// The CTEs that must not be stored.
    pub endless: Endless,
    /// The EXISTS that have become IN.
    pub memberships: Memberships,
}

/// Returns the final form of a query's joins. Fails if the statement is cancelled or over its limits.
pub fn rewrite<'q>(query: &'q Query, setting: Setting<'_>) -> Result<(Cow<'q, Query>, Marks)> {
    let mut rewrite = JoinRewrite {
        setting,
        marks: Marks {
            sorted: sorted_items(query),
            ..Marks::default()
        },
        common_columns: HashMap::new(),
        inner_ids: BTreeMap::new(),
    };
    let mut query = Cow::Borrowed(query);
    if visit::relations_within(&query).len() > 1 || !rewrite.marks.sorted.is_empty() {
        rewrite.query(query.to_mut())?;
    }
    Ok((query, rewrite.marks))
}

struct JoinRewrite<'a> {
    setting: Setting<'a>,
    marks: Marks,
    /// The columns of the CTEs that are in scope.
    common_columns: HashMap<CommonTableId, Vec<FromColumn>>,
    /// The id of each stored item inside its subquery. Copies of an expression must stay equal.
    inner_ids: BTreeMap<RelationId, RelationId>,
}

impl JoinRewrite<'_> {
    fn query(&mut self, query: &mut Query) -> Result<()> {
        let mut parts = 1;
        visit::expressions(query, &mut |expression| parts += visit::size(expression));
        spend(PART_UNITS * parts)?;
        for common in &mut query.with {
            self.marks.endless.note(common);
            let is_shared = self
                .setting
                .common_uses
                .get(&common.id)
                .is_some_and(|uses| *uses > 1);
            let is_stored =
                common.materialized.unwrap_or(is_shared) || visit::is_volatile_query(&common.query);
            self.common_columns
                .insert(common.id, columns_of(&common.query, is_stored));
            self.query(&mut common.query)?;
        }
        match &mut query.body {
            Body::Select(select) => self.select(select)?,
            Body::SetOperation { left, right, .. } => {
                self.query(left)?;
                self.query(right)?;
            }
            Body::Values(_) => {}
        }
        let mut outcome = Ok(());
        visit::own_expressions_mut(query, &mut |expression| {
            self.expression(expression, &mut outcome)
        });
        outcome
    }

    fn select(&mut self, select: &mut Select) -> Result<()> {
        let hashes = self.setting.hashes;
        if !select
            .from
            .iter()
            .any(|source| self.marks.endless.is_item(source))
        {
            self.keep_order(select);
            if self.plan_of(select).is_none() {
                if let Cow::Owned(changed) = self.with_stored_items(select) {
                    *select = changed;
                }
                // SQLite may read these items late, or several times.
                self.setting.hashes &= !is_join(select);
            }
        }
        let outcome = select
            .from
            .iter_mut()
            .try_for_each(|source| self.item(source));
        self.setting.hashes = hashes;
        outcome
    }

    fn item(&mut self, item: &mut From) -> Result<()> {
        match item {
            From::Join { left, right, .. } => self.item(left).and_then(|()| self.item(right)),
            From::Subquery { query, .. } => self.query(query),
            From::Table { .. } | From::Common { .. } | From::Function { .. } => Ok(()),
        }
    }

    fn expression(&mut self, part: &mut Expression, outcome: &mut Result<()>) {
        each_child(part, &mut |child| self.expression(child, outcome));
        let is_exists = matches!(part.kind, ExpressionKind::Exists { .. });
        if outcome.is_ok()
            && let Some(query) = visit::subquery_mut(part)
        {
            *outcome = if is_exists {
                self.exists(query)
            } else {
                self.query(query)
            };
        }
    }

    fn exists(&mut self, query: &mut Query) -> Result<()> {
        let plan = select_of(query).and_then(|select| self.plan_of(select));
        // IN would collect all rows of an endless table first.
        let stays =
            plan.is_some_and(JoinPlan::is_semi_join) || self.marks.endless.is_read_by(query);
        let test = (!stays).then(|| exists::as_in_test(query)).flatten();
        // A planned index search has already been weighed against a scan.
        let Some(mut test) = test.filter(|test| !test.has_index || plan.is_none()) else {
            return self.query(query);
        };
        // The plan of the subquery is for the conditions that this form lacks.
        let plans = self.setting.plans.take();
        self.query(&mut test.rows)?;
        self.setting.plans = plans;
        self.marks.memberships.replace(query, test);
        Ok(())
    }

    fn plan_of(&self, select: &Select) -> Option<&JoinPlan> {
        let (plan, _) = self.setting.plans?.of(select)?;
        (self.setting.hashes || !plan.steps.iter().any(|step| step.is_hashed)).then_some(plan)
    }
}
