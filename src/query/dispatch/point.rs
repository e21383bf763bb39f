//! Point writes: a fast path for autocommit statements.
//!
//! An INSERT of constants, or an UPDATE or DELETE by full primary key, is sent
//! directly to the sequencer. Replicas detect conflicts when they apply it. Its
//! locks are compatible with those of other point writes, so it only waits for
//! open transactions. A statement that has to read other rows is not a point
//! write.

use std::sync::Arc;

use pyql_base::error::{Result, SqlState};
use pyql_catalog::schema::{Schema, Table};
use pyql_catalog::temporary::names_temporary;
use pyql_expression::apply_cost::{self, COST_MAX};
use pyql_expression::context::Context;
use pyql_expression::evaluate::{Total, evaluate, evaluate_all, is_evaluable, is_immutable};
use pyql_expression::expression::{Expression, ExpressionKind};
use pyql_expression::{collated, deparse, server, visit, write_folding};
use pyql_parser::command::Isolation;
use pyql_plan::constraints::Rules;
use pyql_plan::point::{self, Point};
use pyql_plan::statement::{Insert, InsertSource, Returning, Statement, Update};
use pyql_replication::cluster::DataCluster;
use pyql_replication::submit::submit;
use pyql_replication::transaction::{OpenTransaction, ReadState, WaitLimits};
use pyql_transaction::commit::{CommitContent, CommitRequest};
use pyql_transaction::error::StatementError;
use pyql_transaction::lock::{Contended, HeldLocks, LockKey, Mode};
use pyql_types::id::{TableId, UserId};
use pyql_types::idempotency::{IdempotencyRecord, Relayed, WriteResult};
use pyql_types::write::{Assigned, Assignment, Write};
use pyql_types::{Row, Value, row_bytes};

use super::evaluate::{WriteOutput, WriteScope, row_of_values};

/// The maximum number of rows of an INSERT that is run as a point write.
const POINT_ROWS_MAX: usize = 1000;

/// If the owner has less free storage than this, an UPDATE that computes a value of variable
/// length is not run as a point write, so that its growth is measured exactly.
const ROOM_MIN_BYTES: u64 = 1 << 20;

/// The rows of VALUES.
type ValuesRows = [Vec<Expression>];

/// A point write that can be sent to the sequencer.
pub(crate) struct PointWrite {
    write: Write,
    locks: Vec<(LockKey, Mode)>,
    /// An upper bound on the bytes that the write adds to a replica.
    growth: u64,
    /// The rows for RETURNING.
    returning: Vec<Row>,
}

impl PointWrite {
    /// An update of the row with a primary key, which assigns to no key.
    fn update(table: TableId, key: Vec<Value>, set: Vec<Assignment>, growth: u64) -> PointWrite {
        // No key changes, so the row's own lock is enough.
        let locks = vec![
            (LockKey::table(table), Mode::Intent),
            (LockKey::primary(table, &key), Mode::Point),
        ];
        let write = Write::Update { table, key, set };
        PointWrite {
            write,
            locks,
            growth,
            returning: Vec::new(),
        }
    }

    pub(crate) fn fits_idempotency_record(&self) -> bool {
        WriteResult::fits(0, &self.returning)
    }

    /// Describes the logged write for EXPLAIN.
    fn describe(&self) -> Vec<String> {
        match &self.write {
            Write::Update { set, .. } => set
                .iter()
                .map(|assignment| match &assignment.value {
                    Assigned::Constant(_) => format!("column {} = a constant", assignment.column),
                    Assigned::Expression { text, .. } => {
                        format!("column {} = {text}", assignment.column)
                    }
                })
                .collect(),
            _ => vec!["a key".to_owned()],
        }
    }
}

/// The context of a statement that may be a point write.
pub(crate) struct PointContext<'a> {
    pub cluster: &'a Arc<DataCluster>,
    pub schema: &'a Arc<Schema>,
    pub context: &'a Arc<Context>,
    pub parameters: &'a [Value],
    pub user: UserId,
}

