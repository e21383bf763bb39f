//! INSERT … ON CONFLICT.

use std::borrow::Cow;
use std::collections::HashSet;

use pyql_base::error::{Error, Result, SqlState};
use pyql_catalog::schema::Table;
use pyql_expression::evaluate::{Total, evaluate};
use pyql_expression::query::RelationId;
use pyql_plan::constraints::{Rules, Unique};
use pyql_plan::statement::{CheckedRow, ConflictUpdate, Insert, OnConflict, ViewCheck};
use pyql_replication::transaction::{ReadState, concurrent_update};
use pyql_transaction::lock::{LockKey, Mode};
use pyql_types::id::{ObjectId, TableId};
use pyql_types::{Row, Value, encode};

use super::executor::{EvaluationResult, Interrupted, WriteExecutor};
use super::scope::WriteScope;
use super::target::TargetTable;
use super::writing::assigned_positions;

/// An INSERT whose row conflicts with an existing one.
struct Upsert<'a> {
    into: &'a TargetTable,
    /// The table that the statement names, which may be partitioned.
    named: &'a Table,
    relation: RelationId,
    update: &'a ConflictUpdate,
    checks: &'a [ViewCheck],
    proposed: &'a Row,
}

impl WriteExecutor<'_> {
    /// Inserts one row with ON CONFLICT. Returns the written row, if any, and whether it was
    /// updated.
    pub(super) async fn insert_or(
        &mut self,
        into: &TargetTable,
        insert: &Insert,
        conflict: &OnConflict,
        row: Row,
        touched: &mut HashSet<(TableId, Vec<u8>)>,
    ) -> EvaluationResult<Option<(Row, bool)>> {
        let rules = &into.rules;
        self.check_rules(rules, &row).await?;
        let keys = rules.unique_keys(&row)?;
        let target = self.conflict_target(rules, conflict)?;
        let target = target.as_deref();
        check_arbiters(rules, target, conflict)?;
        self.prefetch_for_insert(rules, &keys, &row).await;

        // The arbiters are searched first, since a conflict on one of them is no error.
        let arbiters = keys.iter();
        let arbiters = arbiters.filter(|key| is_arbiter(target, rules.unique(key)));
        let looked_up = self.transaction.cluster.replicas.evaluation_index();
        // This does not wait for transactions that only lock the existing row.
        for key in arbiters {
            self.lock_key(rules.table.id, key.lock, Mode::Look, ReadState::Fresh)
                .await?;
            let Some((existing, read_state)) = self.find_unique(rules, key).await? else {
                continue;
            };

            // The statement must not change a row that the transaction's
            // snapshot does not show.
            let read = matches!(read_state, ReadState::Read(_));
            let lock = match rules.unique(key).exclusion {
                Some(_) => LockKey::primary(rules.table.id, &rules.key_of(&existing)),
                None => key.lock,
            };
            if read && self.transaction.changed_since_snapshot(lock) {
                return Err(concurrent_update().into());
            }
            rules.confirm_conflict(rules.unique(key), &row, &existing)?;
            let Some(update) = &conflict.update else {
                // DO NOTHING does not lock the existing row. It
                // therefore counts as read: a serializable transaction fails at
                // COMMIT if it has changed.
                self.note_row_read(&rules.table, &rules.key_of(&existing));
                return Ok(None);
            };

            let upsert = Upsert {
                into,
                named: &insert.table,
                relation: insert.relation,
                update,
                checks: &insert.checks,
                proposed: &into.widen(Cow::Borrowed(&row)),
            };
            let updated = self.upsert(upsert, existing, read_state, touched).await?;
            return Ok(updated.map(|row| (row, true)));
        }

        // No arbiter conflicts, so the row is inserted, which needs all of its keys locked. An
        // arbiter is looked up again only if its key has changed meanwhile.
        for key in keys {
            let unique = rules.unique(&key);
            if unique.deferrable {
                self.postpone_check(rules, key).await?;
                continue;
            }
            self.lock_key(rules.table.id, key.lock, Mode::Update, ReadState::Fresh)
                .await?;
            let locks = &self.transaction.cluster.locks;
            if is_arbiter(target, unique) && !locks.changed_since(key.lock, Mode::Update, looked_up)
            {
                continue;
            }
            match self.find_unique(rules, &key).await? {
                None => {}
                // The row was inserted after the lookup above.
                Some(_) if is_arbiter(target, unique) => return Err(Interrupted::Stale),
                Some((found, _)) => return Err(self.conflict(rules, &key, &found).into()),
            }
        }

        // A later row of this statement must not update this one.
        touched.insert((rules.table.id, encode::encode_key(&rules.key_of(&row))));
        Ok(Some((self.put_inserted(rules, row).await?, false)))
    }

    /// The keys that ON CONFLICT applies to with these parameters; `None` stands for all.
    fn conflict_target(
        &self,
        rules: &Rules,
        conflict: &OnConflict,
    ) -> Result<Option<Vec<ObjectId>>> {
        let Some(candidates) = &conflict.target else {
            return Ok(None);
        };
        let scope = WriteScope {
            relations: &[],
            others: &[],
            parameters: &self.parameters,
        };
        let mut target = Vec::new();
        for (key, condition) in candidates {
            if evaluate(condition, &scope, &self.context)? == Value::Bool(true) {
                // A partition has keys of its own that stand for those of the named table.
                let own = rules.uniques.iter().map(|unique| unique.object);
                target.extend(own.filter(|own| {
                    let mut lineage = self.schema.object_lineage(rules.table.id, *own);
                    lineage.any(|entry| entry.1 == *key)
                }));
            }
        }
        if target.is_empty() {
            Err(OnConflict::no_arbiter())
        } else {
            Ok(Some(target))
        }
    }

    /// Runs ON CONFLICT DO UPDATE on the existing row.
    async fn upsert(
        &mut self,
        upsert: Upsert<'_>,
        existing: Row,
        read_state: ReadState,
        touched: &mut HashSet<(TableId, Vec<u8>)>,
    ) -> EvaluationResult<Option<Row>> {
        let Upsert { into, update, .. } = upsert;
        let rules = &into.rules;

        // As in PostgreSQL, the row is locked even if the WHERE clause excludes it. The weaker mode
        // lets other transactions go on adding references to it.
        let set = into.positions(assigned_positions(&update.set));
        let key = rules.key_of(&existing);
        let mode = if set.iter().any(|position| rules.is_in_unique(*position)) {
            Mode::Update
        } else {
            Mode::NoKeyUpdate
        };
        let lock = LockKey::primary(rules.table.id, &key);
        self.lock_key(rules.table.id, lock, mode, read_state)
            .await?;

        // The result of changing a row twice would depend on the order of the proposed rows.
        let snapshot = self.snapshot.as_ref();
        let made = snapshot.is_some_and(|snapshot| snapshot.has_made(rules, &existing));
        let key = (rules.table.id, encode::encode_key(&key));
        if touched.contains(&key) || made {
            return Err(updated_twice_error().into());
        }

        // This comes first, so that WHERE and SET see no hidden row.
        let checks = upsert.checks;
        let target = (upsert.relation, upsert.named);
        let shown = into.widen(Cow::Borrowed(&existing));
        for kind in [CheckedRow::ConflictingInView, CheckedRow::Conflicting] {
            self.check_row((checks, kind), target, &shown).await?;
        }

        // A row that the WHERE clause excluded may conflict again.
        let Some(mut new) = self
            .upserted(&upsert, &shown)
            .await?
            .map(|row| into.narrow(row))
        else {
            return Ok(None);
        };

        // A BEFORE trigger may change the new row, or skip it.
        if self.is_stepwise(rules)
            && !Box::pin(self.before_change(rules, (&existing, Some(&mut new)), &set, read_state))
                .await?
        {
            return Ok(None);
        }
        touched.insert(key);

        // As in PostgreSQL, ON CONFLICT cannot move a row to another partition.
        self.generate(rules, Some(&existing), &mut new).await?;
        if !rules.partition_constraint.encloses(&new, &self.context)? {
            let error = Error::new(
                SqlState::FEATURE_NOT_SUPPORTED,
                "invalid ON UPDATE specification",
            );
            return Err(error
                .detail("The updated row would belong to another partition.")
                .into());
        }

        let whole = into.widen(Cow::Borrowed(&new));
        self.check_row((checks, CheckedRow::Upserted), target, &whole)
            .await?;
        self.check_rules(rules, &new).await?;
        let changes = [(existing, Some(new.clone()))];
        self.write_changes(rules, &changes, &set, read_state)
            .await?;
        self.act_on_changes(rules, &changes, 0).await?;
        Ok(Some(new))
    }

    /// Computes the new row of ON CONFLICT DO UPDATE. Returns `None` if the
    /// WHERE clause is not true.
    async fn upserted(
        &mut self,
        upsert: &Upsert<'_>,
        existing: &Row,
    ) -> EvaluationResult<Option<Row>> {
        let Upsert {
            relation,
            update,
            proposed,
            ..
        } = upsert;
        // The clause needs a query, which gets both rows as tables in memory, and returns the value
        // of WHERE last.
        if let Some(given) = &update.query {
            let rows = vec![vec![existing.clone()], vec![(*proposed).clone()]];
            let computed = self.rows_of_memory_query(given, rows).await?;
            let Some(values) = computed.into_iter().next() else {
                return Err(Error::internal("ON CONFLICT computed nothing").into());
            };
            if update.filter.is_some() && values.last() != Some(&Value::Bool(true)) {
                return Ok(None);
            }
            let mut new = existing.clone();
            for ((position, _), value) in update.set.iter().zip(values) {
                new[*position] = value;
            }
            return Ok(Some(new));
        }

        let relations = [
            (*relation, existing.as_slice()),
            (update.excluded, proposed.as_slice()),
        ];
        let computed = self.computed(|context, parameters| {
            let scope = WriteScope {
                relations: &relations,
                others: &[],
                parameters,
            };
            if let Some(filter) = &update.filter
                && evaluate(filter, &scope, context)? != Value::Bool(true)
            {
                return Ok(None);
            }
            let mut new = existing.clone();
            let mut total = Total::default();
            for (position, expression) in &update.set {
                new[*position] = total.evaluate(expression, &scope, context)?;
            }
            Ok(Some(new))
        });
        Ok(computed.await?)
    }
}

