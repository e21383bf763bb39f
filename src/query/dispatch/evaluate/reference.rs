//! Foreign keys: locks referenced rows and runs the actions on referencing
//! rows.

use std::iter::once;
use std::sync::Arc;

use pyql_base::error::{Error, Result, SqlState};
use pyql_catalog::schema::Action;
use pyql_catalog::trigger::Event;
use pyql_expression::binding::{self, Binding};
use pyql_expression::coerce::{Strength, coerce};
use pyql_expression::evaluate::{NoScope, evaluate};
use pyql_plan::constraints::{Reference, Rules, same_values};
use pyql_replication::transaction::{ReadState, concurrent_update};
use pyql_transaction::deferral::{DeferredCheck, ForeignCheck, ForeignKeySide};
use pyql_transaction::lock::{LockKey, Mode, PRIMARY_KEY};
use pyql_transaction::prediction::Lookahead;
use pyql_transaction::state::KeptRow;
use pyql_types::encode::encode_row;
use pyql_types::id::{Index, TableId};
use pyql_types::{Row, Value, cast, row_bytes};

use super::executor::{EvaluationResult, WriteExecutor};
use super::search::{Lookup, Search};

impl WriteExecutor<'_> {
    /// Locks the rows that a row newly references, and schedules the checks
    /// that they exist.
    pub(super) async fn lock_parents(
        &mut self,
        rules: &Arc<Rules>,
        old: Option<&Row>,
        new: &Row,
    ) -> EvaluationResult<()> {
        for reference in &rules.parents {
            let Some(values) = reference.child_values(new)? else {
                continue;
            };
            // The old row may violate a key with MATCH FULL that is NOT VALID.
            let before = old.and_then(|old| reference.child_values(old).ok().flatten());
            if before.is_some_and(|before| same_values(&before, &values)) {
                continue;
            }
            if !self
                .transaction
                .constraints()
                .modes()
                .is_deferred(&reference.key)
            {
                self.lock_parent(reference, &values).await?;
            }
            self.remember(reference.clone(), values, ForeignKeySide::Child);
        }
        Ok(())
    }

    /// Locks a referenced row so that other transactions cannot remove it.
    pub(super) async fn lock_parent(
        &mut self,
        reference: &Arc<Reference>,
        values: &[Value],
    ) -> EvaluationResult<()> {
        match self.parent_lock_key(reference, values)? {
            Some((table, lock)) => {
                self.lock_key(table, lock, Mode::KeyShare, ReadState::Fresh)
                    .await
            }
            None => Ok(()),
        }
    }

    /// The table and the lock key of a referenced row. `None` if no partition can have it.
    pub(super) fn parent_lock_key(
        &self,
        reference: &Arc<Reference>,
        values: &[Value],
    ) -> Result<Option<(TableId, LockKey)>> {
        let Some(stored) = self.stored_reference(reference, values)? else {
            return Ok(None);
        };
        Ok(Some((stored.parent.id, stored.parent_lock_key(values)?)))
    }

    /// Resolves a foreign key to the table or partition that would store the referenced row.
    pub(super) fn stored_reference(
        &self,
        reference: &Arc<Reference>,
        values: &[Value],
    ) -> Result<Option<Arc<Reference>>> {
        if !reference.key.to_partitions || reference.parent.id != reference.key.parent {
            return Ok(Some(reference.clone()));
        }
        let lost = || Error::internal("a foreign key has lost its partitions");
        let whole = self.rules(self.schema.table(reference.parent.id).ok_or_else(lost)?)?;
        let partitions = whole.partitions.as_ref().ok_or_else(lost)?;
        let Some(leaf) = partitions.find(&reference.parent_row(values), &self.context)? else {
            return Ok(None);
        };
        let rules = self.rules(&leaf.table)?;
        let own = rules
            .children
            .iter()
            .find(|child| child.key.id == reference.key.id);
        own.cloned().ok_or_else(lost).map(Some)
    }

    /// Whether a row that an UPDATE may have moved is still in the table that a key references.
    fn stays_referenced(&self, rules: &Rules, reference: &Reference, new: &Row) -> Result<bool> {
        let lineage = self.schema.lineage(rules.table.id);
        let levels = lineage
            .take_while(|ancestor| *ancestor != reference.key.parent)
            .count();
        let stays = rules
            .partition_constraint
            .encloses_above(levels, new, &self.context)?;
        if !stays && levels > 0 {
            let message = "cannot move tuple across partitions when a non-root ancestor of the source partition is directly referenced in a foreign key";
            return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message));
        }
        Ok(stays)
    }

    /// Runs the foreign-key actions for a referenced row that loses its key.
    pub(super) async fn act_on_children(
        &mut self,
        rules: &Arc<Rules>,
        old: &Row,
        new: Option<&Row>,
        depth: usize,
    ) -> EvaluationResult<()> {
        for reference in &rules.children {
            let values = reference.parent_values(old);
            // No row can reference a key that has a NULL.
            if values.iter().any(Value::is_null) {
                continue;
            }

            // A row that moves out of the referenced table counts as deleted.
            let new = match new {
                Some(new) if self.stays_referenced(rules, reference, new)? => Some(new),
                _ => None,
            };
            let gained = new.map(|new| reference.parent_values(new));
            let action = match new {
                _ if self.context.calling.is_replica => Action::NoAction,
                None => reference.key.on_delete,
                Some(_) => reference.key.on_update,
            };
            // As in PostgreSQL, actions also follow a change to an equal value, such as 1.0 to
            // 1.00.
            let is_kept = |gained: &Vec<Value>| {
                same_values(gained, &values)
                    && (action == Action::NoAction || are_identical(gained, &values))
            };
            if gained.as_ref().is_some_and(is_kept) {
                continue;
            }

            // NO ACTION is checked later, when another row may have taken over the key. RESTRICT
            // cannot wait.
            match action {
                Action::NoAction => {
                    self.remember(reference.clone(), values, ForeignKeySide::Parent)
                }
                Action::Restrict => Box::pin(self.refuse_children(reference, &values)).await?,
                _ => {
                    if action == Action::SetDefault {
                        // The default may be the key that is lost. Even a deferred key checks that
                        // now.
                        self.pending.push(DeferredCheck::Foreign(ForeignCheck {
                            reference: reference.clone(),
                            values: values.clone(),
                            end: ForeignKeySide::Parent,
                        }));
                    }
                    let outer = std::mem::replace(&mut self.fired.follows_key, true);
                    let followed = self.follow(reference, action, values, gained, depth).await;
                    self.fired.follows_key = outer;
                    followed?
                }
            }
        }
        Ok(())
    }

    /// Fails if a row still references a key that this transaction has locked and removed. As in
    /// PostgreSQL, it first waits for a transaction that deletes that row or changes its keys.
    pub(super) async fn refuse_children(
        &mut self,
        reference: &Arc<Reference>,
        values: &[Value],
    ) -> EvaluationResult<()> {
        let table = reference.child.id;
        let mut awaited = None;
        // No child can be added meanwhile, so each round finds fewer.
        loop {
            let (_, children) = self.find_children(reference, values).await?;
            if children.is_empty() && awaited.is_none() {
                return Ok(());
            }

            // A child that has outlasted the wait is a violation. If it has gone, a snapshot may
            // still show it.
            let rules = self.rules(&reference.child)?;
            let key_of = |child: &Row| LockKey::primary(table, &rules.key_of(child));
            if let Some(key) = awaited {
                if children.iter().any(|child| key_of(child) == key) {
                    let error = reference.still_referenced(values, &self.context);
                    let error = self.transaction.violation(table, key, Mode::Update, error);
                    return Err(error.into());
                }
                if self.transaction.changed_since_snapshot(key) {
                    return Err(concurrent_update().into());
                }
            }

            let Some(key) = children.first().map(key_of) else {
                return Ok(());
            };
            // A transaction that has locked the whole table has not locked its keys.
            self.lock_key(
                table,
                LockKey::table(table),
                Mode::RowShare,
                ReadState::Fresh,
            )
            .await?;
            self.lock_key(table, key, Mode::KeyShare, ReadState::Fresh)
                .await?;
            awaited = Some(key);
        }
    }

    /// Fires the statement triggers of the table on which a key was declared, not those of its
    /// partitions.
    async fn begin_action(&mut self, reference: &Reference, event: Event) -> EvaluationResult<()> {
        let child = &reference.child;
        let declaring = self
            .schema
            .object_lineage(child.id, reference.key.id)
            .last();
        let table = declaring.and_then(|declaring| self.schema.table(declaring.0));
        let rules = self.rules(table.unwrap_or(child))?;
        let names = reference
            .child_positions
            .iter()
            .map(|position| &child.columns[*position].name);
        let set = names.filter_map(|name| Some(rules.table.column_named(name)?.0));
        Ok(self
            .begin_statement(&rules, &[event], &set.collect::<Vec<_>>())
            .await?)
    }

    async fn follow(
        &mut self,
        reference: &Arc<Reference>,
        action: Action,
        values: Vec<Value>,
        gained: Option<Vec<Value>>,
        depth: usize,
    ) -> EvaluationResult<()> {
        // This comes first, because an owner of the whole table may be changing
        // any of its rows.
        self.lock_table(reference.child.id, Mode::Intent).await?;
        let rules = self.rules(&reference.child)?;

        let set = &reference.set_positions(gained.is_none());
        let deletes = action == Action::Cascade && gained.is_none();
        let event = if deletes {
            Event::Delete
        } else {
            Event::Update
        };
        self.begin_action(reference, event).await?;

        // With triggers, each child is written before the next is computed, since they may read the
        // table.
        let (index, children) = self.find_children(reference, &values).await?;
        let read = ReadState::Read(index);
        let is_stepwise = !rules.triggers.is_empty();
        let mut changes = Vec::with_capacity(children.len());
        let mut growth = 0;
        let mut lookahead = Lookahead::default();
        let mut children = children.into_iter();
        while let Some(child) = children.next() {
            if is_stepwise {
                let upcoming = once(&child).chain(children.as_slice());
                self.look_ahead(&mut lookahead, upcoming, |_, child| child.clone());
            }
            let mut new = match (action, &gained) {
                (Action::Cascade, None) => None,
                (Action::Cascade, Some(gained)) => Some(self.followed(reference, gained, &child)?),
                _ => Some(self.released(reference, (action, set), &child)?),
            };
            if is_stepwise
                && !self
                    .before_change(&rules, (&child, new.as_mut()), set, read)
                    .await?
            {
                // PostgreSQL would leave the row without its parent.
                self.remember(reference.clone(), values.clone(), ForeignKeySide::Parent);
                continue;
            }

            if let Some(new) = &mut new {
                self.generate(&rules, Some(&child), new).await?;
                self.refuse_move(&rules, reference, new)?;
                self.check_rules(&rules, new).await?;
                growth += row_bytes(new).saturating_sub(row_bytes(&child));
                self.context.limits.check_collected(growth)?;
            }
            changes.push((child, new));
            if is_stepwise {
                self.write_changes(&rules, &changes[changes.len() - 1..], set, read)
                    .await?;
            }
        }

        if !is_stepwise {
            self.write_changes(&rules, &changes, set, read).await?;
        }

        // The changed children may be referenced themselves.
        if changes.is_empty() {
            Ok(())
        } else {
            Box::pin(self.act_on_changes(&rules, &changes, depth + 1)).await
        }
    }

    /// Fails if the action of a partitioned table's foreign key moves a row to another partition.
    fn refuse_move(&self, rules: &Rules, reference: &Reference, new: &Row) -> Result<()> {
        let mut lineage = self.schema.object_lineage(rules.table.id, reference.key.id);
        let is_inherited = lineage.nth(1).is_some();
        if is_inherited && !rules.partition_constraint.encloses(new, &self.context)? {
            let what = "an action of a foreign key that moves a row to another partition";
            return Err(Error::unsupported(what));
        }
        Ok(())
    }

    /// Returns a referencing row with the new key of its parent.
    fn followed(&self, reference: &Reference, gained: &[Value], child: &Row) -> Result<Row> {
        let mut new = child.clone();
        let positions = reference
            .child_positions
            .iter()
            .zip(&reference.parent_positions);
        for ((position, source), value) in positions.zip(gained) {
            let from = &reference.parent.columns[*source].ty;
            let to = &reference.child.columns[*position].ty;
            new[*position] = if from == to || value.is_null() {
                value.clone()
            } else {
                cast::cast(value, from, to, false, self.context.io())?
            };
        }
        Ok(new)
    }

    /// Returns a referencing row with these columns set to null or to their defaults.
    fn released(
        &self,
        reference: &Reference,
        (action, set): (Action, &[usize]),
        child: &Row,
    ) -> Result<Row> {
        let mut new = child.clone();
        for position in set {
            new[*position] = match (
                action,
                self.schema.default_of(&reference.child.columns[*position]),
            ) {
                (Action::SetDefault, Some(text)) => {
                    let context = &self.context;
                    let binding = Binding {
                        schema: &self.schema,
                        system: &context.system,
                        context,
                    };
                    let (default, _) = binding::table_expression(text, &reference.child, &binding)?;
                    let ty = &reference.child.columns[*position].ty;
                    let default = coerce(default, ty, Strength::Assignment, context.io())?;
                    evaluate(&default, &NoScope, context)?
                }
                _ => Value::Null,
            };
        }
        Ok(new)
    }

    /// Whether a referenced row exists. Its key must be locked.
    pub(super) async fn has_parent(
        &mut self,
        reference: &Arc<Reference>,
        values: &[Value],
    ) -> EvaluationResult<bool> {
        let Some(reference) = self.stored_reference(reference, values)? else {
            return Ok(false);
        };
        let table = &reference.parent;
        let key = reference.ordered(values)?;
        let lock = LockKey::of(table.id, reference.unique, &key);
        if let Some(KeptRow::Exists(key)) = self.kept(lock)
            && !self.transaction.write_set().has_written(table.id, key)?
        {
            return Ok(true);
        }
        self.prefetch_one(|| Lookup {
            search: Search::Parent(reference.clone()),
            key: key.clone(),
        })
        .await;
        let primary = (reference.unique == PRIMARY_KEY).then_some(&*key);
        let parameters = reference.parent_parameters(values);
        let found = self
            .get(table, lock, primary, (&reference.parents, &parameters[..]))
            .await?;
        if let Some((row, ReadState::Read(_))) = &found
            && self.kept(lock).is_none()
        {
            let key = table
                .key_positions()
                .into_iter()
                .map(|position| row[position].clone());
            self.keep(lock, KeptRow::Exists(key.collect()));
        }
        Ok(found.is_some())
    }

    pub(super) async fn find_children(
        &mut self,
        reference: &Arc<Reference>,
        values: &[Value],
    ) -> EvaluationResult<(Index, Vec<Row>)> {
        let parameters = reference.child_parameters(values);
        self.prefetch_one(|| Lookup::children(reference, values))
            .await;
        let name = self
            .prefetches
            .then(|| Lookup::children(reference, values).name());
        let (index, mut rows) = self
            .committed(&reference.child, name, &reference.children, &parameters)
            .await?;
        let write_set = self.transaction.write_set();
        let child = reference.child.id;
        rows.extend(if reference.collators.is_empty() {
            write_set.rows_equal(child, &reference.child_positions, values)?
        } else {
            // The write set finds only one spelling of a text.
            reference.referencing(write_set.rows_equal(child, &[], &[])?, values)?
        });
        Ok((index, rows))
    }
}

fn are_identical(a: &[Value], b: &[Value]) -> bool {
    let mut left = Vec::new();
    let mut right = Vec::new();
    encode_row(a, &mut left);
    encode_row(b, &mut right);
    left == right
}
