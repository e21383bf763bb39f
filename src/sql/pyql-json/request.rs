//! The kinds of REST requests for the rows of a table.

use std::sync::Arc;

use pyql_base::error::Result;
use pyql_catalog::schema::{Schema, Table};
use pyql_types::settings::Io;

use crate::{
    Condition, Json, Query, Scope, StoredJson, Translation, delete, delete_key, insert,
    key_conditions, query, render_update, rows_of, select, select_all, select_key, update_members,
};

/// The rows that a read requests.
#[derive(Clone, Copy, Debug)]
pub enum RowSelection<'a> {
    /// Every row of the table.
    All,
    /// The row with this primary key, as written in the URL.
    Key(&'a str),
    /// The rows that a body such as `{"select": …, "where": …}` describes.
    Some(&'a Json),
}

impl RowSelection<'_> {
    /// Whether the request lacks the list of columns.
    pub fn is_without_selection(&self) -> bool {
        let members = ["select", "count", "aggregate"];
        matches!(self, RowSelection::Some(body) if members.iter().all(|name| body.get(name).is_none()))
    }

    /// Like [`RowSelection::statement`], with all that [`query()`] reads.
    pub fn query(self, schema: &Schema, table: &Arc<Table>, io: Io<'_>) -> Result<Query> {
        match self {
            RowSelection::Some(body) => query(schema, table, body, io),
            other => other.statement(schema, table, io).map(Query::from),
        }
    }

    /// Returns the statement for this read.
    pub fn statement(self, schema: &Schema, table: &Arc<Table>, io: Io<'_>) -> Result<Translation> {
        match self {
            RowSelection::All => Ok(select_all(table)),
            RowSelection::Key(key) => select_key(table, key, io),
            RowSelection::Some(body) => select(schema, table, body, io),
        }
    }
}

/// The kind of a write.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum WriteKind<'a> {
    /// Inserts the rows in the body.
    Insert,
    /// Updates the rows that match the body's `where`.
    Update,
    /// Deletes the rows that match the body's `where`.
    Delete,
    /// Updates the row with this primary key.
    UpdateKey(&'a str),
    /// Deletes the row with this primary key.
    DeleteKey(&'a str),
}

impl WriteKind<'_> {
    /// The write that a word of a path names.
    pub fn named(word: &str) -> Option<WriteKind<'static>> {
        Some(match word {
            "insert" => WriteKind::Insert,
            "update" => WriteKind::Update,
            "delete" => WriteKind::Delete,
            _ => return None,
        })
    }

    /// Fails if the input has a member that this write does not read. Columns are checked later.
    pub fn check_members(self, input: &Json) -> Result<()> {
        match self {
            WriteKind::Update => input.check_members(&["set", "where"]),
            WriteKind::Delete => input.check_members(&["where"]),
            WriteKind::Insert | WriteKind::UpdateKey(_) | WriteKind::DeleteKey(_) => Ok(()),
        }
    }

    /// Returns the statement for this write.
    pub fn statement(
        self,
        table: &Arc<Table>,
        input: &Json,
        stored: &StoredJson,
        io: Io<'_>,
    ) -> Result<Translation> {
        if let Some(update) = self.updated_rows(table, input, io)? {
            return render_update(&Scope::of(table), update, stored, io);
        }
        match self {
            WriteKind::Delete => delete(table, input, io),
            WriteKind::DeleteKey(key) => delete_key(table, key, io),
            _ => insert(table, input, io),
        }
    }

    /// Checks the members of the input. For an update, returns the new values and the conditions.
    pub(crate) fn updated_rows<'j>(
        self,
        table: &Arc<Table>,
        input: &'j Json,
        io: Io<'_>,
    ) -> Result<Option<(&'j Json, Vec<Condition>)>> {
        self.check_members(input)?;
        Ok(match self {
            WriteKind::Update => Some(update_members(table, input, io)?),
            WriteKind::UpdateKey(key) => Some((input, key_conditions(table, key, io)?)),
            WriteKind::Insert | WriteKind::Delete | WriteKind::DeleteKey(_) => None,
        })
    }

    /// Whether this write inserts an empty list of rows.
    pub fn inserts_nothing(self, input: &Json) -> bool {
        self == WriteKind::Insert && rows_of(input).is_empty()
    }

    /// The message for the client after the write has succeeded.
    pub fn done(self) -> &'static str {
        match self {
            WriteKind::Insert => "items added",
            _ => "OK",
        }
    }
}
