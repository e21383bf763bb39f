//! The results of statements, independent of the client's protocol.

use std::sync::Arc;

use pyql_base::error::SqlState;
use pyql_catalog::schema::Schema;
use pyql_dispatch::RunResult;
use pyql_endpoint::RowStream;
use pyql_parser::keywords::ExplainFormat;
use pyql_plan::Plan;
use pyql_plan::statement::{CopyFrom, Statement};
use pyql_types::Row;

use crate::explain_format;

/// The result of a statement.
pub enum Reply {
    /// Rows with the plan's columns. `tag` is either complete (`INSERT 0 3`) or
    /// has to be followed by the number of rows (`SELECT`, `FETCH`). They are to be
    /// sent in the format of [`Plan::copy_to`], if the plan has one.
    Rows {
        /// The rows to send. Reading a stream can still fail.
        rows: RowStream,
        /// The command tag to send after the last row.
        tag: Tag,
    },
    /// The statement has succeeded and returns no rows.
    Done {
        /// The command tag, such as `CREATE TABLE`.
        tag: Tag,
    },
    /// The client now sends rows: see [`crate::Session::copy_rows`].
    CopyIn(Arc<CopyFrom>),
    /// The text had no statement, as in `;`.
    Empty,
}

/// The text of a CommandComplete message.
#[derive(Clone, Debug, PartialEq)]
pub enum Tag {
    /// A text that is sent as it is, such as `CREATE TABLE`.
    Complete(String),
    /// A command to which the number of sent rows is appended.
    Counted(&'static str),
    /// The tag of INSERT, UPDATE, DELETE or MERGE.
    Written {
        /// The text before the number, such as `UPDATE` or `INSERT 0`.
        command: &'static str,
        /// The number of rows that the statement has changed.
        rows: u64,
    },
}

impl Tag {
    /// Returns the number of rows in the tag, given the number of rows that were sent.
    pub fn rows(&self, sent: u64) -> u64 {
        match self {
            Tag::Complete(tag) => {
                let last = tag.rsplit(' ').next();
                last.and_then(|word| word.parse().ok()).unwrap_or(sent)
            }
            Tag::Counted(_) => sent,
            Tag::Written { rows, .. } => *rows,
        }
    }
}

/// A message in addition to the result: NOTICE or WARNING.
#[derive(Clone, Debug, PartialEq)]
pub struct Notice {
    /// The level as PostgreSQL spells it, such as `WARNING`.
    pub severity: &'static str,
    /// The SQLSTATE, by which a client can recognize the notice.
    pub state: SqlState,
    /// The main text, usually one line.
    pub message: String,
    /// More facts, which psql prints after `DETAIL:`.
    pub detail: Option<String>,
    /// What the user can do about it.
    pub hint: Option<String>,
}

impl Notice {
    pub(super) fn new(severity: &'static str, state: SqlState, message: String) -> Notice {
        Notice {
            severity,
            state,
            message,
            detail: None,
            hint: None,
        }
    }
}

/// The transaction status in a ReadyForQuery message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TransactionStatus {
    /// No block that began with BEGIN is open (`I`).
    Idle,
    /// A block is open (`T`).
    InTransaction,
    /// A statement of the open block has failed, so it must be rolled back (`E`).
    Failed,
}

pub(super) fn done(tag: impl Into<String>) -> Reply {
    Reply::Done {
        tag: Tag::Complete(tag.into()),
    }
}

/// The reply to EXPLAIN.
pub(super) fn explained(rows: Vec<Row>) -> Reply {
    Reply::Rows {
        rows: RowStream::Ready(rows),
        tag: Tag::Complete("EXPLAIN".to_owned()),
    }
}

pub(super) fn reply_of(plan: &Plan, schema: &Schema, ran: RunResult) -> Reply {
    match ran {
        RunResult::Rows(rows) => Reply::Rows {
            rows,
            tag: Tag::Counted("SELECT"),
        },
        RunResult::Lines(lines) => explained(match &plan.statement {
            Statement::Explain { plan, format, .. } => {
                explain_format::rows(&lines, *format, plan, schema)
            }
            _ => explain_format::rows(&lines, ExplainFormat::Text, plan, schema),
        }),
        RunResult::Wrote { rows, returning } => {
            let statement = match &plan.statement {
                Statement::Compound(compound) if !compound.is_merge() => compound.main(),
                statement => statement,
            };
            let written = |command| Tag::Written { command, rows };
            let tag = match statement {
                Statement::Insert(_) => written("INSERT 0"),
                Statement::Update(_) => written("UPDATE"),
                Statement::Delete(_) => written("DELETE"),
                Statement::Compound(_) => written("MERGE"),
                Statement::Truncate { .. } => Tag::Complete("TRUNCATE TABLE".to_owned()),
                Statement::Schema(schema) => Tag::Complete(schema.tag_with(rows)),
                _ => Tag::Complete(format!("SELECT {rows}")),
            };
            match returning {
                Some(returned) => Reply::Rows {
                    rows: RowStream::Ready(returned),
                    tag,
                },
                None => Reply::Done { tag },
            }
        }
    }
}
