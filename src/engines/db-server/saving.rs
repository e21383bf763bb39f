//! The place in which a copy saves the user's rows before it destroys them.

use pyql_engine::StorageError;
use pyql_types::{Type, Value};

use super::connection::Result;

/// The table that saved rows come from.
pub struct SavedTable {
    /// The name for the user.
    pub name: String,
    /// The name and the type of each value of a row. Of two values with one name, the later counts.
    pub columns: Vec<(String, Type)>,
}

/// Saves rows outside the database. Its calls may block.
pub trait RowSaver: Send {
    /// Saves a row that the database has `held`, with the `agreed` row that takes its place.
    fn save(&mut self, table: &SavedTable, held: &[Value], agreed: Option<&[Value]>) -> Result<()>;

    /// Makes the rows durable. It must precede each step that no rollback undoes. If it is never
    /// called, the rows are discarded.
    fn keep(&mut self) -> Result<()>;
}

/// Fails a copy that would destroy a row of a source.
pub struct NoRowSaver;

impl RowSaver for NoRowSaver {
    fn save(&mut self, table: &SavedTable, _: &[Value], _: Option<&[Value]>) -> Result<()> {
        let message = format!("the rows of table {} cannot be saved", table.name);
        Err(StorageError::failed(message))
    }

    fn keep(&mut self) -> Result<()> {
        Ok(())
    }
}