/// The error when ON CONFLICT DO UPDATE would change a row that the same
/// statement has written.
fn updated_twice_error() -> Error {
    let message = "ON CONFLICT DO UPDATE command cannot affect row a second time";
    Error::new(SqlState::CARDINALITY_VIOLATION, message).hint(
        "Ensure that no rows proposed for insertion within the same command have duplicate constrained values.",
    )
}

/// Whether a conflict on this unique key triggers the ON CONFLICT clause.
fn is_arbiter(target: Option<&[ObjectId]>, unique: &Unique) -> bool {
    target.is_none_or(|target| target.contains(&unique.object))
}

fn check_arbiters(rules: &Rules, target: Option<&[ObjectId]>, conflict: &OnConflict) -> Result<()> {
    let mut arbiters = rules
        .uniques
        .iter()
        .filter(|unique| is_arbiter(target, unique));
    if conflict.update.is_some() && arbiters.clone().any(|arbiter| arbiter.exclusion.is_some()) {
        let message = "ON CONFLICT DO UPDATE not supported with exclusion constraints";
        return Err(Error::new(SqlState::WRONG_OBJECT_TYPE, message));
    }
    if !arbiters.any(|arbiter| arbiter.deferrable) {
        return Ok(());
    }
    let message = "ON CONFLICT does not support deferrable unique constraints/exclusion constraints as arbiters";
    Err(Error::new(
        SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE,
        message,
    ))
}
