//! Renders the optimizer's plan for a FROM, so that SQLite has no other choice.
//!
//! CROSS JOIN fixes the order of the loops, and INDEXED BY their B-trees. For a hash join,
//! `pyql_hash` collects the rows of an item, and `_pyql_hashed` finds the matching ones.

use std::collections::BTreeSet;

use pyql_base::error::{Error, Result};
use pyql_expression::expression::Expression;
use pyql_expression::query::{From, Query, RelationId, Select};
use pyql_optimizer::join::{is_independent, relation_of};
use pyql_optimizer::plan::{Access, JoinPlan, KEYS_MAX, Loop};
use pyql_optimizer::terms::{all_of, conjuncts, hash_key};
use pyql_parser::keywords::JoinKind;

use super::compute::call;
use super::from::{NARROW_COLUMNS, WIDE_COLUMNS};
use super::{ColumnNaming, FunctionSource, Renderer, Schedule, alias, quoted, written};

impl<'a> Renderer<'a> {
    /// Renders a part of the query that runs no earlier than `schedule` says.
    pub(super) fn at<T>(&mut self, schedule: Schedule, render: impl FnOnce(&mut Self) -> T) -> T {
        let around = self.schedule;
        self.schedule = around.max(schedule);
        let rendered = render(self);
        self.schedule = around;
        rendered
    }

    /// When a subquery in an expression or the operands of a set operation run.
    pub(super) fn schedule_of(&self, query: &Query) -> Schedule {
        if self.plans.is_some_and(|plans| plans.is_early(query)) {
            Schedule::First
        } else {
            Schedule::Later
        }
    }

