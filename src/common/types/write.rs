//! Client writes as the log stores them, and their outcome on a replica.

use std::sync::Arc;

use pyql_base::error::{Error, SqlState};
use pyql_macros::Msgpack;
use serde::{Deserialize, Serialize};

use super::id::{TableId, TransactionId};
use super::value::{Row, Value, row_bytes};

/// A hash of one row's canonical encoding (XXH3, 128 bits).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize, Msgpack)]
#[serde(transparent)]
pub struct RowHash(pub u128);

/// One client transaction in the log. It applies completely or not at all.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Msgpack)]
pub struct Transaction {
    /// The id by which a retry is recognised.
    pub id: TransactionId,
    /// The writes, in the order in which they apply.
    pub writes: Vec<Write>,
}

/// One write. Constraints are checked right after the write that may violate
/// them; foreign keys at the end of the statement or, if deferred, of the
/// transaction.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Msgpack)]
pub enum Write {
    /// Point write: inserts rows of constants.
    Insert {
        /// The table that is written.
        table: TableId,
        /// The new rows, with a value for every column.
        rows: Vec<Row>,
    },
    /// Point write: updates the row with this key, if there is one.
    Update {
        /// The table that is written.
        table: TableId,
        /// The values of the primary key.
        key: Vec<Value>,
        /// The columns that change, with their new values.
        set: Vec<Assignment>,
    },
    /// Point write: deletes the row with this key, if there is one.
    Delete {
        /// The table that is written.
        table: TableId,
        /// The values of the primary key.
        key: Vec<Value>,
    },
    /// Evaluated changes to rows of one table, in no particular order. A
    /// replica first checks every `before`, then deletes and updates rows, then
    /// inserts.
    Rows {
        /// The table that is written.
        table: TableId,
        /// The inserted, updated and deleted rows.
        changes: Vec<RowChange>,
    },
    /// Empties tables.
    Truncate {
        /// The tables that are emptied together.
        tables: Vec<TableId>,
    },
    /// Separates the statements of a transaction: immediate constraints are
    /// checked here.
    EndOfStatement,
}

impl Write {
    /// The tables that the write changes.
    pub fn tables(&self) -> &[TableId] {
        match self {
            Write::Insert { table, .. }
            | Write::Update { table, .. }
            | Write::Delete { table, .. }
            | Write::Rows { table, .. } => std::slice::from_ref(table),
            Write::Truncate { tables } => tables,
            Write::EndOfStatement => &[],
        }
    }

    /// The approximate memory that the write takes in bytes, heap memory included.
    pub fn memory_bytes(&self) -> usize {
        let of_assignment = |assignment: &Assignment| match &assignment.value {
            Assigned::Constant(value) => value.heap_bytes(),
            Assigned::Expression { text, parameters } => text.len() + row_bytes(parameters),
        };
        let of_change = |change: &RowChange| {
            row_bytes(&change.key) + change.after.as_deref().map_or(0, row_bytes)
        };
        let heap = match self {
            Write::Insert { rows, .. } => list_bytes(rows, |row| row_bytes(row)),
            Write::Update { key, set, .. } => row_bytes(key) + list_bytes(set, of_assignment),
            Write::Delete { key, .. } => row_bytes(key),
            Write::Rows { changes, .. } => list_bytes(changes, of_change),
            Write::Truncate { tables } => size_of_val(&tables[..]),
            Write::EndOfStatement => 0,
        };
        size_of::<Write>() + heap
    }
}

/// The memory of a list's buffer and of what its items own.
fn list_bytes<T>(list: &Vec<T>, heap_bytes: impl Fn(&T) -> usize) -> usize {
    list.capacity() * size_of::<T>() + list.iter().map(heap_bytes).sum::<usize>()
}

/// A column of a point update: its position in the row and its new value.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Msgpack)]
pub struct Assignment {
    /// The position of the column in the row, from 0.
    pub column: u16,
    /// The right side of the assignment.
    pub value: Assigned,
}

/// The new value of a column in a point update.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Msgpack)]
pub enum Assigned {
    /// A value that does not depend on the row.
    Constant(Value),
    /// Canonical PostgreSQL text over the columns of the row, with `$1…` for
    /// `parameters`. The endpoint evaluates it with the planner's own
    /// functions.
    Expression {
        /// The SQL, such as `balance + $1`.
        text: Arc<str>,
        /// The values of `$1`, `$2` and so on.
        parameters: Vec<Value>,
    },
}

/// One changed row.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Msgpack)]
pub struct RowChange {
    /// The primary key before the change, or of the new row.
    pub key: Vec<Value>,
    /// The hash of the old row; `None` if no row with this key may exist.
    pub before: Option<RowHash>,
    /// The new row; `None` if the row is deleted.
    pub after: Option<Row>,
}

/// The result of one transaction on a replica. It is the same on all replicas.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Msgpack)]
pub struct Outcome {
    /// The transaction that was applied.
    pub id: TransactionId,
    /// The row counts, or the error for the client.
    pub result: Result<Applied, Failure>,
}

impl From<Error> for Failure {
    fn from(error: Error) -> Failure {
        let report = error.report();
        Failure {
            state: report.state.0,
            message: report.message.clone(),
            detail: report.detail.clone(),
            table: report.table.clone(),
            schema: report.schema.clone(),
            column: report.column.clone(),
            constraint: report.constraint.clone(),
        }
    }
}

/// The result of a successful transaction: the number of rows that each write
/// matched, and a hash over all new rows.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, Msgpack)]
pub struct Applied {
    /// The number of matched rows for each write.
    pub rows: Vec<u64>,
    /// The hash by which the results of replicas are compared.
    pub hash: RowHash,
}

/// The error of a transaction that failed because of its data and changed
/// nothing. `message` and the fields after it are for the client; only `state`
/// enters the running checksum.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Msgpack)]
pub struct Failure {
    /// The SQLSTATE in ASCII, such as `23505`.
    pub state: [u8; 5],
    /// The primary error message.
    pub message: String,
    /// The `DETAIL` line, such as the duplicate key.
    pub detail: Option<String>,
    /// The name of the table that the error concerns.
    pub table: Option<String>,
    /// The name of the column that the error concerns.
    pub column: Option<String>,
    /// The name of the violated constraint.
    pub constraint: Option<String>,
    /// The name of the table's schema.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub schema: Option<String>,
}

/// The message of a [`Failure`] whose detail is a source's own message, which can quote the row.
/// Agents mark such a failure in no other way, so this text is a code in the protocol.
pub const REFUSED_BY_SOURCE: &str = "the source has refused a row";

impl Failure {
    /// The error code as a [`SqlState`].
    pub fn sql_state(&self) -> SqlState {
        SqlState(self.state)
    }
}
