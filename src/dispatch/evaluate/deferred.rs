//! Postponed checks of unique and foreign keys.

use std::collections::HashSet;
use std::sync::Arc;

use pyql_base::error::{Error, Result};
use pyql_leader::claim::Mode;
use pyql_leader::deferral::{Deferred, End, ForeignCheck, UniqueCheck};
use pyql_leader::refused::Refused;
use pyql_leader::transaction::{ReadState, concurrent_update};
use pyql_planner::constraints::{Reference, Rules, UniqueKey};
use pyql_types::Value;
use pyql_types::id::ObjectId;

use super::evaluator::{Attempt, Evaluator, Interrupted};

impl Evaluator<'_> {
    pub(super) fn remember(&mut self, reference: Arc<Reference>, values: Vec<Value>, end: End) {
        // Replicas rely on every row having its parent, so the check cannot be left out.
        let deferred = self.context.calling.is_replica
            || self.transaction.deferral.is_deferred(&reference.key);
        let check = Deferred::Foreign(ForeignCheck {
            reference,
            values,
            end,
        });
        if deferred {
            self.transaction.deferred.push(check)
        } else {
            self.pending.push(check)
        }
    }

    /// Postpones the check of a unique key, which two rows may share until
    /// then. Unless the check is deferred to the end of the transaction, the
    /// key is claimed so that no other transaction can get it.
    pub(super) async fn put_off(&mut self, rules: &Arc<Rules>, key: UniqueKey) -> Attempt<()> {
        let deferral = &self.transaction.deferral;
        let deferred = deferral.is_unique_deferred(rules.unique(&key));
        let claim = key.claim;
        let check = UniqueCheck {
            rules: rules.clone(),
            key,
        };
        if deferred {
            return self.put_off_to_end(check).await;
        }
        self.claim_key(rules.table.id, claim, Mode::Update, ReadState::Fresh)
            .await?;
        self.pending.push(Deferred::Unique(check));
        Ok(())
    }

    /// Postpones the check to the end of the transaction. As in PostgreSQL, the
    /// first transaction to use a free key gets it. Only a transaction that
    /// finds the key in use checks it again, and waits for the other, at its
    /// end.
    async fn put_off_to_end(&mut self, check: UniqueCheck) -> Attempt<()> {
        let table = check.rules.table.id;
        let claim = check.key.claim;
        let claims = &self.transaction.cluster.claims;
        let owner = self.transaction.owner;
        if !check.is_exclusion()
            && !claims.is_contended(owner, claim, Mode::Update)
            && self.rows_of_key(&check).await? == 0
        {
            self.claim_key(table, claim, Mode::Update, ReadState::Fresh)
                .await?;
            if self.rows_of_key(&check).await? == 0 {
                return Ok(());
            }
        }
        self.transaction.deferred.push(Deferred::Unique(check));
        Ok(())
    }

    /// Returns the number of rows that currently have a unique key.
    async fn rows_of_key(&mut self, check: &UniqueCheck) -> Attempt<usize> {
        let table = &check.rules.table;
        let own = self
            .transaction
            .written
            .rows_with(table.id, check.key.claim)?
            .len();
        let lookup = &check.rules.unique(&check.key).lookup;
        let others = self
            .committed(table, lookup, &check.key.values)
            .await?
            .1
            .len();
        Ok(own + others)
    }

    /// Checks the keys that this statement changed.
    pub(super) async fn check_references(&mut self) -> Attempt<()> {
        let pending = self.pending.take();
        self.check_all(pending).await
    }

    /// Checks all deferred keys, or only those of the constraints in `keys`.
    pub async fn check_deferred(&mut self, keys: Option<&[ObjectId]>) -> Result<(), Refused> {
        // The checks are not removed: a later ROLLBACK TO SAVEPOINT may undo
        // the change that satisfied one.
        let mut deferred = self.transaction.deferred.clone();
        deferred.retain(|it| keys.is_none_or(|keys| keys.contains(&it.key())));
        let deferred: Vec<Deferred> = deferred
            .into_iter()
            .filter_map(|check| self.as_it_is_now(check).transpose())
            .collect::<Result<_>>()?;
        let checked = self.check_all(deferred).await;
        checked.map_err(Interrupted::into_refused)
    }

    /// Adapts a foreign-key check to schema changes of this transaction.
    /// Returns `None` if the foreign key no longer exists.
    fn as_it_is_now(&self, check: Deferred) -> Result<Option<Deferred>> {
        let Deferred::Foreign(check) = check else {
            return Ok(Some(check));
        };
        if self.transaction.changes.is_empty() {
            return Ok(Some(Deferred::Foreign(check)));
        }
        let Some(child) = self.schema.table(check.reference.child.id) else {
            return Ok(None);
        };
        let rules = self.rules(child)?;
        let mut parents = rules.parents.iter();
        let reference = parents.find(|it| it.key.id == check.reference.key.id);
        Ok(reference.map(|reference| {
            Deferred::Foreign(ForeignCheck {
                reference: reference.clone(),
                ..check
            })
        }))
    }

    async fn check_all(&mut self, checks: Vec<Deferred>) -> Attempt<()> {
        let mut seen = HashSet::new();
        for check in checks {
            if !seen.insert(check.name()) {
                continue;
            }
            // The keys of postponed checks are not claimed yet.
            match &check {
                Deferred::Foreign(check) if check.end == End::Child => {
                    self.claim_parent(&check.reference, &check.values).await?;
                }
                Deferred::Foreign(_) => {}
                Deferred::Unique(check) => {
                    let table = check.rules.table.id;
                    self.claim_key(table, check.key.claim, Mode::Update, ReadState::Fresh)
                        .await?;
                }
            }
            if self.holds(&check).await? {
                continue;
            }
            match &check {
                Deferred::Foreign(check) if check.end == End::Parent => {
                    Box::pin(self.refuse_children(&check.reference, &check.values)).await?;
                }
                _ => return Err(Box::pin(self.broken(&check)).await?.into()),
            }
        }
        Ok(())
    }

    /// Whether a constraint is currently satisfied.
    pub(super) async fn holds(&mut self, check: &Deferred) -> Attempt<bool> {
        match check {
            Deferred::Foreign(ForeignCheck {
                reference, values, ..
            }) => Ok(self.find_parent(reference, values).await?.is_some()
                || self.find_children(reference, values).await?.1.is_empty()),
            Deferred::Unique(check) if check.is_exclusion() => {
                Ok(Box::pin(self.find_excluding_later(check)).await?.is_none())
            }
            Deferred::Unique(check) => Ok(self.rows_of_key(check).await? <= 1),
        }
    }

    async fn broken(&mut self, check: &Deferred) -> Attempt<Error> {
        Ok(match check {
            Deferred::Unique(check) if check.is_exclusion() => {
                let found = self.find_excluding_later(check).await?;
                self.conflict(&check.rules, &check.key, &found.ok_or(Interrupted::Stale)?)
            }
            Deferred::Unique(check) => {
                let error = check.rules.duplicate(&check.key, &self.context);
                let table = check.rules.table.id;
                self.transaction.duplicate(table, check.key.claim, error)
            }
            Deferred::Foreign(check) => {
                let reference = &check.reference;
                let values = &check.values;
                let claim = self.parent_claim(reference, values).ok().flatten();
                let has_changed =
                    claim.is_some_and(|it| self.transaction.changed_since_snapshot(it.1));
                match check.end {
                    End::Child if has_changed => concurrent_update(),
                    End::Child => reference.no_parent(values, &self.context),
                    End::Parent => reference.still_referenced(values, &self.context),
                }
            }
        })
    }
}