    /// The plan of a SELECT, if it has one that can be followed at this place.
    pub(super) fn plan_of<'s>(
        &self,
        select: &'s Select,
    ) -> Option<(&'a JoinPlan, Vec<Loop<'a, 's>>)> {
        let (plan, loops) = self.plans?.of(select)?;
        (self.schedule < Schedule::Later || !plan.steps.iter().any(|step| step.is_hashed))
            .then_some((plan, loops))
    }

    /// Renders FROM and WHERE.
    pub(super) fn planned_join(
        &mut self,
        plan: &JoinPlan,
        loops: &[Loop<'_, '_>],
    ) -> Result<(String, String)> {
        let mut guards = String::new();
        let mut from = String::new();
        let mut first = String::new();
        let mut terms = Vec::new();
        let mut postponed = Vec::new();
        for (position, current) in loops.iter().enumerate() {
            let step = current.step;
            let item = &current.item;
            let mut matching = current.own.clone();
            let mut joining = current.joining.clone();
            let mut is_outer = item.on.is_some();
            let mut rows = match item.from {
                From::Table { table, .. }
                    if loops.len() <= written::LOOPS_MAX
                        && self.is_searched_with_written_rows(current, table) =>
                {
                    let (rows, is_real) =
                        self.written_table_search(current, table, &hint(&step.access))?;
                    (matching, joining, is_outer) = (Vec::new(), Vec::new(), false);
                    first += &format!("{is_real} AND ");
                    rows
                }
                From::Table { table, .. } => {
                    self.table(item.relation, table, &hint(&step.access))?
                }
                other => self.item(other, &mut BTreeSet::new())?,
            };
            if step.is_hashed {
                let own = std::mem::take(&mut matching);
                let is_guarded = !is_outer && plan.tests_first(step);
                rows = self.hash_lookup(current, &rows, &own, is_guarded.then_some(&mut guards))?;
            }
            matching.extend(joining);
            if is_outer {
                from += &format!(" LEFT JOIN {rows} ON {}", self.conjunction(&matching)?);
            } else {
                let word = if from.is_empty() { "" } else { " CROSS JOIN " };
                from += &format!("{word}{rows}");
                terms.extend(matching);
            }
            for term in &current.after {
                if plan
                    .steps_of(term)
                    .last()
                    .is_some_and(|last| *last < position)
                {
                    // SQLite evaluates a term in the last loop that it mentions.
                    let anchor = self.column(item.relation, 0)?;
                    postponed.push(format!(
                        " AND CASE WHEN {} THEN 1 WHEN 0 THEN {anchor} END",
                        self.condition(term)?
                    ));
                } else {
                    terms.push(*term);
                }
            }
            postponed.push(self.measuring_term(item.relation, false)?);
        }
        let from = format!(" FROM {guards}{from}");
        if first.is_empty() && terms.is_empty() && postponed.iter().all(String::is_empty) {
            return Ok((from, String::new()));
        }
        let terms = self.conjunction(&terms)?;
        let postponed = postponed.concat();
        Ok((from, format!(" WHERE {first}{terms}{postponed}")))
    }

    /// Renders the lookup in a hash table of `rows`, which is built in `guards` if they are given.
    fn hash_lookup(
        &mut self,
        current: &Loop<'_, '_>,
        rows: &str,
        own: &[&Expression],
        guards: Option<&mut String>,
    ) -> Result<String> {
        let relation = current.item.relation;
        let source = format!(
            "{rows} WHERE {}{}",
            self.conjunction(own)?,
            self.measuring_term(relation, true)?
        );
        let (function, mut table, probes) = self.hash_table(relation, &source, &current.keys)?;
        let probes = probes.join(", ");
        let name = alias(relation);
        // An empty hash table ends the scan before it begins.
        if let Some(guards) = guards {
            *guards += &format!(
                "(SELECT t FROM (SELECT {table} AS t LIMIT 1 OFFSET 0) WHERE t NOTNULL LIMIT 1) AS h{name} CROSS JOIN "
            );
            table = format!("h{name}.t");
        }
        Ok(format!("{function}({table}, {probes}) AS {name}"))
    }

    /// Under EXPLAIN ANALYZE, another term that counts the rows of an item. SQLite evaluates a
    /// correlated subquery after all terms before it.
    fn measuring_term(&mut self, relation: RelationId, is_hashed: bool) -> Result<String> {
        if !self.plans.is_some_and(|plans| plans.is_measured) {
            return Ok(String::new());
        }
        let count = format!("pyql_measure({}, {})", relation.0, u8::from(is_hashed));
        let anchor = self.column(relation, 0)?;
        Ok(format!(
            " AND (SELECT CASE WHEN {count} THEN 1 ELSE {anchor} END)"
        ))
    }

    /// Renders a FULL JOIN on an equality with a hash table, since SQLite builds no index for one.
    pub(super) fn hashed_full_join(
        &mut self,
        item: &From,
        is_plain: bool,
    ) -> Result<Option<String>> {
        let From::Join {
            kind: JoinKind::Full,
            left,
            right,
            on: Some(on),
        } = item
        else {
            return Ok(None);
        };
        let Some(relation) = relation_of(right) else {
            return Ok(None);
        };
        if !is_independent(right) {
            return Ok(None);
        }
        let mut others = conjuncts(on);
        let keys = others
            .extract_if(.., |term| hash_key(term, relation).is_some())
            .take(KEYS_MAX);
        let keys: Vec<_> = keys.filter_map(|term| hash_key(term, relation)).collect();
        if keys.is_empty() || self.schedule != Schedule::First {
            return Ok(None);
        }
        let schedule = if is_plain {
            Schedule::First
        } else {
            Schedule::Later
        };
        let side = |this: &mut Self, side| {
            this.at(schedule, |renderer| {
                renderer.item(side, &mut BTreeSet::new())
            })
        };
        let left = self
            .hashed_full_join(left, false)?
            .map_or_else(|| side(self, left), Ok)?;
        let source = side(self, right)?;
        let (function, table, probes) = self.hash_table(relation, &source, &keys)?;
        // SQLite leaves out ON when it reads the rows without a match.
        let alias = alias(relation);
        let probes = (1..)
            .zip(probes)
            .map(|(at, probe)| format!("{alias}.a{at} = {probe} AND "));
        let on = probes.into_iter().collect::<String>() + &self.conjunction(&others)?;
        Ok(Some(format!(
            "{left} FULL JOIN {function}({table}) AS {alias} ON {on}"
        )))
    }

    /// Returns the name of the function that reads a hash table, the subquery that builds it from
    /// `source`, and the values to look up.
    fn hash_table(
        &mut self,
        relation: RelationId,
        source: &str,
        keys: &[[&Expression; 2]],
    ) -> Result<(&'static str, String, Vec<String>)> {
        let mut stored = Vec::new();
        let mut probes = Vec::new();
        for [key, probe] in keys {
            stored.push(self.expression(key)?);
            probes.push(self.expression(probe)?);
        }
        let columns = self
            .hashed_columns
            .get(&relation)
            .cloned()
            .unwrap_or_default();
        for column in &columns {
            stored.push(self.column(relation, *column)?);
        }
        let function = match columns.len() {
            width if width <= NARROW_COLUMNS => "_pyql_hashed",
            width if width <= WIDE_COLUMNS => "_pyql_hashed_wide",
            _ => return Err(Error::unsupported("rows of so many columns")),
        };
        let types = keys.iter().map(|[key, _]| key.ty.clone());
        let collect = call(
            "pyql_hash",
            self.source(FunctionSource::Keys(types.collect())),
            &stored,
        );
        self.relations.insert(relation, ColumnNaming::Hashed);
        Ok((
            function,
            format!("(SELECT {collect} FROM {source})"),
            probes,
        ))
    }

    /// The position of a column in the rows of a hash table, which has only those that are used.
    pub(super) fn hashed_column(&mut self, relation: RelationId, column: usize) -> usize {
        let columns = self.hashed_columns.entry(relation).or_default();
        columns
            .iter()
            .position(|other| *other == column)
            .unwrap_or_else(|| {
                columns.push(column);
                columns.len() - 1
            })
    }

    pub(super) fn conjunction(&mut self, terms: &[&Expression]) -> Result<String> {
        if terms.is_empty() {
            return Ok("1".to_owned());
        }
        self.condition(&all_of(terms.iter().copied().cloned()))
    }
}

fn hint(access: &Access) -> String {
    match access {
        Access::Scan(tree) | Access::Index(tree) => match &tree.stored_name {
            Some(name) => format!(" INDEXED BY {}", quoted(name)),
            None => " NOT INDEXED".to_owned(),
        },
        Access::SeveralIndexes | Access::Derived => String::new(),
    }
}
