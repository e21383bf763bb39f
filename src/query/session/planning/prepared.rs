//! The prepared statements of a session. Those of PREPARE and those of Parse messages share one
//! set of names.

use std::collections::BTreeMap;
use std::sync::Arc;

use pyql_base::error::{Error, Result, SqlState};
use pyql_base::limits::Reservation;
use pyql_catalog::authors::Authors;
use pyql_expression::query::OutputColumn;
use pyql_system_views::PreparedView;
use pyql_types::Type;

/// The maximum number of statements of PREPARE in a session.
const PREPARED_MAX: usize = 10_000;

/// The named statements of a session. The front end keeps the plans of those that it has prepared.
#[derive(Default)]
pub(crate) struct PreparedStatements {
    by_name: BTreeMap<String, Arc<PreparedStatement>>,
    /// How many of them come from PREPARE.
    sql_count: usize,
    /// The statements of Parse messages that SQL has removed, and the front end still keeps.
    deallocated: Vec<String>,
}

/// What has prepared a statement.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Origin {
    /// The SQL statement PREPARE.
    Sql,
    /// A Parse message.
    Protocol,
}

/// A statement that EXECUTE can run.
pub(crate) struct PreparedStatement {
    pub(crate) origin: Origin,
    pub(crate) text: Arc<str>,
    /// What the client has sent: the whole PREPARE statement, or else the text.
    pub(super) source: Arc<str>,
    pub(super) types: Vec<Option<Type>>,
    /// The declared parameter types with their domains, against which the arguments are checked.
    pub(crate) declared: Vec<Type>,
    /// The types of the parameters when the statement was prepared.
    pub(super) parameters: Vec<Type>,
    /// When the statement was prepared, in microseconds since 2000-01-01 UTC.
    pub(super) prepared_at: i64,
    /// The result columns when the statement was prepared; `None` if only another node has planned it.
    pub(super) columns: Option<Vec<OutputColumn>>,
    /// The authors of the stored code that prepared the statement, if it came from stored code.
    pub(crate) authors: Authors,
    /// `None` if the front end has reserved the memory.
    pub(super) _reservation: Option<Reservation>,
}

impl PreparedStatements {
    /// Returns a statement. Fails with 26000 if there is none with this name.
    pub(crate) fn get(&self, name: &str) -> Result<&Arc<PreparedStatement>> {
        self.find(name).ok_or_else(|| not_prepared(name))
    }

    pub(super) fn find(&self, name: &str) -> Option<&Arc<PreparedStatement>> {
        self.by_name.get(name)
    }

    /// Whether the session has any statement of PREPARE.
    pub(crate) fn has_any_of_sql(&self) -> bool {
        self.sql_count > 0
    }

    /// Fails if the name is taken, or if there is no room for another statement of PREPARE.
    pub(super) fn check_new(&self, name: &str) -> Result<()> {
        if self.by_name.contains_key(name) {
            let message = format!("prepared statement \"{name}\" already exists");
            return Err(Error::new(SqlState::DUPLICATE_PREPARED_STATEMENT, message));
        }
        if self.sql_count >= PREPARED_MAX {
            let message = "too many prepared statements";
            return Err(Error::new(SqlState::CONFIGURATION_LIMIT_EXCEEDED, message));
        }
        Ok(())
    }

    /// Adds a statement, in place of any other with this name.
    pub(super) fn add(&mut self, name: &str, prepared: PreparedStatement) {
        self.remove(name);
        self.sql_count += usize::from(prepared.origin == Origin::Sql);
        self.by_name.insert(name.to_owned(), Arc::new(prepared));
    }

    pub(super) fn remove(&mut self, name: &str) -> Option<Origin> {
        let origin = self.by_name.remove(name)?.origin;
        self.sql_count -= usize::from(origin == Origin::Sql);
        Some(origin)
    }

    pub(crate) fn deallocate(&mut self, name: &str) -> Result<()> {
        if self.remove(name).ok_or_else(|| not_prepared(name))? == Origin::Protocol {
            self.deallocated.push(name.to_owned());
        }
        Ok(())
    }

    pub(crate) fn deallocate_all(&mut self) {
        self.sql_count = 0;
        let all = std::mem::take(&mut self.by_name).into_iter();
        let of_protocol = all.filter(|(_, prepared)| prepared.origin == Origin::Protocol);
        self.deallocated.extend(of_protocol.map(|(name, _)| name));
    }

    pub(super) fn take_deallocated(&mut self) -> Vec<String> {
        std::mem::take(&mut self.deallocated)
    }

    /// Returns the rows of `pg_prepared_statements`.
    pub(crate) fn views(&self) -> Vec<PreparedView> {
        let views = self.by_name.iter().map(|(name, prepared)| PreparedView {
            name: name.clone(),
            statement: prepared.source.clone(),
            prepared_at: prepared.prepared_at,
            parameters: prepared.parameters.clone(),
            results: (prepared.columns.iter().flatten())
                .map(|column| column.ty.oid())
                .collect(),
            from_sql: prepared.origin == Origin::Sql,
        });
        views.collect()
    }
}

fn not_prepared(name: &str) -> Error {
    let message = format!("prepared statement \"{name}\" does not exist");
    Error::new(SqlState::INVALID_SQL_STATEMENT_NAME, message)
}