impl PointContext<'_> {
    /// Converts the statement into a point write if possible.
    pub(crate) fn recognise(&self, statement: &Statement) -> Result<Option<PointWrite>> {
        let has_triggers = |table: &Table| self.schema.triggers.contains_key(&table.id);
        let calls = |table: &Table| {
            table
                .checks
                .iter()
                .any(|check| check.expression.has_calls())
        };

        match statement {
            // The partition of the row is not known without reading it.
            Statement::Update(update) if update.table.includes_partitions() => Ok(None),
            Statement::Delete(delete) if delete.table.includes_partitions() => Ok(None),
            // Subscribers get an update that changes no value only if the log has its row.
            Statement::Update(update) if self.schema.is_published(update.table.id) => Ok(None),
            // Replicas run no routines.
            Statement::Update(update)
                if has_triggers(&update.table)
                    || !self.schema.routines.is_empty() && calls(&update.table) =>
            {
                Ok(None)
            }
            Statement::Delete(delete) if has_triggers(&delete.table) => Ok(None),
            Statement::Insert(insert) => match self.constant_rows(insert)? {
                Some((rows, rules)) => self.insert(insert, rows, &rules).map(Some),
                None => Ok(None),
            },
            Statement::Update(update) => self.update(statement, update),
            Statement::Delete(delete) if delete.returning.is_none() => {
                let rules = self
                    .cluster
                    .rules(self.schema, &delete.table, self.context)?;
                let Some(key) = self.key(statement, &rules)? else {
                    return Ok(None);
                };

                // The actions of foreign keys have to find and lock the referencing rows.
                if !rules.children.is_empty() {
                    return Ok(None);
                }

                let locks = vec![
                    (LockKey::table(rules.table.id), Mode::Intent),
                    (LockKey::primary(rules.table.id, &key), Mode::PointKey),
                ];
                let write = Write::Delete {
                    table: rules.table.id,
                    key,
                };
                Ok(Some(PointWrite {
                    write,
                    locks,
                    growth: 0,
                    returning: Vec::new(),
                }))
            }
            _ => Ok(None),
        }
    }

    fn is_table_free(&self, table: TableId) -> bool {
        let table = [(LockKey::table(table), Mode::Intent)];
        self.cluster.locks.is_free_for_point(&table)
    }

    /// Describes the point write of a statement for EXPLAIN, which must not draw from the sequences of
    /// an INSERT, nor fail because of the values that it is given.
    pub(crate) fn describe(&self, statement: &Statement) -> Result<Option<Vec<String>>> {
        if let Statement::Insert(insert) = statement {
            let rows = self.constant_rows(insert)?;
            return Ok(rows.map(|(rows, _)| vec![format!("{} rows of constants", rows.len())]));
        }
        match self.recognise(statement) {
            Err(error) if matches!(&error.state().class(), b"22" | b"23") => Ok(None),
            point => Ok(point?.map(|point| point.describe())),
        }
    }

    /// The rows of an INSERT that can be a point write, and the rules of the table that it names.
    fn constant_rows<'i>(
        &self,
        insert: &'i Insert,
    ) -> Result<Option<(&'i ValuesRows, Arc<Rules>)>> {
        // Replicas run no routines. If the write had to wait for a TRUNCATE … RESTART IDENTITY, its
        // sequence values would be outdated.
        if self.schema.triggers.contains_key(&insert.table.id)
            || !self.is_table_free(insert.table.id)
        {
            return Ok(None);
        }

        // A query, ON CONFLICT, a policy or a subquery may need other rows, which a point write
        // cannot read.
        let InsertSource::Values(rows) = &insert.source else {
            return Ok(None);
        };
        let simple = insert.on_conflict.is_none()
            && insert.with.is_empty()
            && insert.checks.is_empty()
            && rows.len() <= POINT_ROWS_MAX
            && rows.iter().flatten().all(is_evaluable)
            && { insert.returning.iter() }
                .all(|returning| returning.expressions.iter().all(is_evaluable));
        if !simple {
            return Ok(None);
        }

        let table = self.schema.without_partitions(&insert.table);
        let named = self.cluster.rules(self.schema, table, self.context)?;
        // A point write goes to one table, and must not be given up after its row was computed.
        if let Some(partitions) = &named.partitions
            && (rows.len() > 1 || partitions.has_triggers || partitions.has_late_keys)
        {
            return Ok(None);
        }
        // The general path lets a server evaluate the calls of all rows at once.
        if rows.len() > 1
            && self.schema.providers().next().is_some()
            && (named.calls_server || rows.iter().flatten().any(server::has_call))
        {
            return Ok(None);
        }
        // Replicas check the parents of a point write, but not for all keys.
        let mut keys = named.parents.iter().map(|parent| &parent.key);
        let has_late_key = keys.any(|key| key.deferrable || !key.holds_on_replicas());
        if has_late_key || table.has_leader_conflicts() {
            return Ok(None);
        }
        Ok(Some((&rows[..], named)))
    }

    fn insert(&self, insert: &Insert, rows: &ValuesRows, named: &Arc<Rules>) -> Result<PointWrite> {
        // The rows are completed and checked here, so that the replicas get only constants.
        let mut rules = named.clone();
        let mut locks = vec![(LockKey::table(rules.table.id), Mode::Intent)];
        let mut complete = Vec::with_capacity(rows.len());
        let mut returned = Vec::<Row>::new();
        let mut total = Total::default();
        let mut growth = 0;
        for row in rows {
            let mut row = row_of_values(insert, row, self.parameters, self.context)?;
            let leaf = named.route(&row, self.context)?;
            if let Some(leaf) = leaf {
                rules = self.cluster.rules(self.schema, &leaf.table, self.context)?;
                locks.push((LockKey::table(leaf.table.id), Mode::Intent));
                row = leaf.admit(&row, self.context)?;
            }
            rules.generated.fill(None, &mut row, self.context)?;
            rules.check(&row, self.context)?;
            rules.check_size(None, &row)?;

            // The locks make the write wait for open transactions that hold one of its keys, or are
            // removing a row that it references.
            add_key_locks(&rules, &row, &mut locks)?;

            // The replicas return only a count, so RETURNING is computed here.
            if let Some(returning) = &insert.returning {
                let whole = leaf.map(|leaf| leaf.widen(&row));
                returned.push(self.returned(insert, returning, whole.as_ref().unwrap_or(&row))?);
            }
            let bytes = row_bytes(&row) + returned.last().map_or(0, |row| row_bytes(row));
            total.add(bytes, self.context)?;
            growth += self.cluster.sequencer.storage.growth(&rules, None, &row)?;
            complete.push(row);
        }

        // A row may reference another row of the same statement, because
        // foreign keys are checked at the end of the statement.
        let write = Write::Insert {
            table: rules.table.id,
            rows: complete,
        };
        Ok(PointWrite {
            write,
            locks,
            growth,
            returning: returned,
        })
    }

    fn returned(&self, insert: &Insert, returning: &Returning, row: &[Value]) -> Result<Row> {
        let scope = WriteScope {
            relations: &[(insert.relation, row)],
            others: &[],
            parameters: self.parameters,
        };
        evaluate_all(&returning.expressions, &scope, self.context)
    }

    fn update(&self, statement: &Statement, update: &Update) -> Result<Option<PointWrite>> {
        // A sequence must move only if the row exists, and not again if this path is given up.
        let is_plain = |value| is_evaluable(value) && !visit::any(value, &mut changes_something);
        if update.returning.is_some() || !update.set.iter().all(|(_, value)| is_plain(value)) {
            return Ok(None);
        }

        // Without the old row, the leader cannot tell which other keys to lock. So the statement
        // must name the primary key, and the replicas must be able to check the rest.
        let rules = self
            .cluster
            .rules(self.schema, &update.table, self.context)?;
        let Some(key) = self.key(statement, &rules)? else {
            return Ok(None);
        };
        if !replicas_can_check(update, &rules) {
            return Ok(None);
        }

        // Whatever depends on the session or the clock is folded into constants, so that all
        // replicas compute the same value.
        let mut set = Vec::with_capacity(update.set.len());
        let mut total = Total::default();
        let mut growth = 0;
        let mut cost = rules.checks_cost;
        for (position, expression) in &update.set {
            // The leader checks the constraints of a domain, for which it needs the new row.
            if rules.guards.iter().any(|(guarded, _)| guarded == position) {
                return Ok(None);
            }
            let Some(folded) =
                write_folding::fold_constants(expression, self.parameters, self.context)?
            else {
                return Ok(None);
            };
            total.add(row_bytes(&folded.parameters), self.context)?;
            growth += rules.footprint_at(*position, &folded.parameters);
            let value = match folded.expression.kind {
                ExpressionKind::Parameter(0) => {
                    let value = folded.parameters.into_iter().next().unwrap_or(Value::Null);
                    pyql_plan::constraints::outdated::check(&value, &expression.ty)?;
                    Assigned::Constant(value)
                }
                _ if expression.ty.element().shape().is_some() => return Ok(None),
                _ if !self.knows_growth(&folded.expression, *position) => return Ok(None),
                _ => {
                    // Applying the log cannot be cancelled, and all other writes wait for it.
                    cost += apply_cost::cost(&folded.expression, &folded.parameters);
                    if cost > COST_MAX {
                        return Ok(None);
                    }
                    let Some(text) = text_for_replicas(&folded.expression, update, self.schema)
                    else {
                        return Ok(None);
                    };
                    Assigned::Expression {
                        text: text.into(),
                        parameters: folded.parameters,
                    }
                }
            };
            let column = *position as u16;
            set.push(Assignment { column, value });
        }

        Ok(Some(PointWrite::update(rules.table.id, key, set, growth)))
    }

    /// Whether the growth of the row can be estimated from the parameters of an assignment. A cast
    /// or a sum may add a little more, which matters when the owner is close to the storage limit.
    fn knows_growth(&self, value: &Expression, position: usize) -> bool {
        let room = || self.cluster.sequencer.storage.room();
        write_folding::adds_only_parameters(value, position)
            && (value.ty.has_fixed_size() || room().is_none_or(|room| room >= ROOM_MIN_BYTES))
    }

    /// Returns the values of the primary key if the UPDATE or DELETE specifies
    /// all of them.
    fn key(&self, statement: &Statement, rules: &Rules) -> Result<Option<Vec<Value>>> {
        let expressions = match point::write(statement) {
            Some(Point::Update { key, .. } | Point::Delete { key, .. }) => key,
            _ => return Ok(None),
        };
        if expressions.len() != rules.key.len() {
            return Ok(None);
        }
        let values = expressions
            .iter()
            .map(|e| evaluate(e, self.parameters, self.context));
        let values = values.collect::<Result<Vec<Value>>>()?;
        // `= NULL` matches no rows. The general evaluation handles this without
        // a special case.
        Ok((!values.iter().any(Value::is_null)).then_some(values))
    }
}

