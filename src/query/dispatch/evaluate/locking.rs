//! Queries that lock rows, such as SELECT … FOR UPDATE.
//!
//! The rows of the outermost query are locked before they are returned. A
//! subquery that locks rows is run first. Its result then replaces it as
//! constants, so that the outer query uses exactly the locked rows.
//!
//! A LATERAL subquery is run once for each combination of the outer values that it uses.
//!
//! Not handled: other correlated subqueries that lock rows.

use std::sync::Arc;

use pyql_base::error::{Error, Result, SqlState};
use pyql_expression::evaluate::evaluate;
use pyql_expression::expression::{Expression, ExpressionKind};
use pyql_expression::query::{Body, CommonTable, From, Query, RowLock};
use pyql_expression::visit;
use pyql_parser::keywords::{JoinKind, LockStrength, LockWait};
use pyql_plan::evaluation::{self, LockedKey};
use pyql_plan::locking_subquery::{CONSTANTS_MAX, Lateral, has_locks, self_contained, with_rows};
use pyql_replication::transaction::{LockOutcome, ReadState};
use pyql_transaction::error::StatementError;
use pyql_transaction::lock::{Contended, LockKey, Mode};
use pyql_types::id::{Index, TableId};
use pyql_types::{Row, Type, Value};

use super::executor::{ATTEMPTS_MAX, WriteExecutor};
use crate::snapshots;

/// The minimum number of additional rows to read after some were skipped
/// because other transactions had locked them.
const SKIPPED_MIN: usize = 32;

/// The maximum number of reads of a query with side effects. It reads only one more row for each
/// skipped row, since nobody would release the advisory lock of a row that is not returned.
const EXACT_ATTEMPTS_MAX: usize = 2_000;

