//! Finds names for indexes, sequences, types and constraints.
//!
//! The name of an index is unique in its table on the server, but among all tables, indexes and
//! sequences in a data cluster.

use std::collections::{HashMap, HashSet};

use pyql_catalog::schema::Schema;
use pyql_introspection::MAX_NAME_BYTES;

use super::listed::ServerCatalog;

/// Names that are in use.
#[derive(Default)]
pub(super) struct UsedNames(HashSet<String>);

impl UsedNames {
    /// Takes the name, shortened and numbered as needed.
    pub(super) fn take(&mut self, wanted: &str) -> String {
        let mut names = (0_u64..).map(|number| {
            let number = if number == 0 {
                String::new()
            } else {
                number.to_string()
            };
            let end = wanted.floor_char_boundary(MAX_NAME_BYTES - number.len());
            format!("{}{number}", &wanted[..end])
        });
        names
            .find(|name| self.0.insert(name.clone()))
            .unwrap_or_default()
    }
}

impl FromIterator<String> for UsedNames {
    fn from_iter<T: IntoIterator<Item = String>>(names: T) -> UsedNames {
        UsedNames(names.into_iter().collect())
    }
}

/// The names that imported indexes have given up. They keep their new names if these become free.
pub(super) fn avoided(catalog: &ServerCatalog, known: &Schema) -> Vec<String> {
    let mut names = Vec::new();
    for table in known.tables.values() {
        let has = |name: &str| table.indexes.iter().any(|index| index.name == name);
        let listed = catalog
            .tables
            .get(&table.name)
            .into_iter()
            .flat_map(|listed| listed.keys.keys());
        names.extend(
            listed
                .filter(|name| !has(name) && has(&format!("{}_{name}", table.name)))
                .cloned(),
        );
    }
    names
}

/// The names of a database. Tables that are not imported count, too, since they may follow.
pub(super) struct Naming {
    pub(super) taken: UsedNames,
    /// The number of tables and indexes with each name.
    uses: HashMap<String, usize>,
}

impl Naming {
    pub(super) fn new(catalog: &ServerCatalog, taken: &[String]) -> Naming {
        let mut uses: HashMap<String, usize> = taken.iter().map(|name| (name.clone(), 1)).collect();
        for table in catalog.chosen(&catalog.names()) {
            let own = [table.name.clone(), format!("{}_pkey", table.name)];
            for name in table.keys.keys().cloned().chain(own) {
                *uses.entry(name).or_default() += 1;
            }
        }
        Naming {
            taken: uses.keys().cloned().collect(),
            uses,
        }
    }

    pub(super) fn index(&mut self, table: &str, name: &str) -> String {
        match self.uses.get(name) {
            Some(1) if name.len() <= MAX_NAME_BYTES => name.to_owned(),
            Some(1) => self.taken.take(name),
            _ => self.taken.take(&format!("{table}_{name}")),
        }
    }
}
