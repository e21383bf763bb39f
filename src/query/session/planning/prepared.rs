//! The prepared statements of a session.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use pyql_base::error::{Error, Result, SqlState};
use pyql_base::limits::Reservation;
use pyql_catalog::authors::Authors;
use pyql_expression::query::OutputColumn;
use pyql_system_views::PreparedView;
use pyql_types::Type;

/// The maximum number of statements of PREPARE in a session.
const PREPARED_MAX: usize = 10_000;

/// The statements of PREPARE, and the names of those that the front end keeps.
#[derive(Default)]
pub(crate) struct PreparedStatements {
    by_sql: HashMap<String, Arc<SqlPreparedStatement>>,
    /// The statements of Parse messages, only for `pg_prepared_statements`.
    by_protocol: BTreeMap<String, PreparedView>,
}

/// A statement that was prepared by the SQL statement PREPARE.
pub(crate) struct SqlPreparedStatement {
    pub(crate) text: String,
    /// The whole PREPARE statement.
    pub(super) source: Arc<str>,
    pub(super) types: Vec<Option<Type>>,
    /// The declared parameter types with their domains, against which the arguments are checked.
    pub(crate) declared: Vec<Type>,
    /// The types of the parameters at the time of PREPARE.
    pub(super) parameters: Vec<Type>,
    /// When the statement was prepared, in microseconds since 2000-01-01 UTC.
    pub(super) prepared_at: i64,
    /// The result columns at the time of PREPARE.
    pub(super) columns: Vec<OutputColumn>,
    /// The authors of the stored code that prepared the statement, if it came from stored code.
    pub(crate) authors: Authors,
    pub(super) _reservation: Reservation,
}

impl PreparedStatements {
    /// Returns a statement of PREPARE. Fails with 26000 if there is none with this name.
    pub(crate) fn get(&self, name: &str) -> Result<&Arc<SqlPreparedStatement>> {
        self.by_sql.get(name).ok_or_else(|| not_prepared(name))
    }

    /// Whether the session has any statement of PREPARE.
    pub(crate) fn has_any(&self) -> bool {
        !self.by_sql.is_empty()
    }

    /// Fails if the name is taken, or if there is no room for another statement.
    pub(super) fn check_new(&self, name: &str) -> Result<()> {
        if self.by_sql.contains_key(name) {
            let message = format!("prepared statement \"{name}\" already exists");
            return Err(Error::new(SqlState::DUPLICATE_PREPARED_STATEMENT, message));
        }
        if self.by_sql.len() >= PREPARED_MAX {
            let message = "too many prepared statements";
            return Err(Error::new(SqlState::CONFIGURATION_LIMIT_EXCEEDED, message));
        }
        Ok(())
    }

    pub(super) fn add(&mut self, name: &str, prepared: SqlPreparedStatement) {
        self.by_sql.insert(name.to_owned(), Arc::new(prepared));
    }

    pub(crate) fn deallocate(&mut self, name: &str) -> Result<()> {
        let removed = self.by_sql.remove(name);
        removed.map(drop).ok_or_else(|| not_prepared(name))
    }

    pub(crate) fn deallocate_all(&mut self) {
        self.by_sql.clear();
    }

    pub(super) fn list(&mut self, view: PreparedView) {
        self.by_protocol.insert(view.name.clone(), view);
    }

    pub(super) fn unlist(&mut self, name: Option<&str>) {
        match name {
            Some(name) => drop(self.by_protocol.remove(name)),
            None => self.by_protocol.clear(),
        }
    }

    /// Returns the rows of `pg_prepared_statements`.
    pub(crate) fn views(&self) -> Vec<PreparedView> {
        let by_sql = self.by_sql.iter().map(|(name, prepared)| PreparedView {
            name: name.clone(),
            statement: prepared.source.clone(),
            prepared_at: prepared.prepared_at,
            parameters: prepared.parameters.clone(),
            results: prepared
                .columns
                .iter()
                .map(|column| column.ty.oid())
                .collect(),
            from_sql: true,
        });
        by_sql.chain(self.by_protocol.values().cloned()).collect()
    }
}

fn not_prepared(name: &str) -> Error {
    let message = format!("prepared statement \"{name}\" does not exist");
    Error::new(SqlState::INVALID_SQL_STATEMENT_NAME, message)
}