impl WriteExecutor<'_> {
    /// Returns the rows of a query that may lock rows, itself or in a subquery.
    pub(crate) async fn rows_locked(
        &mut self,
        query: Arc<Query>,
    ) -> Result<Vec<Row>, StatementError> {
        if !query.locks.is_empty() {
            return self.lock_rows(&query).await;
        }
        let query = self.inline_locking_subqueries(query).await?;
        Ok(self.rows_of(query).await?.1)
    }

    /// Replaces the subqueries that lock rows by their results.
    pub(super) async fn inline_locking_subqueries(
        &mut self,
        query: Arc<Query>,
    ) -> Result<Arc<Query>, StatementError> {
        if !self.locking {
            return Ok(query);
        }
        let mut query = Query::clone(&query);
        self.inline_below(&mut query, &mut Vec::new()).await?;
        Ok(Arc::new(query))
    }

    /// Replaces the locking subqueries of a query by their results, in place. `commons` are the
    /// common tables of the enclosing queries.
    async fn inline_below(
        &mut self,
        query: &mut Query,
        commons: &mut Vec<CommonTable>,
    ) -> Result<(), StatementError> {
        let outer = commons.len();
        for mut common in std::mem::take(&mut query.with) {
            self.inline_subquery(&mut common.query, commons).await?;
            commons.push(common);
        }
        if let Body::Select(select) = &mut query.body {
            for at in 0..select.from.len() {
                let (before, rest) = select.from.split_at_mut(at);
                let around = (&*before, select.filter.as_ref());
                self.inline_in_from_item(&mut rest[0], around, commons)
                    .await?;
            }
        }
        let mut below = Vec::new();
        visit::subqueries_mut(query, &mut |inner| {
            below.push(std::mem::replace(inner, Query::nothing()));
        });
        for inner in &mut below {
            self.inline_subquery(inner, commons).await?;
        }
        let mut inlined = below.into_iter();
        visit::subqueries_mut(query, &mut |inner| {
            if let Some(done) = inlined.next() {
                *inner = done;
            }
        });
        query.with = commons.split_off(outer);
        Ok(())
    }

    /// Processes the subqueries of a subquery, and replaces it by its rows as constants if it
    /// locks rows.
    async fn inline_subquery(
        &mut self,
        query: &mut Query,
        commons: &mut Vec<CommonTable>,
    ) -> Result<(), StatementError> {
        if has_locks(query) {
            Box::pin(self.inline_below(query, commons)).await?;
        }
        if !query.locks.is_empty() {
            let rows = self.rows_of_subquery(query.clone(), commons).await?;
            *query = with_rows(query, rows)?;
        }
        Ok(())
    }

    /// Replaces the locking subqueries of a FROM item from left to right, since each may refer to
    /// earlier ones.
    async fn inline_in_from_item(
        &mut self,
        item: &mut From,
        (before, filter): (&[From], Option<&Expression>),
        commons: &mut Vec<CommonTable>,
    ) -> Result<(), StatementError> {
        let (left, last) = match item {
            From::Join {
                kind: JoinKind::Cross | JoinKind::Inner | JoinKind::Left,
                left,
                right,
                ..
            } => {
                Box::pin(self.inline_in_from_item(left, (before, filter), commons)).await?;
                (Some(&**left), &mut **right)
            }
            other => (None, other),
        };
        let From::Subquery { query, .. } = last else {
            return Ok(());
        };
        if !has_locks(query) {
            return Ok(());
        }
        let before = before.iter().chain(left).cloned().collect();
        let Some(lateral) = Lateral::of(query, before, filter) else {
            return self.inline_subquery(query, commons).await;
        };
        let mut all = Vec::new();
        for key in self.rows_of_subquery(lateral.keys(), commons).await? {
            let rows = self.rows_of_subquery(lateral.for_key(query, &key), commons);
            let rows = rows.await?.into_iter();
            all.extend(rows.map(|row| [row, key.clone()].concat()));
            check_size(&all)?;
        }
        **query = lateral.lookup(query, all)?;
        Ok(())
    }

    /// Runs a subquery separately from its outer query.
    async fn rows_of_subquery(
        &mut self,
        query: Query,
        commons: &mut [CommonTable],
    ) -> Result<Vec<Row>, StatementError> {
        // A volatile common table runs first, so that all its readers get the same rows.
        let mut needed = visit::outer_commons(&query);
        for at in (0..commons.len()).rev() {
            let (before, rest) = commons.split_at_mut(at);
            let common = &mut rest[0];
            if !needed.contains(&common.id) {
                continue;
            }
            if !common.recursive && visit::is_volatile_query(&common.query) {
                let rows = Box::pin(self.rows_of_subquery(common.query.clone(), before)).await?;
                common.query = with_rows(&common.query, rows)?;
            }
            needed.extend(visit::outer_commons(&common.query));
        }
        let query = Arc::new(self_contained(query, commons)?);
        Box::pin(self.rows_locked(query)).await
    }

    /// Runs a query with FOR UPDATE or another locking clause, and locks the
    /// rows that it returns.
    async fn lock_rows(&mut self, query: &Arc<Query>) -> Result<Vec<Row>, StatementError> {
        if self.caller.is_some() && super::calls::calls_writer(query) {
            // It may be run several times, and over more rows than it returns.
            return Err(
                Error::unsupported("a function that writes in a query that locks rows").into(),
            );
        }
        let derived;
        let (asked, keys) = match self.plan.and_then(|plan| plan.locking_query(query)) {
            Some(planned) => planned,
            None => {
                derived =
                    evaluation::of_locks(&*self.inline_locking_subqueries(query.clone()).await?)?;
                &derived
            }
        };
        snapshots::snapshot_of(self.transaction, &self.schema, &self.wait_limits.cancel).await?;
        for key in keys {
            self.lock_table(key.table.id, Mode::RowShare).await?;
            if key.table.includes_partitions() {
                self.lock_partitions(asked, key.relation, Mode::RowShare)
                    .await?;
            }
        }
        if let [key] = &keys[..]
            && let Some(rows) = self.lock_by_key(lock_of(&query.locks[key.lock])).await?
        {
            return Ok(rows);
        }
        self.read_and_lock(query, asked, keys).await
    }

    /// Reads `asked`, the query with its `keys`, until enough of its rows are locked and current.
    async fn read_and_lock(
        &mut self,
        query: &Query,
        asked: &Arc<Query>,
        keys: &[LockedKey],
    ) -> Result<Vec<Row>, StatementError> {
        let window = self.window(asked)?;
        let has_effects = visit::any_within(
            asked,
            &mut |part| matches!(&part.kind, ExpressionKind::Call { function, .. } if function.has_effects),
        );
        let effects = if has_effects {
            self.context.effects.clone()
        } else {
            None
        };
        let start = effects.map(|effects| (effects.mark(), effects));
        let attempts = if has_effects {
            EXACT_ATTEMPTS_MAX
        } else {
            ATTEMPTS_MAX
        };
        let mut extra = 0;
        for _ in 0..attempts {
            if let Some((mark, effects)) = &start {
                effects.rewind(*mark);
            }
            let locks = self.transaction.cluster.locks.clone();
            let _watch = locks.watch_from(self.transaction.cluster.replicas.stable());
            let wanted = window.asked(extra);
            // Replicas recognize the plan's own query, and do not render it again.
            let is_as_planned =
                extra == 0 && asked.offset.is_none() && !asked.limit.iter().any(visit::is_volatile);
            let limited = if is_as_planned {
                asked.clone()
            } else {
                limited(asked, wanted)
            };
            let (index, rows) = self.rows_of(limited).await?;
            let read = rows.len();
            let all = wanted.is_none_or(|wanted| read < wanted);
            let Some(kept) = self
                .lock_until_limit(query, keys, index, rows, &window)
                .await?
            else {
                // The same snapshot would return the same stale row, so the whole statement
                // restarts.
                if let Some(snapshot) = &mut self.snapshot {
                    snapshot.outdated = true;
                    break;
                }
                continue;
            };
            if all || window.is_full(&kept) {
                return Ok(window.cut(kept));
            }
            // Some rows were skipped because other transactions had locked
            // them: read more.
            extra = if has_effects {
                read - kept.len()
            } else {
                (extra * 2).max(SKIPPED_MIN)
            };
        }
        let message = "could not serialize access: the rows change too fast";
        Err(Error::new(SqlState::SERIALIZATION_FAILURE, message).into())
    }

    /// Locks rows until the LIMIT is reached. Returns `None` if one of them
    /// has changed since it was read.
    async fn lock_until_limit(
        &mut self,
        query: &Query,
        keys: &[LockedKey],
        index: Index,
        rows: Vec<Row>,
        window: &LimitOffset,
    ) -> Result<Option<Vec<Row>>, StatementError> {
        let mut kept = Vec::with_capacity(rows.len());
        for mut row in rows {
            if window.is_full(&kept) {
                break;
            }
            let mut keep = true;
            for key in keys {
                let (table, values) = self.locked_row(key, &row)?;
                // A key is only NULL where an outer join has found no row to lock.
                if values.iter().any(Value::is_null) {
                    continue;
                }
                let (mode, contended) = lock_of(&query.locks[key.lock]);
                let lock = LockKey::primary(table, &values);
                let read_state = ReadState::Read(index);
                let held =
                    self.transaction
                        .lock(lock, mode, read_state, contended, &self.wait_limits);
                match held.await? {
                    LockOutcome::Held => {}
                    LockOutcome::Stale => return Ok(None),
                    LockOutcome::Skipped => keep = false,
                }
            }
            if keep {
                row.truncate(query.columns.len());
                kept.push(row);
            }
        }
        Ok(Some(kept))
    }

    /// The table and the key of the row that a result locks.
    fn locked_row(&self, key: &LockedKey, result: &Row) -> Result<(TableId, Row)> {
        let values: Row = key.positions.iter().map(|at| result[*at].clone()).collect();
        if !key.table.includes_partitions() || values.last().is_some_and(Value::is_null) {
            return Ok((key.table.id, values));
        }
        let named = self.rules(self.schema.without_partitions(&key.table))?;
        let source = self.source_of(&named, &values)?;
        Ok((
            source.rules.table.id,
            source.rules.key_of(&source.narrow(values)),
        ))
    }

    /// Evaluates LIMIT and OFFSET of a locking query. They apply to the rows
    /// that were locked, not to those that were skipped.
    fn window(&self, query: &Query) -> Result<LimitOffset> {
        let count = |expression: &Option<Expression>, name: &str, state| -> Result<Option<usize>> {
            let Some(expression) = expression else {
                return Ok(None);
            };
            match evaluate(expression, &*self.parameters, &self.context)? {
                Value::Null => Ok(None),
                Value::Int(count) => usize::try_from(count)
                    .map(Some)
                    .map_err(|_| Error::new(state, format!("{name} must not be negative"))),
                _ => Err(Error::internal(format!("{name} is no whole number"))),
            }
        };
        let limit = count(&query.limit, "LIMIT", SqlState::INVALID_ROW_COUNT_IN_LIMIT)?;
        let offset = count(
            &query.offset,
            "OFFSET",
            SqlState::INVALID_ROW_COUNT_IN_OFFSET,
        )?;
        Ok(LimitOffset {
            offset: offset.unwrap_or(0),
            limit,
        })
    }
}

