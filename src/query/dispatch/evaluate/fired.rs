//! The AFTER triggers that wait for the end of a statement.

use std::collections::BTreeMap;
use std::sync::Arc;

use pyql_catalog::trigger::Event;
use pyql_plan::constraints::triggers::EnabledTrigger;
use pyql_types::Value;
use pyql_types::id::TableId;

/// The AFTER triggers of one statement that have not fired yet, with their transition tables.
#[derive(Default)]
pub struct AfterTriggerQueue {
    /// The events for which the triggers FOR EACH STATEMENT were fired or queued.
    pub(super) begun: Vec<(TableId, Event)>,
    /// Whether the triggers are fired by a foreign-key action.
    pub(super) follows_key: bool,
    pub(super) rows: Vec<QueuedTrigger>,
    /// The approximate size of `rows`.
    pub(super) bytes: usize,
    pub(super) statements: Vec<QueuedTrigger>,
    /// Whether an UPDATE is moving a row between partitions, as a delete and an insert.
    pub(super) is_moving: bool,
    /// The old and the new rows as records, for the events whose triggers have transition tables.
    pub(super) transitions: BTreeMap<(TableId, Event), [Vec<Value>; 2]>,
}

/// A trigger whose condition holds, with the values of OLD and NEW.
pub(super) struct QueuedTrigger {
    pub(super) armed: Arc<EnabledTrigger>,
    pub(super) event: Event,
    pub(super) old: Value,
    pub(super) new: Value,
}
