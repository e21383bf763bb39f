//! What a server's own catalog says about the objects of a database.
//!
//! A release compares two of these, and so also finds what pyql's schema has never had.

use std::collections::BTreeMap;

use pyql_catalog::consent::MISSING_OBJECTS;
use pyql_macros::Msgpack;
use serde::{Deserialize, Serialize};

use crate::release::Losses;

/// The parts of each object, such as `index by_name` of `public.users`.
#[derive(Clone, Debug, Default, Serialize, Deserialize, Msgpack)]
pub struct ServerCatalog(pub BTreeMap<String, BTreeMap<String, Need>>);

/// What it means if another database lacks a part.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, Msgpack)]
pub enum Need {
    /// Nothing, because the part follows from another, or from who owns the object.
    Implied,
    /// Statements get slower.
    Speed,
    /// Statements have other results, or other roles may run them.
    Meaning,
}

impl ServerCatalog {
    /// Records a part of an object.
    pub fn add(&mut self, object: String, part: String, need: Need) {
        let known = self
            .0
            .entry(object)
            .or_default()
            .entry(part)
            .or_insert(need);
        *known = need.max(*known);
    }

    /// The parts of `expected` that this catalog lacks. `whose` says where they are, as in "the source
    /// has". An object that either catalog lacks altogether is skipped.
    pub fn lacks(&self, expected: &ServerCatalog, whose: &str) -> Losses {
        let mut losses = Losses::default();
        for (object, parts) in &self.0 {
            let Some(wanted) = expected.0.get(object) else {
                continue;
            };
            for (part, need) in wanted.iter().filter(|(part, _)| !parts.contains_key(*part)) {
                let text = format!("{object} lacks {part}, which {whose}");
                match need {
                    Need::Implied => {}
                    Need::Speed => losses.note(text),
                    Need::Meaning => losses.add(MISSING_OBJECTS, "", text),
                }
            }
        }
        losses
    }
}

#[test]
fn only_missing_parts_of_common_objects_are_losses() {
    let catalog = |parts: &[(&str, &str, Need)]| {
        let mut catalog = ServerCatalog::default();
        for (object, part, need) in parts {
            catalog.add((*object).to_owned(), (*part).to_owned(), *need);
        }
        catalog
    };
    let source = catalog(&[
        ("t", "grant a", Need::Meaning),
        ("t", "grant b", Need::Meaning),
        ("t", "grant c", Need::Implied),
        ("t", "index i", Need::Speed),
        ("unimported", "column x", Need::Meaning),
    ]);
    let mirror = catalog(&[
        ("t", "grant a", Need::Implied),
        ("own", "column y", Need::Meaning),
    ]);
    let losses = mirror.lacks(&source, "the source has");
    let [finding] = &losses.findings[..] else {
        panic!("{losses:?}");
    };
    assert_eq!(finding.text, "t lacks grant b, which the source has");
    assert_eq!(losses.notes, ["t lacks index i, which the source has"]);
}