/// Adds the locks on the unique keys of a new row, and on the rows that it references.
fn add_key_locks(rules: &Rules, row: &Row, locks: &mut Vec<(LockKey, Mode)>) -> Result<()> {
    locks.extend(
        rules
            .unique_keys(row)?
            .into_iter()
            .map(|key| (key.lock, Mode::PointKey)),
    );
    for reference in &rules.parents {
        if let Some(values) = reference.child_values(row)? {
            locks.push((reference.parent_lock_key(&values)?, Mode::KeyShare));
        }
    }
    Ok(())
}

/// The text of an assigned value, if all replicas would bind it to the same expression. Otherwise
/// the leader computes the row.
fn text_for_replicas(value: &Expression, update: &Update, schema: &Schema) -> Option<String> {
    // The text has no COLLATE clauses, which may have overridden the collation of a column, a field
    // or a domain.
    let mut has_user_type = |part: &Expression| {
        matches!(part.kind, ExpressionKind::Checked { .. }) || part.ty.element().is_composite()
    };
    if collated::may_apply(value, &update.table, schema) || visit::any(value, &mut has_user_type) {
        return None;
    }
    let text = deparse::expression(value, schema, Some((&update.table, update.relation)));
    (schema.extends.is_none() || !names_temporary(&text)).then_some(text)
}

