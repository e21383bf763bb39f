//! What a request for the rows of a table asks for.

use std::sync::Arc;

use pyql_base::error::Result;
use pyql_catalog::schema::{Schema, Table};
use pyql_types::settings::Io;

use super::{
    Json, Translation, delete, delete_key, insert, select, select_all, select_key, update,
    update_key,
};

/// The rows that a read requests.
#[derive(Clone, Copy, Debug)]
pub enum Wanted<'a> {
    All,
    Key(&'a str),
    Some(&'a Json),
}

impl Wanted<'_> {
    /// Whether the request lacks the list of columns.
    pub fn is_without_selection(&self) -> bool {
        matches!(self, Wanted::Some(body) if body.get("select").is_none())
    }

    /// Returns the statement for this read.
    pub fn statement(self, schema: &Schema, table: &Arc<Table>, io: Io<'_>) -> Result<Translation> {
        match self {
            Wanted::All => Ok(select_all(table)),
            Wanted::Key(key) => select_key(table, key, io),
            Wanted::Some(body) => select(schema, table, body, io),
        }
    }
}

/// The kind of a write.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Change<'a> {
    Insert,
    Update,
    Delete,
    UpdateKey(&'a str),
    DeleteKey(&'a str),
}

impl Change<'_> {
    /// The write that a word of a path names.
    pub fn named(word: &str) -> Option<Change<'static>> {
        Some(match word {
            "insert" => Change::Insert,
            "update" => Change::Update,
            "delete" => Change::Delete,
            _ => return None,
        })
    }

    /// Fails if the input has a member that this write does not read. Columns are checked later.
    pub fn check_members(self, input: &Json) -> Result<()> {
        match self {
            Change::Update => input.check_members(&["set", "where"]),
            Change::Delete => input.check_members(&["where"]),
            Change::Insert | Change::UpdateKey(_) | Change::DeleteKey(_) => Ok(()),
        }
    }

    /// Returns the statement for this write.
    pub fn statement(self, table: &Arc<Table>, input: &Json, io: Io<'_>) -> Result<Translation> {
        self.check_members(input)?;
        match self {
            Change::Insert => insert(table, input, io),
            Change::Update => update(table, input, io),
            Change::Delete => delete(table, input, io),
            Change::UpdateKey(key) => update_key(table, key, input, io),
            Change::DeleteKey(key) => delete_key(table, key, io),
        }
    }

    /// The message for the client when it is done.
    pub fn done(self) -> &'static str {
        match self {
            Change::Insert => "items added",
            _ => "OK",
        }
    }
}
