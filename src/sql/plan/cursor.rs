//! WHERE CURRENT OF. The query of a cursor also returns the keys of its rows, and the statement
//! gets the key of the current row as constants.
//!
//! `ctid` in a cursor works alike: the session returns a number for each key, and
//! `WHERE ctid = number` gets that key.

use std::sync::Arc;

use pyql_base::error::Result;
use pyql_catalog::schema::{Schema, Table};
use pyql_expression::expression::{Expression, ExpressionKind};
use pyql_expression::function::Intrinsic;
use pyql_expression::query::{Body, From, Query, RelationId, RowLock, SortBy};
use pyql_expression::visit;
use pyql_parser::keywords::{LockStrength, LockWait};
use pyql_types::{Row, Value};

use crate::evaluation::{LockedKey, of_locks};
use crate::statement::Statement;
use crate::{Derived, Plan};

/// Returns the key of a table's current row in the cursor that an expression names, or of the row
/// whose `ctid` the expression is.
pub type CurrentKey<'a> = &'a dyn Fn(&Expression, &Table) -> Result<Row>;

/// Extends the query of a cursor by the keys of the tables that it locks, or else of its only
/// table. `None` if its rows are not those of tables.
pub fn with_keys(plan: &Plan, schema: &Schema) -> Option<(Plan, Vec<LockedKey>)> {
    let Statement::Query(query) = &plan.statement else {
        return None;
    };
    let Body::Select(select) = &query.body else {
        return None;
    };
    let mut locking = query.clone();
    if query.locks.is_empty() {
        let [
            From::Table {
                relation, table, ..
            },
        ] = select.from.as_slice()
        else {
            return None;
        };
        // A source lacks hidden keys, so it could not sort for the cursor. PostgreSQL does not promise
        // WHERE CURRENT OF after ORDER BY either.
        let source_lacks_key = table.primary_key().is_none()
            && !table.id.is_temporary()
            && schema.adopter(table.id.0).is_some();
        if table.namespace.is_system() || source_lacks_key && !query.order_by.is_empty() {
            return None;
        }
        locking.locks.push(lock_of(vec![*relation]));
    }
    extend(plan, &locking, &query.locks)
}

/// A column of a cursor that is a `ctid`.
#[derive(Clone)]
pub struct CtidColumn {
    /// The position of the column, which the query leaves NULL.
    pub position: usize,
    /// The hidden columns from which the session computes it.
    pub key: LockedKey,
}

/// Extends the query of a cursor by the keys of the tables whose `ctid` is a column of its result.
/// `None` if there is no such column.
pub fn with_ctids(plan: &Plan) -> Option<(Plan, Vec<CtidColumn>)> {
    let Statement::Query(query) = &plan.statement else {
        return None;
    };
    let Body::Select(select) = &query.body else {
        return None;
    };
    let is_sorted = |at| (query.order_by.iter()).any(|key| key.by == SortBy::Column(at));
    let columns = select.projection.iter().take(query.columns.len());
    let (positions, relations): (Vec<_>, Vec<_>) = columns
        .enumerate()
        .filter(|(at, _)| !is_sorted(*at))
        .filter_map(|(at, column)| Some((at, addressed_relation(column)?)))
        .unzip();
    if positions.is_empty() {
        return None;
    }

    let mut locking = query.clone();
    if let Body::Select(select) = &mut locking.body {
        for at in &positions {
            select.projection[*at].kind = ExpressionKind::Constant(Value::Null);
        }
    }
    locking.locks = vec![lock_of(relations)];
    let (plan, keys) = extend(plan, &locking, &query.locks)?;
    let ctids = positions.into_iter().zip(keys);
    let ctids = ctids.map(|(position, key)| CtidColumn { position, key });
    Some((plan, ctids.collect()))
}

fn addressed_relation(column: &Expression) -> Option<RelationId> {
    let ExpressionKind::Call { function, .. } = &column.kind else {
        return None;
    };
    let mut relation = None;
    if function.is(Intrinsic::RowAddress) || function.is(Intrinsic::RowHandle) {
        visit::columns(column, &mut |of_column, _| relation = Some(of_column));
    }
    relation
}

fn lock_of(relations: Vec<RelationId>) -> RowLock {
    RowLock {
        strength: LockStrength::Update,
        relations,
        wait: LockWait::Wait,
    }
}

/// Returns a plan that also returns the keys that `locking` would lock, and takes only `locks`.
fn extend(plan: &Plan, locking: &Query, locks: &[RowLock]) -> Option<(Plan, Vec<LockedKey>)> {
    let (extended, keys) = of_locks(locking).ok()?;
    let mut extended = Arc::unwrap_or_clone(extended);
    extended.locks = locks.to_vec();
    let plan = Plan {
        columns: extended.columns.clone(),
        statement: Statement::Query(Box::new(extended)),
        derived: Derived::default(),
        ..plan.clone()
    };
    Some((plan, keys))
}

/// Returns the plan with the keys of the current rows in place of its placeholders.
pub fn positioned(plan: &Plan, current: CurrentKey<'_>) -> Result<Arc<Plan>> {
    let mut plan = Plan {
        uses_cursor: false,
        derived: Derived::default(),
        ..plan.clone()
    };
    match &mut plan.statement {
        Statement::Update(update) => put_key(&mut update.filter, &update.table, current)?,
        Statement::Delete(delete) => put_key(&mut delete.filter, &delete.table, current)?,
        Statement::Explain { plan, .. } => *plan = positioned(plan, current)?,
        Statement::Compound(compound) => {
            for step in &mut compound.steps {
                step.plan = positioned(&step.plan, current)?;
            }
        }
        _ => {}
    }
    Ok(Arc::new(plan))
}

fn put_key(filter: &mut Option<Expression>, table: &Table, current: CurrentKey<'_>) -> Result<()> {
    let mut outcome = Ok(());
    let mut replace = |part: &mut Expression| {
        let Some((cursor, number)) = placeholder(part) else {
            return;
        };
        match current(cursor, table) {
            Ok(key) => {
                let value = key.into_iter().nth(number).unwrap_or(Value::Null);
                part.kind = ExpressionKind::Constant(value);
            }
            Err(error) => outcome = Err(error),
        }
    };
    filter
        .iter_mut()
        .for_each(|filter| visit::each_part_mut(filter, &mut replace));
    outcome
}

fn placeholder(part: &Expression) -> Option<(&Expression, usize)> {
    let (function, cursor, number) = part.as_binary_call()?;
    match (function.intrinsic?, &number.kind) {
        (Intrinsic::CursorKey, ExpressionKind::Constant(Value::Int(number))) => {
            Some((cursor, usize::try_from(*number).ok()?))
        }
        _ => None,
    }
}
