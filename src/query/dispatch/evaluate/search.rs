//! Lookups by the columns of a unique or foreign key, in the form in which many can be sent at once.

use std::sync::Arc;

use pyql_catalog::schema::Table;
use pyql_plan::constraints::{KeyPart, Reference, Rules};
use pyql_plan::pushdown::is_searchable;
use pyql_transaction::lock::LockKey;
use pyql_transaction::prediction::SearchId;
use pyql_types::{Row, Value};

/// The columns by which rows are looked up.
#[derive(Clone)]
pub(super) enum Search {
    /// The unique key at this position in [`Rules::uniques`].
    Unique(Arc<Rules>, usize),
    /// The unique key that a foreign key references.
    Parent(Arc<Reference>),
    /// The referencing columns of a foreign key.
    Children(Arc<Reference>),
}

/// One lookup.
#[derive(Clone)]
pub(super) struct Lookup {
    pub(super) search: Search,
    /// The values, in the order of [`Search::positions`].
    pub(super) key: Row,
}

impl Search {
    pub(super) fn table(&self) -> &Arc<Table> {
        match self {
            Search::Unique(rules, _) => &rules.table,
            Search::Parent(reference) => &reference.parent,
            Search::Children(reference) => &reference.child,
        }
    }

    pub(super) fn id(&self) -> SearchId {
        let constraint = match self {
            Search::Unique(rules, position) => rules.uniques[*position].id,
            Search::Parent(reference) => reference.unique,
            Search::Children(reference) => reference.key.id,
        };
        (self.table().id, constraint)
    }

    /// Identifies the lookup of a key. For a unique key, it is the key's lock.
    pub(super) fn name_of(&self, key: &[Value]) -> LockKey {
        let (table, constraint) = self.id();
        LockKey::of(table, constraint, key)
    }

    /// The positions of the columns. `None` if the lookup does more than compare columns with values.
    pub(super) fn positions(&self) -> Option<Vec<usize>> {
        match self {
            Search::Unique(rules, position) => {
                let unique = &rules.uniques[*position];
                if unique.predicate.is_some() || unique.exclusion.is_some() {
                    return None;
                }
                let column = |part: &KeyPart| match part {
                    KeyPart::Column(position) => Some(*position),
                    KeyPart::Expression(..) => None,
                };
                unique.parts.iter().map(column).collect()
            }
            Search::Parent(reference) | Search::Children(reference)
                if !reference.collators.is_empty() =>
            {
                None
            }
            Search::Parent(reference) => {
                let order = reference.unique_order.iter();
                Some(order.map(|at| reference.parent_positions[*at]).collect())
            }
            Search::Children(reference) => Some(reference.child_positions.clone()),
        }
    }

    /// Whether all engines can search the columns at these positions for a key.
    pub(super) fn accepts(&self, positions: &[usize], key: &[Value]) -> bool {
        let mut parts = positions.iter().zip(key);
        key.len() == positions.len()
            && parts.all(|(position, value)| is_searchable(self.table(), *position, value))
    }
}

impl Lookup {
    /// The lookup of a value of the unique key at a position.
    pub(super) fn unique(rules: &Arc<Rules>, position: usize, key: &[Value]) -> Lookup {
        Lookup {
            search: Search::Unique(rules.clone(), position),
            key: key.to_vec(),
        }
    }

    /// The lookup of the rows that reference these values.
    pub(super) fn children(reference: &Arc<Reference>, values: &[Value]) -> Lookup {
        Lookup {
            search: Search::Children(reference.clone()),
            key: reference.child_parameters(values),
        }
    }

    pub(super) fn name(&self) -> LockKey {
        self.search.name_of(&self.key)
    }
}
