//! The fixed limits on the size of each command, and on the work of applying it.
//!
//! Every node applies a logged command, and applies it again at each start, so the only place to
//! refuse a harmful command is before the log. The matches here have no default arm: a new command
//! does not compile until it has a bound.

use std::collections::BTreeMap;

use pyql_base::error::{Error, Result, SqlState};
use pyql_catalog::change::SchemaChange;
use pyql_catalog::joins::JoinChange;
use pyql_catalog::role::Granted;
use pyql_catalog::schema::{Schema, Table};
use serde::Serialize;

use super::command::{CatalogCommand, Command};

/// The maximum size of a command: far more than a sequencer puts into one
/// entry, but small enough for the memory of all nodes.
pub const MAX_COMMAND_BYTES: usize = 8 << 20;

/// The maximum size of a chunk, which only exceeds that of other commands for a single large row.
const MAX_CHUNK_BYTES: usize = 32 << 20;

/// The maximum size of a command that describes a user, a data cluster or a replica.
const RECORD_BYTES_MAX: usize = 16 << 10;

/// The maximum size of a command that lists users, data clusters, nodes or replicas.
const LIST_BYTES_MAX: usize = 1 << 20;

/// The maximum length of the name of a user or a data cluster. Stored refusals repeat the name.
const NAME_BYTES_MAX: usize = 256;

/// The maximum number of roles times members in one GRANT or REVOKE.
const MEMBERSHIPS_MAX: usize = 20_000;

/// The maximum work of the schema changes in one entry. Each change of a table costs 1 for each of
/// the table's columns, and [`CONSTRAINT_WORK`] for each of its constraints and indexes.
const SCHEMA_WORK_MAX: usize = 64 << 20;
const CONSTRAINT_WORK: usize = 16;

/// Fails with 54000 if a command, whose entry has `bytes` bytes, exceeds a fixed limit.
pub(super) fn check(command: &Command, bytes: usize) -> Result<()> {
    let limit = match command {
        Command::Fenced { command, .. } => return check(command, bytes),
        Command::Catalog(change) => {
            check_bounds(&change.command)?;
            // The conditions can repeat the command's list, and name the list that it replaces.
            3 * LIST_BYTES_MAX
        }
        Command::Chunk(_) => MAX_CHUNK_BYTES,
        Command::Batch(_) | Command::Schema(_) | Command::SaveDefinitions { .. } => {
            MAX_COMMAND_BYTES
        }
        Command::Found { .. } | Command::Assign(_) | Command::Recover { .. } => LIST_BYTES_MAX,
        Command::Fence { .. }
        | Command::Abandon(_)
        | Command::Skip { .. }
        | Command::Replica { .. }
        | Command::AddReplica { .. }
        | Command::Adopt { .. }
        | Command::SetWeight { .. }
        | Command::Promote { .. }
        | Command::RemoveReplica { .. }
        | Command::SetEmbedded { .. }
        | Command::TruncateLog(_) => return check_record(bytes),
    };
    if bytes > limit {
        return Err(entry_too_large(limit));
    }
    Ok(())
}

/// Fails with 54000 if a change of the catalog exceeds a fixed limit. The log checks this itself;
/// sessions call it before they keep a command or work through it.
pub fn check_bounds(command: &CatalogCommand) -> Result<()> {
    use CatalogCommand as C;
    let bytes = usize::try_from(encoded_size(command)).unwrap_or(usize::MAX);
    match command {
        C::CreateUser { name, .. }
        | C::RenameUser { name, .. }
        | C::CreateCluster { name, .. }
        | C::RenameCluster { name, .. } => {
            if name.len() > NAME_BYTES_MAX {
                let message =
                    format!("the name of a role or database has at most {NAME_BYTES_MAX} bytes");
                return Err(too_large(message));
            }
            check_record(bytes)
        }
        C::Roles(change) => {
            if let Granted::Roles(roles, _) = &change.granted
                && roles.len().saturating_mul(change.grantees.len()) > MEMBERSHIPS_MAX
            {
                let message =
                    format!("one GRANT or REVOKE changes at most {MEMBERSHIPS_MAX} memberships");
                return Err(too_large(message).hint("Name fewer roles in each statement."));
            }
            check_list(bytes)
        }
        C::AddNode { .. }
        | C::Recover { .. }
        | C::Joins(JoinChange::SetUsers(_) | JoinChange::SetNetworks(_))
        | C::Share { .. }
        | C::SetAccess { .. }
        | C::BindName { .. }
        | C::SetOwner { .. }
        | C::Assign { .. }
        | C::Report { .. }
        | C::ForgetMembers { .. } => check_list(bytes),
        C::DismissNode(_)
        | C::RemoveNode(_)
        | C::SetTokenKey(_)
        | C::RotateKey(_)
        | C::ApiKeys(_)
        | C::SetSystemCluster(_)
        | C::AlterUser { .. }
        | C::Joins(
            JoinChange::AddToken(..) | JoinChange::RevokeToken(_) | JoinChange::UseConsent(..),
        )
        | C::Defaults(..)
        | C::DropUser { .. }
        | C::DropCluster { .. }
        | C::SetLimit { .. }
        | C::ChangePlacement { .. }
        | C::SetPlacement { .. }
        | C::RecoverCluster { .. }
        | C::MoveLeader { .. }
        | C::AllocateReplica { .. }
        | C::ReleaseJoined { .. }
        | C::BarMembers(_)
        | C::ReportDamage { .. }
        | C::ReplaceMember { .. }
        | C::PauseBalancer(_)
        | C::Scale { .. }
        | C::SetDefaultVoters { .. }
        | C::Archive(_)
        | C::BarChanges
        | C::Nothing => check_record(bytes),
    }
}