/// Whether replicas can check the constraints on the new row of an UPDATE by themselves. They look
/// up no other rows, and have no clock, no settings and no memory limit.
fn replicas_can_check(update: &Update, rules: &Rules) -> bool {
    let mut assigned = update.set.iter().map(|(position, _)| *position);
    let is_computed_with =
        |position| rules.generated.involves(position) || rules.is_in_entry_table(position);
    !assigned.any(|position| {
        concerns_key(rules, position)
            || is_computed_with(position)
            || rules.limits_size_at(position)
    }) && rules.checks_cost <= COST_MAX
        && rules
            .checks
            .iter()
            .all(|check| is_immutable(&check.expression))
}

fn changes_something(part: &Expression) -> bool {
    matches!(&part.kind, ExpressionKind::Call { function, .. }
        if function.changes_state || function.calls_routine() && visit::is_volatile_call(part))
}

/// Whether the column is part of a unique or partition key, or of a foreign key on either
/// side.
fn concerns_key(rules: &Rules, position: usize) -> bool {
    rules.is_in_unique(position)
        || rules.partition_constraint.involves(position)
        || rules
            .parents
            .iter()
            .any(|parent| parent.child_positions.contains(&position))
        || rules
            .children
            .iter()
            .any(|child| child.parent_positions.contains(&position))
}

