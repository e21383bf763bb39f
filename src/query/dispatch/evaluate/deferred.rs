//! Postponed checks of unique and foreign keys.

use std::collections::HashSet;
use std::sync::Arc;

use futures::future::BoxFuture;
use pyql_base::error::{Error, Result};
use pyql_plan::constraints::{Reference, Rules, UniqueKey};
use pyql_replication::transaction::{ReadState, concurrent_update};
use pyql_transaction::deferral::{DeferredCheck, ForeignCheck, ForeignKeySide, UniqueCheck};
use pyql_transaction::error::StatementError;
use pyql_transaction::lock::Mode;
use pyql_types::Value;
use pyql_types::id::ObjectId;

use super::executor::{EvaluationResult, Interrupted, WriteExecutor};
use super::upcoming::batch_at;

impl WriteExecutor<'_> {
    pub(super) fn remember(
        &mut self,
        reference: Arc<Reference>,
        values: Vec<Value>,
        end: ForeignKeySide,
    ) {
        let deferred = self.is_check_deferred(&reference);
        let check = DeferredCheck::Foreign(ForeignCheck {
            reference,
            values,
            end,
        });
        if deferred {
            self.transaction.constraints_mut().defer(check)
        } else {
            self.pending.push(check)
        }
    }

    /// Whether a foreign key is checked at the end of the transaction.
    pub(super) fn is_check_deferred(&self, reference: &Reference) -> bool {
        let modes = self.transaction.constraints().modes();
        // Replicas rely on every row having its parent, so the check cannot be left out.
        self.context.calling.is_replica || modes.is_deferred(&reference.key)
    }

    /// Postpones the check of a unique key, which two rows may share until
    /// then. Unless the check is deferred to the end of the transaction, the
    /// key is locked so that no other transaction can get it.
    pub(super) async fn postpone_check(
        &mut self,
        rules: &Arc<Rules>,
        key: UniqueKey,
    ) -> EvaluationResult<()> {
        let deferral = self.transaction.constraints().modes();
        let deferred = deferral.is_unique_deferred(rules.unique(&key));
        let lock = key.lock;
        let check = UniqueCheck {
            rules: rules.clone(),
            key,
        };
        if deferred {
            return self.defer_check(check).await;
        }
        self.lock_key(rules.table.id, lock, Mode::Update, ReadState::Fresh)
            .await?;
        self.pending.push(DeferredCheck::Unique(check));
        Ok(())
    }

    /// Postpones the check to the end of the transaction. As in PostgreSQL, the
    /// first transaction to use a free key gets it. Only a transaction that
    /// finds the key in use checks it again, and waits for the other, at its
    /// end.
    async fn defer_check(&mut self, check: UniqueCheck) -> EvaluationResult<()> {
        let table = check.rules.table.id;
        let lock = check.key.lock;
        let locks = &self.transaction.cluster.locks;
        let owner = self.transaction.owner();
        if !check.is_exclusion()
            && !locks.is_contended(owner, lock, Mode::Update)
            && self.rows_of_key(&check).await? == 0
        {
            self.lock_key(table, lock, Mode::Update, ReadState::Fresh)
                .await?;
            if self.rows_of_key(&check).await? == 0 {
                return Ok(());
            }
        }
        self.transaction
            .constraints_mut()
            .defer(DeferredCheck::Unique(check));
        Ok(())
    }

    /// Returns the number of rows that currently have a unique key.
    async fn rows_of_key(&mut self, check: &UniqueCheck) -> EvaluationResult<usize> {
        let table = &check.rules.table;
        let own = self
            .transaction
            .write_set()
            .rows_with(table.id, check.key.lock)?
            .len();
        let lookup = &check.rules.unique(&check.key).lookup;
        let others = self
            .committed(table, Some(check.key.lock), lookup, check.key.parameters())
            .await?
            .1
            .len();
        Ok(own + others)
    }

    /// Checks the keys that this statement changed.
    pub(super) async fn check_references(&mut self) -> EvaluationResult<()> {
        let pending = self.pending.take();
        self.check_all(pending).await
    }

    /// Checks all deferred keys, or only those of the constraints in `keys`.
    pub fn check_deferred<'a>(
        &'a mut self,
        keys: Option<&'a [ObjectId]>,
    ) -> BoxFuture<'a, Result<(), StatementError>> {
        Box::pin(async move {
            // The checks are not removed: a later ROLLBACK TO SAVEPOINT may undo
            // the change that satisfied one.
            let mut deferred = self.transaction.constraints().checks().to_vec();
            deferred.retain(|check| keys.is_none_or(|keys| keys.contains(&check.key())));
            let deferred: Vec<DeferredCheck> = deferred
                .into_iter()
                .filter_map(|check| self.adapt_to_schema(check).transpose())
                .collect::<Result<_>>()?;
            let checked = self.check_all(deferred).await;
            checked.map_err(Interrupted::into_refused)
        })
    }

    /// Adapts a foreign-key check to schema changes of this transaction.
    /// Returns `None` if the foreign key no longer exists.
    fn adapt_to_schema(&self, check: DeferredCheck) -> Result<Option<DeferredCheck>> {
        let DeferredCheck::Foreign(check) = check else {
            return Ok(Some(check));
        };
        if self.transaction.draft().changes().is_empty() {
            return Ok(Some(DeferredCheck::Foreign(check)));
        }
        let Some(child) = self.schema.table(check.reference.child.id) else {
            return Ok(None);
        };
        let rules = self.rules(child)?;
        let mut parents = rules.parents.iter();
        let reference = parents.find(|parent| parent.key.id == check.reference.key.id);
        Ok(reference.map(|reference| {
            DeferredCheck::Foreign(ForeignCheck {
                reference: reference.clone(),
                ..check
            })
        }))
    }

    async fn check_all(&mut self, checks: Vec<DeferredCheck>) -> EvaluationResult<()> {
        let mut seen = HashSet::new();
        for (at, check) in checks.iter().enumerate() {
            self.prefetch_for_checks(batch_at(&checks, at)).await;
            if !seen.insert(check.name()) {
                continue;
            }
            // The keys of postponed checks are not locked yet.
            match check {
                DeferredCheck::Foreign(check) if check.end == ForeignKeySide::Child => {
                    self.lock_parent(&check.reference, &check.values).await?;
                }
                DeferredCheck::Foreign(_) => {}
                DeferredCheck::Unique(check) => {
                    let table = check.rules.table.id;
                    self.lock_key(table, check.key.lock, Mode::Update, ReadState::Fresh)
                        .await?;
                }
            }
            if self.holds(check).await? {
                continue;
            }
            match check {
                DeferredCheck::Foreign(check) if check.end == ForeignKeySide::Parent => {
                    Box::pin(self.refuse_children(&check.reference, &check.values)).await?;
                }
                _ => return Err(Box::pin(self.broken(check)).await?.into()),
            }
        }
        Ok(())
    }

    /// Whether a constraint is currently satisfied.
    pub(super) async fn holds(&mut self, check: &DeferredCheck) -> EvaluationResult<bool> {
        match check {
            DeferredCheck::Foreign(ForeignCheck {
                reference, values, ..
            }) => Ok(self.has_parent(reference, values).await?
                || self.find_children(reference, values).await?.1.is_empty()),
            DeferredCheck::Unique(check) if check.is_exclusion() => {
                Ok(Box::pin(self.find_excluding_later(check)).await?.is_none())
            }
            DeferredCheck::Unique(check) => Ok(self.rows_of_key(check).await? <= 1),
        }
    }

    async fn broken(&mut self, check: &DeferredCheck) -> EvaluationResult<Error> {
        Ok(match check {
            DeferredCheck::Unique(check) if check.is_exclusion() => {
                let found = self.find_excluding_later(check).await?;
                self.conflict(&check.rules, &check.key, &found.ok_or(Interrupted::Stale)?)
            }
            DeferredCheck::Unique(check) => {
                let error = check.rules.duplicate(&check.key, &self.context);
                let table = check.rules.table.id;
                self.transaction.duplicate(table, check.key.lock, error)
            }
            DeferredCheck::Foreign(check) => {
                let reference = &check.reference;
                let values = &check.values;
                let lock = self.parent_lock_key(reference, values).ok().flatten();
                let has_changed =
                    lock.is_some_and(|lock| self.transaction.changed_since_snapshot(lock.1));
                match check.end {
                    ForeignKeySide::Child if has_changed => concurrent_update(),
                    ForeignKeySide::Child => reference.no_parent(values, &self.context),
                    ForeignKeySide::Parent => reference.still_referenced(values, &self.context),
                }
            }
        })
    }
}
