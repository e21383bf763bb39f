//! Tells `prefetch` which lookups a statement is about to make, and which rows it will process next.
//!
//! Errors are ignored here. The statement reports them when it reaches their row.

use std::sync::Arc;

use pyql_catalog::schema::{Action, PrimaryKey};
use pyql_expression::context::Context;
use pyql_expression::evaluate::{Scope, evaluate, is_evaluable, is_immutable};
use pyql_expression::expression::{Expression, ExpressionKind};
use pyql_expression::function::Intrinsic;
use pyql_expression::visit;
use pyql_plan::constraints::{Reference, Rules, UniqueKey, same_values};
use pyql_transaction::deferral::{DeferredCheck, ForeignKeySide};
use pyql_transaction::prediction::Lookahead;
use pyql_transaction::prefetched::GENERATION_BYTES;
use pyql_types::{Row, Type, Value};

use super::executor::WriteExecutor;
use super::search::{Lookup, Search};

/// The number of rows or checks whose lookups are prefetched together.
const PREFETCH_ROWS: usize = 1024;

/// The maximum number of levels of a cascade that are prefetched together.
const CASCADE_LEVELS_MAX: usize = 16;

/// The length of a UUID as text.
const UUID_CHARACTERS: usize = 36;

/// The constraints of a table, one of its rows, and the new row unless that row is deleted.
pub(super) type RowChange<'a> = (&'a Arc<Rules>, &'a Row, Option<&'a Row>);

/// The lookup of a foreign-key action, and whether the action deletes the rows that it finds.
pub(super) type ActionLookup = (Lookup, bool);

impl WriteExecutor<'_> {
    /// Called for each row of a loop. `rows` has the current row and those that follow it, of which
    /// `values` returns the values that may become keys.
    pub(super) fn look_ahead<T>(
        &mut self,
        lookahead: &mut Lookahead,
        rows: impl Iterator<Item = T>,
        values: impl Fn(&Self, T) -> Row,
    ) {
        if !self.prefetches || lookahead.advance() {
            return;
        }
        let is_single = rows.size_hint().1 == Some(1);
        let count = if is_single { 0 } else { usize::MAX };
        lookahead.refill(rows.take(count).map(|row| values(self, row)));
        if !lookahead.is_empty() {
            let predictor = &mut self.transaction.prefetched_mut().predictor;
            predictor.follow(lookahead);
        }
    }

    /// Prepares for inserting a row with these unique keys, and for checking its foreign keys.
    pub(super) async fn prefetch_for_insert(
        &mut self,
        rules: &Arc<Rules>,
        keys: &[UniqueKey],
        row: &Row,
    ) {
        if !self.prefetches {
            return;
        }
        let looked_up = keys.iter().filter(|key| !is_just_drawn(rules, key));
        let mut lookups: Vec<_> = looked_up
            .map(|key| Lookup::unique(rules, key.position, &key.values))
            .collect();
        for reference in &rules.parents {
            if !self.is_check_deferred(reference)
                && let Ok(Some(values)) = reference.child_values(row)
            {
                lookups.extend(self.parent_lookup(reference, &values));
            }
        }
        Box::pin(self.prefetch(lookups)).await;
        self.prefetch_computed_of(rules, keys, row).await;
    }

    /// Remembers the values of a new row that `origins` have just drawn as random UUIDs.
    pub(super) fn note_new_uuids<'e>(
        &mut self,
        origins: impl Iterator<Item = Option<&'e Expression>>,
        row: &Row,
    ) {
        if self.prefetches {
            let drawn = origins
                .zip(row)
                .filter(|(origin, value)| !value.is_null() && origin.is_some_and(is_new_uuid));
            self.new_uuids = drawn.map(|(_, value)| value.clone()).collect();
        }
    }

    /// Whether a key has a UUID that this statement has drawn, so that no committed row can have it.
    pub(super) fn has_new_uuid(&self, key: &[Value]) -> bool {
        key.iter().any(|value| self.new_uuids.contains(value))
    }

    /// Prepares for looking up the unique keys that rows gain.
    pub(super) async fn prefetch_unique(&mut self, rules: &Arc<Rules>, keys: &[Vec<UniqueKey>]) {
        if self.prefetches && keys.iter().any(|keys| !keys.is_empty()) {
            let lookup = |key: &UniqueKey| Lookup::unique(rules, key.position, &key.values);
            let lookups = keys.iter().flatten().map(lookup).collect();
            Box::pin(self.prefetch(lookups)).await;
            Box::pin(self.prefetch_computed(rules, keys.iter().flatten())).await;
        }
    }

    /// Prepares for running postponed checks.
    pub(super) async fn prefetch_for_checks(&mut self, checks: &[DeferredCheck]) {
        if !self.prefetches || checks.is_empty() {
            return;
        }
        let mut lookups = Vec::with_capacity(checks.len());
        for check in checks {
            match check {
                DeferredCheck::Unique(check) => {
                    let key = &check.key;
                    lookups.push(Lookup::unique(&check.rules, key.position, &key.values));
                }
                DeferredCheck::Foreign(check) => {
                    lookups.extend(self.parent_lookup(&check.reference, &check.values));
                    if check.end == ForeignKeySide::Parent {
                        lookups.push(Lookup::children(&check.reference, &check.values));
                    }
                }
            }
        }
        Box::pin(self.prefetch(lookups)).await;
    }

    /// The lookups of the foreign-key actions for changed rows, if they are to be prefetched.
    pub(super) fn actions_of<'r>(
        &self,
        changes: impl Iterator<Item = RowChange<'r>>,
    ) -> Vec<ActionLookup> {
        let mut actions = Vec::new();
        if self.prefetches && !self.context.calling.is_replica {
            changes.for_each(|change| add_actions(change, &mut actions));
        }
        actions
    }

    /// Prepares for foreign-key actions, and for those of the rows that they delete.
    pub(super) async fn prefetch_for_actions(&mut self, actions: Vec<ActionLookup>) {
        let mut level = actions;
        // The actions run depth first, but one request can fetch a whole level.
        let mut bytes = 0;
        for _ in 0..CASCADE_LEVELS_MAX {
            if level.is_empty() {
                return;
            }
            let lookups = level.iter().map(|(lookup, _)| lookup.clone()).collect();
            let fetched = Box::pin(self.prefetch(lookups)).await;
            bytes += fetched;
            if fetched == 0 || bytes >= GENERATION_BYTES {
                return;
            }
            level = self.actions_below(&level);
        }
    }

    /// The lookups that follow from deleting the prefetched rows of one level of a cascade.
    fn actions_below(&self, level: &[ActionLookup]) -> Vec<ActionLookup> {
        let mut below = Vec::new();
        for (lookup, _) in level.iter().filter(|(_, deletes)| *deletes) {
            if let Some(answer) = self.current_answer(lookup.name())
                && let Ok(rules) = self.rules(lookup.search.table())
            {
                for (_, row) in &answer.rows {
                    add_actions((&rules, row, None), &mut below);
                }
            }
        }
        below
    }

    /// The lookup of a referenced row, in the table or partition that would store it.
    fn parent_lookup(&self, reference: &Arc<Reference>, values: &[Value]) -> Option<Lookup> {
        let stored = self.stored_reference(reference, values).ok()??;
        Some(Lookup {
            key: stored.ordered(values).ok()?,
            search: Search::Parent(stored),
        })
    }
}

