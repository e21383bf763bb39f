//! Keeps clauses out of views that a node of an older version could not parse.

use crate::catalog::Catalog;
use crate::catalog::change::SchemaChange;
use crate::catalog::group::FORMAT_CLAUSES;
use crate::error::{Error, Result, SqlState};

/// The keywords as the stored query of a view has them.
const CLAUSES: &[&str] = &[" WITH TIES", " TABLESAMPLE ", " SEARCH ", " CYCLE "];

pub(super) fn check_clauses(changes: &[SchemaChange], catalog: &Catalog) -> Result<()> {
    let clause_of = |change: &SchemaChange| match change {
        SchemaChange::PutView(view) if !change.is_temporary() => {
            CLAUSES.iter().find(|it| view.query.contains(**it))
        }
        _ => None,
    };
    match changes.iter().find_map(clause_of) {
        Some(clause) if !catalog.all_nodes_know(FORMAT_CLAUSES) => Err(Error::new(
            SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE,
            format!(
                "views can have {} once all nodes are upgraded",
                clause.trim()
            ),
        )),
        _ => Ok(()),
    }
}
