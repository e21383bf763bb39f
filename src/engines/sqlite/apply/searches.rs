//! The rows that must be loaded into a partial copy of the tables before its
//! outcomes are those of a complete one.

use std::collections::{BTreeMap, BTreeSet, HashSet};

use pyql_engine::partial::Search;
use pyql_types::Value;
use pyql_types::encode::encode_key;
use pyql_types::id::TableId;

/// All searches on which a list of entries depends.
#[derive(Default)]
pub(super) struct Searches {
    known: BTreeMap<Search, HashSet<Vec<u8>>>,
    open: BTreeMap<Search, Vec<Vec<Value>>>,
    /// The tables that were truncated.
    pub(super) emptied: BTreeSet<TableId>,
    /// Whether the writes are a piece, for which foreign keys need no rows.
    pub(super) is_piece: bool,
}

impl Searches {
    /// Adds a search, unless it was added before.
    pub(super) fn add(&mut self, search: Search, values: Vec<Value>) {
        let encoded = encode_key(&values);
        if let Some(known) = self.known.get_mut(&search) {
            if !known.insert(encoded) {
                return;
            }
        } else {
            self.known.insert(search.clone(), HashSet::from([encoded]));
        }
        self.open.entry(search).or_default().push(values);
    }

    pub(super) fn has_open(&self) -> bool {
        !self.open.is_empty()
    }

    /// The searches that were added since the last call.
    pub(super) fn take_open(&mut self) -> BTreeMap<Search, Vec<Vec<Value>>> {
        std::mem::take(&mut self.open)
    }

    /// The number of different values of a search.
    pub(super) fn count(&self, search: &Search) -> usize {
        self.known.get(search).map_or(0, HashSet::len)
    }
}