/// Submits a point write and waits for its outcome. Returns `None` if the write has had no effect, and
/// must be evaluated instead:
///
/// - It has `used_sequence` values and would have to wait for another transaction, which may restart
///   the sequence.
/// - It is an update that is too large for a log entry, or whose row gets too large for a point write.
pub(crate) async fn run(
    caller: &PointContext<'_>,
    point: PointWrite,
    used_sequence: bool,
    relayed: Option<Relayed>,
    wait_limits: &WaitLimits,
) -> Result<Option<WriteOutput>, StatementError> {
    let held = if caller.cluster.locks.try_acquire_point(&point.locks) {
        HeldLocks::Point(point.locks)
    } else if used_sequence {
        return Ok(None);
    } else {
        // A write that need not wait is not to carry this large future.
        Box::pin(wait_for_locks(caller, &point, wait_limits)).await?
    };
    let is_update = matches!(point.write, Write::Update { .. });
    let order = CommitRequest {
        id: caller.cluster.ids.next(),
        content: CommitContent::Writes(vec![point.write]),
        growth: point.growth,
        user: Some(caller.user),
        schema: caller.schema.stored().clone(),
        read: None,
        sequence_values: Vec::new(),
        idempotency_record: relayed.map(|relayed| {
            Arc::new(IdempotencyRecord::of_statement(
                relayed,
                None,
                &point.returning,
            ))
        }),
    };
    let cancel = &wait_limits.cancel;
    let decided = submit(
        caller.cluster,
        held,
        order,
        cancel,
        wait_limits.lock_timeout,
    )
    .await;
    let decided = match decided {
        Err(StatementError::Error(error))
            if is_update && error.state() == SqlState::PROGRAM_LIMIT_EXCEEDED =>
        {
            return Ok(None);
        }
        decided => decided?,
    };
    let rows = decided
        .1
        .result
        .map(|applied| applied.rows.iter().sum())
        .unwrap_or_default();
    Ok(Some(WriteOutput::new(rows, point.returning)))
}

async fn wait_for_locks(
    PointContext {
        cluster, schema, ..
    }: &PointContext<'_>,
    point: &PointWrite,
    limits: &WaitLimits,
) -> Result<HeldLocks, StatementError> {
    // If the future is dropped, this releases the locks taken so far.
    let waiter = OpenTransaction::new(Arc::clone(cluster), Isolation::ReadCommitted, false);
    for (key, mode) in &point.locks {
        waiter
            .lock(*key, *mode, ReadState::Fresh, Contended::Wait, limits)
            .await?;
    }
    // The transaction that held the locks may have changed the table's definition.
    for table in point.write.tables() {
        cluster.check_planned(schema.stored(), *table)?;
    }
    Ok(HeldLocks::Of(waiter.keep_locks()))
}

#[cfg(test)]
mod tests {
    use pyql_binder::constant_context;
    use pyql_expression::binding::Binding;
    use pyql_parser::parse::parse;

    use super::*;

    fn plan(sql: &str, schema: &Arc<Schema>) -> Statement {
        let context = constant_context(schema);
        let binding = Binding {
            schema,
            system: &context.system,
            context: &context,
        };
        let plan = pyql_planner::plan(&parse(sql).unwrap()[0], &binding, &[]);
        plan.unwrap().statement
    }

    /// Whether the log gets an assignment as an expression.
    fn is_logged(assignment: &str) -> bool {
        let empty = Arc::new(Schema::empty());
        let create = "CREATE TABLE t (id int PRIMARY KEY, n int, b bool, s text, j jsonb)";
        let Statement::Schema(create) = plan(create, &empty) else {
            panic!("not a schema change");
        };
        let schema = Arc::new(empty.apply(&create.changes).unwrap());
        let sql = format!("UPDATE t SET {assignment} WHERE id = 1");
        let Statement::Update(update) = plan(&sql, &schema) else {
            panic!("not an update");
        };
        text_for_replicas(&update.set[0].1, &update, &schema).is_some()
    }

    #[test]
    fn expressions_are_logged_unless_a_collation_applies() {
        assert!(is_logged("n = n + 1"));
        assert!(is_logged("b = j @? '$.a.datetime()'"));
        assert!(!is_logged("s = lower(s COLLATE \"C\")"));
    }
}