/// Fails with 54000 if schema changes would take too long. Each change goes through the definition
/// of its table, so many changes of one table take quadratic time.
pub(super) fn check_schema_work(schema: &Schema, changes: &[SchemaChange]) -> Result<()> {
    use SchemaChange as S;
    let cost_of = |table: &Table| {
        let constraints = table.indexes.len() + table.foreign_keys.len() + table.checks.len();
        table.columns.len() + constraints * CONSTRAINT_WORK
    };
    let mut costs = BTreeMap::new();
    let mut work = 0;
    for change in changes {
        let Some(id) = change.table() else { continue };
        let existing = || schema.table(id).map_or(0, |table| cost_of(table));
        let cost = costs.entry(id).or_insert_with(existing);
        *cost = match change {
            S::CreateTable(table) => cost_of(table),
            S::AddColumn { .. } => *cost + 1,
            S::AddIndex { .. } | S::AddForeignKey { .. } | S::AddCheck { .. } => {
                *cost + CONSTRAINT_WORK
            }
            S::DropIndex { .. } | S::DropConstraint { .. } => cost.saturating_sub(CONSTRAINT_WORK),
            _ => *cost,
        };
        work += *cost;
        if work > SCHEMA_WORK_MAX {
            let message =
                "the transaction makes too many changes to tables with many columns or constraints";
            return Err(too_large(message.to_owned()).hint("Split it into smaller transactions."));
        }
    }
    Ok(())
}

fn check_record(bytes: usize) -> Result<()> {
    if bytes > RECORD_BYTES_MAX {
        return Err(too_large(format!(
            "a user, a database or an endpoint is described by at most {RECORD_BYTES_MAX} bytes"
        )));
    }
    Ok(())
}

fn check_list(bytes: usize) -> Result<()> {
    if bytes > LIST_BYTES_MAX {
        let hint = "Name fewer roles or databases in each statement.";
        return Err(entry_too_large(LIST_BYTES_MAX).hint(hint));
    }
    Ok(())
}

/// The error 54000 for a command of more than `limit` bytes.
fn entry_too_large(limit: usize) -> Error {
    too_large(format!("one log entry holds at most {limit} bytes"))
}

pub(super) fn too_large(message: String) -> Error {
    Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message)
}

/// The size in bytes with which a schema counts towards the limits.
pub fn encoded_size(value: &impl Serialize) -> u64 {
    super::codec::encode(value).map_or(0, |bytes| bytes.len() as u64)
}

#[cfg(test)]
mod tests {
    use pyql_catalog::schema::Check;
    use pyql_types::id::{ObjectId, TableId};

    use super::*;

    #[test]
    fn many_changes_are_refused_only_if_they_concern_the_same_table() {
        let check_on = |tables: u32| {
            let changes = (0..3000).map(|number| SchemaChange::AddCheck {
                table: TableId(number % tables),
                check: Check {
                    id: ObjectId(number),
                    name: format!("c{number}"),
                    expression: Default::default(),
                    not_valid: false,
                },
            });
            check_schema_work(&Schema::empty(), &changes.into_iter().collect::<Vec<_>>())
                .map_err(|error| error.state())
        };
        assert_eq!(check_on(100), Ok(()));
        assert_eq!(check_on(1), Err(SqlState::PROGRAM_LIMIT_EXCEEDED));
    }
}
