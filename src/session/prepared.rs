//! What a session keeps of a PREPARE statement.

use std::sync::Arc;

use pyql_base::limits::Kept;
use pyql_catalog::authors::Authors;
use pyql_expression::query::OutputColumn;
use pyql_types::Type;

/// A statement that was prepared by the SQL statement PREPARE.
#[derive(Clone)]
pub(super) struct Prepared {
    pub(super) text: String,
    /// The whole PREPARE statement.
    pub(super) source: Arc<str>,
    pub(super) types: Vec<Option<Type>>,
    /// The same types with their domains, against which the arguments are checked.
    pub(super) declared: Vec<Type>,
    /// The types of its parameters when it was prepared.
    pub(super) parameters: Vec<Type>,
    /// In microseconds since 2000-01-01 UTC.
    pub(super) prepared_at: i64,
    /// The result columns at the time of PREPARE.
    pub(super) columns: Vec<OutputColumn>,
    /// The authors of the stored code that has prepared it, if any has.
    pub(super) authors: Authors,
    pub(super) _kept: Arc<Kept>,
}
