//! The AFTER triggers that wait for the end of a statement.

use std::collections::BTreeMap;
use std::sync::Arc;

use pyql_catalog::trigger::Event;
use pyql_planner::constraints::triggers::Armed;
use pyql_types::Value;
use pyql_types::id::TableId;

#[derive(Default)]
pub struct Fired {
    /// The events for which the triggers FOR EACH STATEMENT were fired or queued.
    pub(super) begun: Vec<(TableId, Event)>,
    /// Whether the action of a foreign key fires the triggers.
    pub(super) follows_key: bool,
    pub(super) rows: Vec<Due>,
    /// The approximate size of `rows`.
    pub(super) bytes: usize,
    pub(super) statements: Vec<Due>,
    /// Whether the rows that are deleted and inserted are one that an UPDATE moves between partitions.
    pub(super) is_moving: bool,
    /// The old and the new rows as records, for the events whose triggers have transition tables.
    pub(super) transitions: BTreeMap<(TableId, Event), [Vec<Value>; 2]>,
}

/// A trigger whose condition holds, with the values of OLD and NEW.
pub(super) struct Due {
    pub(super) armed: Arc<Armed>,
    pub(super) event: Event,
    pub(super) old: Value,
    pub(super) new: Value,
}
