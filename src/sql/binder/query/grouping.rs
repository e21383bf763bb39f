//! Checks grouped queries: every column outside an aggregate must be determined
//! by the group.

use std::collections::BTreeSet;

use pyql_base::error::{Result, SqlState};
use pyql_catalog::schema::{PrimaryKey, Table};
use pyql_expression::expression::{Expression, ExpressionKind};
use pyql_expression::query::{From, RelationId, Select, SortBy, SortKey};
use pyql_expression::visit;
use pyql_parser::syntax::Location;

use super::grouping_sets::Grouping;
use crate::Binder;
use crate::security::state::PrivilegeChecks;

/// The grouping keys and relations of one query.
struct GroupingScope<'a> {
    keys: &'a [Expression],
    /// The keys that all grouping sets contain.
    common: &'a [Expression],
    /// The relations of this query. Columns of outer queries have a fixed value
    /// here.
    relations: &'a [RelationId],
    /// The relations of this query and of the queries around it.
    known: BTreeSet<RelationId>,
    /// The relations whose primary key is among the grouping keys, which
    /// determines all their columns.
    determined: Vec<RelationId>,
    checked: &'a PrivilegeChecks,
}

impl Binder<'_> {
    pub(crate) fn check_grouping(
        &self,
        select: &Select,
        order_by: &[SortKey],
        grouping: &Grouping,
    ) -> Result<()> {
        let Some(scope) = self.scopes.last() else {
            return Ok(());
        };
        let common = grouping.common();
        let around = self.scopes.iter().flat_map(|scope| &scope.relations);
        let mut groups = GroupingScope {
            keys: &grouping.keys,
            common: &common,
            relations: &scope.relations,
            known: around.copied().collect(),
            determined: Vec::new(),
            checked: &self.checked,
        };
        for from in &select.from {
            groups.determine(from);
        }
        let sorted = order_by.iter().filter_map(|key| match &key.by {
            SortBy::Expression(by) => Some(by),
            SortBy::Column(_) => None,
        });
        for expression in select.projection.iter().chain(&select.having).chain(sorted) {
            self.check_grouped(expression, &groups, false)?;
        }
        groups.keys = &common;
        for argument in &scope.direct_arguments {
            let in_all_sets = self.check_grouped(argument, &groups, false);
            if in_all_sets.is_err() && grouping.sets.len() > 1 {
                return Err(pyql_base::error::Error::unsupported(
                    "an argument before WITHIN GROUP that some grouping sets do not determine",
                ));
            }
            in_all_sets?;
        }
        Ok(())
    }

    fn check_grouped(
        &self,
        expression: &Expression,
        groups: &GroupingScope<'_>,
        in_subquery: bool,
    ) -> Result<()> {
        let is_column = matches!(expression.kind, ExpressionKind::Column { .. });
        if (is_column || !in_subquery) && groups.keys.contains(expression) {
            return Ok(());
        }
        match &expression.kind {
            ExpressionKind::Aggregate(aggregate) if !in_subquery || groups.is_own(expression) => {
                let mut direct = aggregate.arguments.iter().take(aggregate.direct);
                return direct.try_for_each(|e| self.check_grouped(e, groups, in_subquery));
            }
            ExpressionKind::Grouping(_) => return Ok(()),
            ExpressionKind::Column { relation, column } => {
                let own = groups.relations.contains(relation);
                if !own || groups.determined.contains(relation) {
                    if let (true, Some(notes)) = (own, &self.notes) {
                        notes.determined.borrow_mut().insert(*relation);
                    }
                    return Ok(());
                }
                return Err(self.ungrouped(*relation, *column, in_subquery));
            }
            _ => {}
        }
        let mut result = Ok(());
        visit::children(expression, &mut |child| {
            if result.is_ok() {
                result = self.check_grouped(child, groups, in_subquery);
            }
        });
        if let Some(query) = visit::subquery(expression) {
            visit::expressions(query, &mut |part| {
                if result.is_ok() {
                    result = self.check_grouped(part, groups, true);
                }
            });
        }
        result
    }

    fn ungrouped(
        &self,
        relation: RelationId,
        column: usize,
        in_subquery: bool,
    ) -> pyql_base::error::Error {
        let scope = self.scopes.last();
        let used = scope.and_then(|scope| scope.uses.get(&(relation, column)));
        let (location, name) = match used {
            Some((location, name)) => (*location, name.clone()),
            None => (Location(0), "?".to_owned()),
        };
        let message = if in_subquery {
            format!("subquery uses ungrouped column \"{name}\" from outer query")
        } else {
            format!(
                "column \"{name}\" must appear in the GROUP BY clause or be used in an aggregate function"
            )
        };
        self.error(SqlState::GROUPING_ERROR, location, message)
    }
}

impl GroupingScope<'_> {
    /// Whether an aggregate within a subquery belongs to this query.
    fn is_own(&self, aggregate: &Expression) -> bool {
        let mut own = false;
        let mut inner = false;
        visit::columns(aggregate, &mut |relation, _| {
            own |= self.relations.contains(&relation);
            inner |= !self.known.contains(&relation);
        });
        own && !inner
    }

    /// Finds the tables whose complete primary key is among the grouping keys.
    fn determine(&mut self, from: &From) {
        match from {
            From::Table {
                relation, table, ..
            } if self.has_key(*relation, table) => self.determined.push(*relation),
            From::Subquery {
                relation, query, ..
            } => {
                let table = self.checked.table_behind(query);
                if table.is_some_and(|table| self.has_key(*relation, table)) {
                    self.determined.push(*relation);
                }
            }
            From::Join { left, right, .. } => {
                self.determine(left);
                self.determine(right);
            }
            _ => {}
        }
    }

    fn has_key(&self, relation: RelationId, table: &Table) -> bool {
        let PrimaryKey::Declared { .. } = table.key else {
            return false;
        };
        table.key_positions().into_iter().all(|position| {
            self.common.iter().any(|key| {
                matches!(key.kind, ExpressionKind::Column { relation: r, column }
                    if r == relation && column == position)
            })
        })
    }
}
