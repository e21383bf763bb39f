//! Writes rows in an open transaction: locks keys, checks unique and foreign
//! keys, and runs foreign-key actions.
//!
//! A key is locked before it is looked up in the latest state, so the result
//! stays valid until the transaction ends. A lookup first searches the rows
//! that the transaction has written, then asks a replica.

use std::sync::Arc;

use pyql_base::error::{Error, SqlState};
use pyql_plan::constraints::{Rules, UniqueKey, same_keys, same_values};
use pyql_replication::transaction::ReadState;
use pyql_transaction::lock::Mode;
use pyql_types::Row;

use super::executor::{EvaluationResult, WriteExecutor};
use super::triggers::RowEvent;
use super::upcoming::{batch_at, is_just_drawn};

/// The maximum depth of nested foreign-key actions.
const CASCADE_DEPTH_MAX: usize = 100;

impl WriteExecutor<'_> {
    /// Inserts a row. Fails if the row violates a constraint.
    pub(super) async fn insert_row(
        &mut self,
        rules: &Arc<Rules>,
        row: Row,
    ) -> EvaluationResult<Row> {
        self.check_rules(rules, &row).await?;
        let keys = rules.unique_keys(&row)?;
        self.prefetch_for_insert(rules, &keys, &row).await;
        for key in keys {
            if rules.unique(&key).deferrable {
                self.postpone_check(rules, key).await?;
                continue;
            }
            let locks = &self.transaction.cluster.locks;
            let owner = self.transaction.owner();
            // If another transaction only locks the existing row, the duplicate
            // is reported without waiting for it.
            let modes: &[Mode] = if locks.is_contended(owner, key.lock, Mode::Update) {
                &[Mode::Look, Mode::Update]
            } else {
                &[Mode::Update]
            };
            let is_new = is_just_drawn(rules, &key);
            for mode in modes {
                self.lock_key(rules.table.id, key.lock, *mode, ReadState::Fresh)
                    .await?;
                if !is_new && let Some((found, _)) = self.find_unique(rules, &key).await? {
                    return Err(self.conflict(rules, &key, &found).into());
                }
            }
        }
        self.put_inserted(rules, row).await
    }

    /// Adds a row whose unique keys are locked and known not to be on any
    /// replica.
    pub(super) async fn add_row(&mut self, rules: &Arc<Rules>, row: Row) -> EvaluationResult<()> {
        self.check_rules(rules, &row).await?;
        self.lock_parents(rules, None, &row).await?;
        match self.transaction.add_row(rules, row)? {
            None => Ok(()),
            Some(taken) => Err(rules.duplicate(&taken, &self.context).into()),
        }
    }

    pub(super) async fn put_inserted(
        &mut self,
        rules: &Arc<Rules>,
        row: Row,
    ) -> EvaluationResult<Row> {
        self.lock_parents(rules, None, &row).await?;
        if let Some(snapshot) = &mut self.snapshot {
            snapshot.note_made(rules, &row);
        }
        self.transaction.write_row(rules, None, Some(row.clone()))?;
        Ok(row)
    }

    /// Changes rows, or deletes them where the new row is `None`. Rows change one
    /// after the other: a key that a later row still has counts as a duplicate.
    /// `set` has the positions of the columns that the statement names.
    pub(super) async fn write_changes(
        &mut self,
        rules: &Arc<Rules>,
        changes: &[(Row, Option<Row>)],
        set: &[usize],
        read_state: ReadState,
    ) -> EvaluationResult<()> {
        // All rows are locked first, so that a stale row is noticed before any of them is written.
        let mut gained = Vec::with_capacity(changes.len());
        for (old, new) in changes {
            let change = (old, new.as_ref());
            gained.push(self.lock_change(rules, change, changes, read_state).await?);
        }
        for (at, (old, new)) in changes.iter().enumerate() {
            self.prefetch_unique(rules, batch_at(&gained, at)).await;
            let gained = std::mem::take(&mut gained[at]);
            self.change_row(rules, old, new.as_ref(), gained).await?;
        }
        for (old, new) in changes {
            if let Some(new) = new {
                self.lock_parents(rules, Some(old), new).await?;
            }
            let old = Some(old);
            let new = new.as_ref();
            self.after_row(rules, RowEvent { old, new, set }).await?;
        }
        Ok(())
    }

    /// Runs the foreign-key actions for rows that were changed.
    pub(super) async fn act_on_changes(
        &mut self,
        rules: &Arc<Rules>,
        changes: &[(Row, Option<Row>)],
        depth: usize,
    ) -> EvaluationResult<()> {
        if depth > CASCADE_DEPTH_MAX {
            let message = "foreign key actions follow each other too deeply";
            return Err(Error::new(SqlState::STATEMENT_TOO_COMPLEX, message).into());
        }
        // The steps of a statement all run before foreign-key actions do.
        if depth == 0
            && let Some(snapshot) = self.snapshot.as_mut()
        {
            snapshot.note_changed(rules, changes);
            return Ok(());
        }
        for (at, (old, new)) in changes.iter().enumerate() {
            let batch = batch_at(changes, at).iter();
            let actions = self.actions_of(batch.map(|(old, new)| (rules, old, new.as_ref())));
            self.prefetch_for_actions(actions).await;
            Box::pin(self.act_on_children(rules, old, new.as_ref(), depth)).await?;
        }
        Ok(())
    }

    /// Writes the change of one row, whose keys are already locked. Fails if
    /// another row has one of the unique keys that the row gains.
    async fn change_row(
        &mut self,
        rules: &Arc<Rules>,
        old: &Row,
        new: Option<&Row>,
        gained: Vec<UniqueKey>,
    ) -> EvaluationResult<()> {
        let before = rules.key_of(old);
        for key in gained {
            if rules.unique(&key).deferrable {
                self.postpone_check(rules, key).await?;
                continue;
            }
            let found = match rules.unique(&key).exclusion {
                Some(_) => Box::pin(self.find_excluding(rules, &key, Some(&before))).await?,
                None => self.find_unique(rules, &key).await?,
            };
            let other = |(row, _): &(Row, ReadState)| !same_values(&rules.key_of(row), &before);
            if let Some((found, _)) = found.filter(other) {
                return Err(self.conflict(rules, &key, &found).into());
            }
        }
        self.transaction.write_row(rules, Some(old), new.cloned())?;
        Ok(())
    }

    /// Locks the keys that the change of one row needs, and returns the unique
    /// keys that the row gains. `all` has all changes of the statement.
    async fn lock_change(
        &mut self,
        rules: &Arc<Rules>,
        (old, new): (&Row, Option<&Row>),
        all: &[(Row, Option<Row>)],
        read_state: ReadState,
    ) -> EvaluationResult<Vec<UniqueKey>> {
        let table = rules.table.id;
        let before = rules.unique_keys(old)?;
        let after = new.map(|new| rules.unique_keys(new)).transpose()?;
        let keys_stay = after
            .as_ref()
            .is_some_and(|after| same_keys(&before, after));
        // The weaker mode lets other transactions go on adding references to this row.
        let mode = if keys_stay {
            Mode::NoKeyUpdate
        } else {
            Mode::Update
        };
        if let Some(primary) = before.iter().find(|key| key.is_primary()) {
            self.lock_key(table, primary.lock, mode, read_state).await?;
        }

        // With the same keys, the row can conflict with no other, and keeps its children.
        if keys_stay {
            return Ok(Vec::new());
        }

        self.guard_children(rules).await?;
        // A rollback would bring these keys back, so nobody else may take them yet.
        for key in before.iter().filter(|key| !key.is_primary()) {
            self.lock_key(table, key.lock, Mode::Update, ReadState::Fresh)
                .await?;
        }

        let mut gained = after.unwrap_or_default();
        gained.retain(|key| !key.is_among(&before));
        for key in &gained {
            if rules.unique(key).deferrable {
                continue;
            }
            let locks = &self.transaction.cluster.locks;
            let owner = self.transaction.owner();
            if locks.is_contended(owner, key.lock, Mode::Update) {
                // A duplicate is reported without waiting for a transaction that only locks its
                // row.
                self.check_taken(rules, key, all).await?;
            }
            self.lock_key(table, key.lock, Mode::Update, ReadState::Fresh)
                .await?;
        }
        Ok(gained)
    }

    /// Fails if the key belongs to a row that this statement does not change.
    /// Does not wait for transactions that only lock that row.
    async fn check_taken(
        &mut self,
        rules: &Arc<Rules>,
        key: &UniqueKey,
        all: &[(Row, Option<Row>)],
    ) -> EvaluationResult<()> {
        self.lock_key(rules.table.id, key.lock, Mode::Look, ReadState::Fresh)
            .await?;
        let Some((found, _)) = self.find_unique(rules, key).await? else {
            return Ok(());
        };
        let its_key = rules.key_of(&found);
        if all
            .iter()
            .any(|(old, _)| same_values(&rules.key_of(old), &its_key))
        {
            Ok(())
        } else {
            Err(self.conflict(rules, key, &found).into())
        }
    }
}
