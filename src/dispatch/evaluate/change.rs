//! UPDATE and DELETE: a query finds the rows, which are then changed and
//! returned for RETURNING.

use std::sync::Arc;

use super::evaluator::{Attempt, Done, Evaluator};
use super::found::{PORTION_BYTES, Seen};
use super::scope::Relations;
use super::writing::Change;
use crate::error::Result;
use crate::leader::transaction::ReadState;
use crate::plan::constraints::Rules;
use crate::plan::evaluate::evaluate;
use crate::plan::evaluation::Evaluation;
use crate::plan::expression::Expression;
use crate::plan::query::RelationId;
use crate::plan::visit::is_volatile;
use crate::types::id::Index;
use crate::types::{Row, Value, row_bytes};

impl Evaluator<'_> {
    pub(super) async fn change(&mut self, change: &Change<'_>) -> Attempt<Done> {
        let rules = self.rules(change.table)?;
        let query = self.settled(change.evaluation.query.clone()).await?;
        let portions = self.may_take_portions(change, &rules);
        let mut found = self.found(change.table.id, &query, portions).await?;
        let mut seen = Seen::of(&query);
        let mut done = Done::default();
        loop {
            let rows = found.next().await?;
            if rows.is_empty() {
                break;
            }
            let mut rows = seen.first(&rules, rows);
            self.drop_changed(&rules, &mut rows);
            let mut rows = rows.into_iter();
            while rows.len() > 0 {
                self.change_found(
                    change,
                    &rules,
                    (found.index, &mut rows),
                    portions,
                    &mut done,
                )
                .await?;
            }
        }
        self.finish_returning(change.returning, &mut done).await?;
        Ok(done)
    }

    /// Changes rows that were read at `index`. Each comes with further values
    /// that the query returned for it. If the new rows become large and `portions`
    /// allows it, the rest is left for another call.
    async fn change_found(
        &mut self,
        change: &Change<'_>,
        rules: &Arc<Rules>,
        (index, found): (Index, &mut impl Iterator<Item = (Row, Row)>),
        portions: bool,
        done: &mut Done,
    ) -> Attempt<()> {
        let (mut changes, mut beside, mut growth) = (Vec::new(), Vec::new(), 0);
        // Volatile functions are called for one row after the other.
        let returned = change.returning.iter().flat_map(|it| &it.expressions);
        let at_once = change.set.is_some() && { returned }.any(is_volatile);
        for (old, rest) in found {
            let new = match change.set {
                None => None,
                Some(set) => {
                    let mut new = self.updated(change, set, &old, &rest)?;
                    rules.generated.fill(&mut new, &self.context)?;
                    rules.check(&new, &self.context)?;
                    for check in change.checks {
                        self.check_view(check, (change.relation, change.table), &new)
                            .await?;
                    }
                    if at_once {
                        let others = others(&change.evaluation, &rest);
                        self.return_row(change.returning, change.relation, &new, &others, done)?;
                    }
                    growth += row_bytes(&new).saturating_sub(row_bytes(&old));
                    self.context.limits.check_gathered(growth)?;
                    Some(new)
                }
            };
            changes.push((old, new));
            beside.push(rest);
            if portions && growth >= PORTION_BYTES {
                break;
            }
        }
        self.change_rows(rules, &changes, ReadState::Read(index))
            .await?;
        self.spill_if_large().await?;
        done.rows += changes.len() as u64;
        if at_once {
            return Ok(());
        }
        for ((old, new), rest) in changes.iter().zip(&beside) {
            let others = others(&change.evaluation, rest);
            let row = new.as_ref().unwrap_or(old);
            self.return_row(change.returning, change.relation, row, &others, done)?;
        }
        Ok(())
    }

    /// Computes the new row of an UPDATE.
    fn updated(
        &self,
        change: &Change<'_>,
        set: &[(usize, Expression)],
        old: &Row,
        rest: &[Value],
    ) -> Result<Row> {
        let mut new = old.clone();
        for (place, expression) in set {
            let mut computed = change.evaluation.computed.iter();
            new[*place] = match computed.position(|computed| computed == place) {
                Some(number) => rest[number].clone(),
                None => {
                    let relations = [(change.relation, old.as_slice())];
                    let scope = Relations {
                        relations: &relations,
                        others: &[],
                        parameters: &self.parameters,
                    };
                    evaluate(expression, &scope, &self.context)?
                }
            };
        }
        Ok(new)
    }
}

fn others(evaluation: &Evaluation, rest: &[Value]) -> Vec<((RelationId, usize), Value)> {
    let values = rest.iter().skip(evaluation.computed.len()).cloned();
    evaluation.others.iter().copied().zip(values).collect()
}
