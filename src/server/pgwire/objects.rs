//! The objects that a client creates on its connection: prepared statements and portals.

use std::sync::Arc;

use pyql_base::error::{Error, Result, SqlState};
use pyql_base::limits::Reservation;
use pyql_plan::Plan;
use pyql_session::Tag;
use pyql_types::{Type, Value};
use xxhash_rust::xxh3::xxh3_64;

use super::encode::Formats;
use super::introduction::StatementDescription;
use super::row_source::RowSource;

/// The maximum number of prepared statements, and of portals, in a connection.
/// Drivers use a few hundred; a client that never closes them reaches this
/// limit.
const MAX_NAMED: usize = 10_000;

/// A prepared statement.
pub(super) struct WireStatement {
    pub(super) sql: Arc<str>,
    pub(super) types: Vec<Option<Type>>,
    pub(super) plan: Arc<Plan>,
    /// The values of the plan's parameters if these replace literals of the
    /// text. The client then provides no parameters.
    pub(super) literals: Vec<Value>,
    /// Whether the plan was made for an uncommitted schema. Another schema may
    /// get the same version, so the plan is not reused.
    pub(super) provisional: bool,
    /// The hash of the result columns, if the statement was prepared on another node and has no
    /// plan yet.
    pub(super) told_columns: Option<u64>,
    pub(super) _reservation: Reservation,
}

impl WireStatement {
    pub(super) fn described(&self) -> StatementDescription {
        let columns = self.told_columns.unwrap_or_else(|| {
            let text: String = self
                .plan
                .columns
                .iter()
                .map(|column| {
                    format!(
                        "{}\0{} {}\0",
                        column.name,
                        column.ty.oid(),
                        column.ty.modifier()
                    )
                })
                .collect();
            xxh3_64(text.as_bytes())
        });
        StatementDescription {
            sql: self.sql.clone(),
            types: self.types.clone(),
            columns,
        }
    }

    /// Returns the types of the parameters that the client provides.
    pub(super) fn parameters(&self) -> &[Type] {
        if self.literals.is_empty() {
            &self.plan.parameters
        } else {
            &[]
        }
    }
}

/// A statement with its parameters.
pub(super) struct Portal {
    pub(super) sql: Arc<str>,
    pub(super) plan: Arc<Plan>,
    /// The plan that has the columns of the result. It differs from `plan` for
    /// FETCH and EXECUTE.
    pub(super) described: Arc<Plan>,
    pub(super) formats: Formats,
    pub(super) state: PortalState,
    /// The mark of the transaction block when the rows were read, or until then at Bind. ROLLBACK TO
    /// an earlier savepoint closes the portal.
    pub(super) mark: u64,
    /// The memory of the parameters or rows in `state`.
    pub(super) reservation: Reservation,
}

pub(super) enum PortalState {
    Bound(Vec<Value>),
    Rows {
        source: RowSource,
        tag: Tag,
    },
    /// All rows were sent.
    Finished {
        tag: Tag,
    },
    /// The statement returned no rows and has run, or it has failed.
    Spent,
}

pub(super) fn refuse_if_full(count: usize, what: &str) -> Result<()> {
    if count < MAX_NAMED {
        return Ok(());
    }
    Err(Error::new(
        SqlState::CONFIGURATION_LIMIT_EXCEEDED,
        format!("too many {what}: {MAX_NAMED} are open"),
    ))
}

pub(super) fn no_portal(name: &str) -> Error {
    Error::new(
        SqlState::INVALID_CURSOR_NAME,
        format!("portal \"{name}\" does not exist"),
    )
}

/// The error for a name that another cursor or portal has.
pub(super) fn duplicate_name(name: &str) -> Error {
    Error::new(
        SqlState::DUPLICATE_CURSOR,
        format!("cursor \"{name}\" already exists"),
    )
}