fn check_size(rows: &[Row]) -> Result<()> {
    if rows.len() * rows.first().map_or(0, Vec::len) > CONSTANTS_MAX {
        Err(Error::unsupported(format!(
            "locking more than {CONSTANTS_MAX} values in a LATERAL subquery"
        )))
    } else {
        Ok(())
    }
}

/// The OFFSET and LIMIT of a locking query.
struct LimitOffset {
    offset: usize,
    limit: Option<usize>,
}

impl LimitOffset {
    /// Returns the number of rows to read if `extra` of them may be skipped.
    fn asked(&self, extra: usize) -> Option<usize> {
        let limit = self.limit?;
        Some(limit.saturating_add(self.offset).saturating_add(extra))
    }

    fn is_full(&self, kept: &[Row]) -> bool {
        let limit = self.limit.map(|limit| limit.saturating_add(self.offset));
        limit.is_some_and(|limit| kept.len() >= limit)
    }

    fn cut(&self, mut kept: Vec<Row>) -> Vec<Row> {
        kept.drain(..self.offset.min(kept.len()));
        kept
    }
}

/// Returns the query with this limit and without an offset.
fn limited(query: &Arc<Query>, limit: Option<usize>) -> Arc<Query> {
    let mut query = Query::clone(query);
    query.offset = None;
    query.limit = limit.map(|limit| {
        let limit = i64::try_from(limit).unwrap_or(i64::MAX);
        Expression::constant(Value::Int(limit), Type::Int8)
    });
    Arc::new(query)
}

/// Returns the lock mode of a row lock, and what to do if another transaction
/// holds the row.
fn lock_of(lock: &RowLock) -> (Mode, Contended) {
    let mode = match lock.strength {
        LockStrength::KeyShare => Mode::KeyShare,
        LockStrength::Share => Mode::Share,
        LockStrength::NoKeyUpdate => Mode::ForNoKeyUpdate,
        LockStrength::Update => Mode::ForUpdate,
    };
    let contended = match lock.wait {
        LockWait::Wait => Contended::Wait,
        LockWait::NoWait => Contended::Fail,
        LockWait::SkipLocked => Contended::Skip,
    };
    (mode, contended)
}