/// For a loop that has reached the item `at`, the items to prefetch for. Most calls return none.
pub(super) fn batch_at<T>(items: &[T], at: usize) -> &[T] {
    if at.is_multiple_of(PREFETCH_ROWS) {
        &items[at..items.len().min(at + PREFETCH_ROWS)]
    } else {
        &[]
    }
}

/// Whether a key is a hidden key, which has just been drawn from its sequence, so that no row has it.
pub(super) fn is_just_drawn(rules: &Rules, key: &UniqueKey) -> bool {
    key.is_primary() && matches!(rules.table.key, PrimaryKey::Hidden { .. })
}

/// Whether an expression returns a new UUID with all its digits.
fn is_new_uuid(expression: &Expression) -> bool {
    match &expression.kind {
        ExpressionKind::Call { function, .. } => function.intrinsic == Some(Intrinsic::NewUuid),
        ExpressionKind::Checked { operand, .. } => is_new_uuid(operand),
        ExpressionKind::Cast { operand, .. } => {
            let holds_all = match expression.ty {
                Type::Varchar(Some(length)) => length as usize >= UUID_CHARACTERS,
                Type::Varchar(None) | Type::Text | Type::Uuid => true,
                _ => false,
            };
            holds_all && is_new_uuid(operand)
        }
        _ => false,
    }
}

/// Adds the lookups of the actions for one change.
fn add_actions((rules, old, new): RowChange<'_>, lookups: &mut Vec<ActionLookup>) {
    for reference in &rules.children {
        let values = reference.parent_values(old);
        let action = match new {
            None => reference.key.on_delete,
            Some(new) if same_values(&reference.parent_values(new), &values) => continue,
            Some(_) => reference.key.on_update,
        };
        if action != Action::NoAction {
            let deletes = action == Action::Cascade && new.is_none();
            lookups.push((Lookup::children(reference, &values), deletes));
        }
    }
}

/// The values, with the fields of records in place of these.
pub(super) fn flattened<'v>(values: impl IntoIterator<Item = &'v Value>) -> Row {
    let fields = values.into_iter().flat_map(|value| match value {
        Value::Record(fields) => &fields[..],
        other => std::slice::from_ref(other),
    });
    fields.cloned().collect()
}

/// The value that an expression will have, or NULL if computing it early could be noticed.
pub(super) fn foreseen<S: Scope + ?Sized>(
    expression: &Expression,
    scope: &S,
    context: &Context,
) -> Value {
    if let ExpressionKind::Checked { operand, .. } = &expression.kind {
        return foreseen(operand, scope, context);
    }
    let mut calls_routine = |part: &Expression| matches!(&part.kind, ExpressionKind::Call { function, .. } if function.calls_routine());
    if !is_evaluable(expression)
        || !is_immutable(expression)
        || visit::any(expression, &mut calls_routine)
    {
        return Value::Null;
    }
    evaluate(expression, scope, context).unwrap_or(Value::Null)
}
