//! Names the objects that only a source has, and that a restore in place destroys with their tables.

use pyql_catalog::EngineKind;
use pyql_catalog::consent::Finding;
use pyql_catalog::original::Original;
use pyql_catalog::schema::{Schema, Table};

/// The length from which the definition of a lost object is cut.
const DEFINITION_BYTES_MAX: usize = 1000;

/// The schemas around a restore. A table that is created again has another id afterwards.
#[derive(Clone, Copy)]
pub struct Restore<'a> {
    /// The present schema.
    pub before: &'a Schema,
    /// The restored schema.
    pub after: &'a Schema,
}

impl<'a> Restore<'a> {
    /// The tables that are dropped, whether or not they are created again.
    pub fn dropped(self) -> Vec<&'a Table> {
        tables_beyond(self.before, self.after)
    }

    /// The tables that are created from an original of this engine.
    pub fn originals(self, engine: EngineKind) -> Vec<(&'a Table, &'a Original)> {
        let created = tables_beyond(self.after, self.before).into_iter();
        created
            .filter_map(|table| Some((table, &**self.after.originals.get(&table.id)?)))
            .filter(|(_, original)| original.engine == engine)
            .collect()
    }

    /// The table that has the name of an old table afterwards.
    pub fn successor(self, old: &Table) -> Option<&'a Table> {
        let namespace = self.after.namespace_named(old.namespace.name())?;
        Some(&**self.after.table_named(namespace, &old.name)?)
    }
}

fn tables_beyond<'a>(schema: &'a Schema, other: &Schema) -> Vec<&'a Table> {
    let tables = schema.tables.values().map(|table| &**table);
    tables
        .filter(|table| other.table(table.id).is_none() && !schema.views.contains_key(&table.id))
        .collect()
}

/// The finding for an object that goes with its table. `kind` has the words before its name, and the
/// definition may be empty.
pub fn loss(table: &Table, kind: &str, name: &str, definition: &str) -> Finding {
    let table = table.flat_name();
    let mut text = format!("table {table} loses {kind} {name}, which the backup does not have");
    if !definition.is_empty() {
        let end = definition.floor_char_boundary(DEFINITION_BYTES_MAX);
        let words: Vec<_> = definition[..end].split_whitespace().collect();
        text += &format!(": {}", words.join(" "));
    }
    Finding::new("lose", &format!("{table}.{name}"), text)
}
