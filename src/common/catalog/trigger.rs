//! Triggers. The leader fires them while it evaluates a statement, and logs only the rows
//! that result, so replicas never fire one.

use std::collections::BTreeSet;

use pyql_macros::Msgpack;
use pyql_types::id::{ColumnId, ObjectId};
use serde::{Deserialize, Serialize};

use super::extension::MODDATETIME;
use super::stored_sql::StoredSql;

pub(crate) const UPDATE_VECTOR: ObjectId = ObjectId(3752);
/// The oid of the built-in `suppress_redundant_updates_trigger()`.
pub const SUPPRESS_REDUNDANT: ObjectId = ObjectId(1291);
/// The function of the extension [`MODDATETIME`].
pub const SET_TIME: ObjectId = ObjectId(8999);

/// The oids and names of the built-in functions that a trigger can call.
pub const BUILT_IN: [(ObjectId, &str); 3] = [
    (SET_TIME, MODDATETIME),
    (UPDATE_VECTOR, "tsvector_update_trigger"),
    (SUPPRESS_REDUNDANT, "suppress_redundant_updates_trigger"),
];

/// A trigger on a table or view: a row of `pg_trigger`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Msgpack)]
pub struct Trigger {
    /// The oid in the system catalogs.
    pub id: ObjectId,
    /// The name, unique within the table.
    pub name: String,
    /// BEFORE, as opposed to AFTER.
    pub is_before: bool,
    /// FOR EACH ROW, as opposed to FOR EACH STATEMENT.
    pub is_for_rows: bool,
    /// The kinds of statements that fire the trigger.
    pub events: BTreeSet<Event>,
    /// The columns of UPDATE OF.
    pub columns: Vec<ColumnId>,
    /// The condition of WHEN, over the rows `old` and `new`.
    pub condition: Option<StoredSql>,
    /// The function after `EXECUTE FUNCTION`.
    pub routine: ObjectId,
    /// The literals that the function sees as `TG_ARGV`.
    pub arguments: Vec<String>,
    /// As in `pg_trigger.tgenabled`: `O`, `A` (always), `R` (on replicas) or `D` (disabled).
    pub enabled: char,
    /// The text of `COMMENT ON`, if any.
    pub comment: Option<String>,
    /// `INSTEAD OF`, deferral and transition tables.
    #[serde(default, skip_serializing_if = "TriggerOptions::is_usual")]
    pub options: TriggerOptions,
}

/// Properties that few triggers have.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, Msgpack)]
pub struct TriggerOptions {
    /// INSTEAD OF, which fires when a BEFORE trigger would.
    pub is_instead: bool,
    /// Whether the trigger was created by CREATE CONSTRAINT TRIGGER.
    pub is_constraint: bool,
    /// `DEFERRABLE`: `SET CONSTRAINTS` can postpone the check until the commit.
    pub deferrable: bool,
    /// `INITIALLY DEFERRED`: by default, the check waits for the commit.
    pub initially_deferred: bool,
    /// The name after `REFERENCING OLD TABLE AS`.
    pub old_table: Option<String>,
    /// The name after `REFERENCING NEW TABLE AS`.
    pub new_table: Option<String>,
}

impl TriggerOptions {
    /// Whether all options have their defaults.
    pub fn is_usual(&self) -> bool {
        *self == TriggerOptions::default()
    }

    /// The names for the old and for the new rows of a statement.
    pub fn transition_tables(&self) -> [Option<&str>; 2] {
        [self.old_table.as_deref(), self.new_table.as_deref()]
    }

    /// Whether the trigger has a `REFERENCING` clause.
    pub fn has_transition_tables(&self) -> bool {
        self.transition_tables() != [None, None]
    }
}

/// The events of triggers, in the order in which PostgreSQL prints them, with their bits in
/// `pg_trigger.tgtype`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, Msgpack)]
pub enum Event {
    /// Rows are added.
    Insert = 4,
    /// Rows are deleted.
    Delete = 8,
    /// Rows are changed.
    Update = 16,
    /// The table is emptied.
    Truncate = 32,
}

impl Trigger {
    /// Whether the trigger fires in any session.
    pub fn is_enabled(&self) -> bool {
        self.enabled != 'D'
    }

    /// Whether the trigger fires in a session. `is_replica` is true if `session_replication_role`
    /// is `replica`.
    pub fn is_enabled_for(&self, is_replica: bool) -> bool {
        self.enabled == 'A' || self.enabled == if is_replica { 'R' } else { 'O' }
    }

    /// Whether the trigger function is built in rather than user-defined.
    pub fn calls_built_in(&self) -> bool {
        self.built_in_name().is_some()
    }

    /// The name of the trigger function, if it is built in.
    pub fn built_in_name(&self) -> Option<&'static str> {
        BUILT_IN
            .iter()
            .find(|entry| entry.0 == self.routine)
            .map(|entry| entry.1)
    }

    /// The extension to which the trigger's function belongs.
    pub fn extension(&self) -> Option<&'static str> {
        (self.routine == SET_TIME).then_some(MODDATETIME)
    }

    /// Whether the trigger's function has any effect on an UPDATE that sets the columns that
    /// satisfy `is_set`.
    pub fn acts_on_update(&self, is_set: impl Fn(&str) -> bool) -> bool {
        self.routine != UPDATE_VECTOR
            || self
                .arguments
                .iter()
                .skip(2)
                .any(|argument| is_set(argument))
    }

    /// `BEFORE`, `AFTER` or `INSTEAD OF`, as in `TG_WHEN`.
    pub fn timing(&self) -> &'static str {
        match self.is_before {
            true if self.options.is_instead => "INSTEAD OF",
            true => "BEFORE",
            false => "AFTER",
        }
    }

    /// `ROW` or `STATEMENT`, as in `TG_LEVEL`.
    pub fn level(&self) -> &'static str {
        if self.is_for_rows { "ROW" } else { "STATEMENT" }
    }
}

impl Event {
    /// The keyword in upper case, as in `TG_OP`.
    pub fn name(self) -> &'static str {
        match self {
            Event::Insert => "INSERT",
            Event::Delete => "DELETE",
            Event::Update => "UPDATE",
            Event::Truncate => "TRUNCATE",
        }
    }
}
