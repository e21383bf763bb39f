//! Finds the rows of a SQLite or MySQL source that get another primary key, so that an UPDATE can keep
//! their rowids and the stored form of their other values.
//!
//! This only chooses which old row becomes which new row. The table ends with the same values
//! whatever the choice is.

use std::collections::{BTreeMap, HashMap, HashSet};

use pyql_catalog::EngineKind;
use pyql_catalog::schema::{Schema, Table};
use pyql_db_server::connection::Result;
use pyql_engine::hash::key_of;
use pyql_engine::partial::TableChanges;
use pyql_types::Row;
use pyql_types::encode::encode_key;
use pyql_types::id::TableId;
use pyql_types::write::{RowChange, Write};

use super::repair::pair;
use super::rows::RowChanges;
use super::tables::Search;
use super::writer::Writer;

/// For the encoded keys that a row has left or taken, the stored and the present key of their row.
/// `None` stands for a new row, or no row.
type Origins = BTreeMap<Vec<u8>, Option<[Row; 2]>>;

/// The changes of keys that are not written yet.
pub(super) type KeyChanges = HashMap<TableId, Origins>;

fn encoded_key(table: &Table, row: &Row) -> Vec<u8> {
    encode_key(&key_of(table, row))
}

/// Follows the changes of one write, which all happen at the same time.
fn follow(origins: &mut Origins, table: &Table, changes: &[RowChange]) {
    let mut arrivals = Vec::new();
    for change in changes.iter().filter(|change| change.before.is_some()) {
        let old = encode_key(&change.key);
        let Some(new) = change.after.as_ref().map(|row| key_of(table, row)) else {
            origins.entry(old).and_modify(|origin| *origin = None);
            continue;
        };
        let encoded = encode_key(&new);
        if encoded != old {
            let stored = match origins.insert(old, None) {
                Some(earlier) => earlier.map(|[stored, _]| stored),
                None => Some(change.key.clone()),
            };
            arrivals.push((encoded, stored.map(|stored| [stored, new])));
        }
    }
    origins.extend(arrivals);
}

/// Whether an updated row takes the key that another updated row gives up.
pub(super) fn passes_keys_on(table: &Table, updated: &[(Row, Row)]) -> bool {
    let keys = updated
        .iter()
        .map(|(old, new)| (encoded_key(table, old), encoded_key(table, new)));
    let (old, new): (HashSet<_>, HashSet<_>) = keys.filter(|(old, new)| old != new).unzip();
    !old.is_disjoint(&new)
}

impl Writer {
    /// Notes the keys that logged writes change.
    pub(super) fn note_new_keys(&mut self, schema: &Schema, writes: &[Write]) {
        if self.connection().syntax().engine == EngineKind::Postgres {
            return;
        }
        let all = &mut self.key_changes;
        for write in writes {
            match write {
                Write::Rows { table, changes } => {
                    if let Some(table) = schema.table(*table) {
                        follow(all.entry(table.id).or_default(), table, changes);
                    }
                }
                Write::Delete { table, key } => {
                    if let Some(origins) = all.get_mut(table) {
                        origins.insert(encode_key(key), None);
                    }
                }
                _ => {}
            }
        }
    }

    /// Makes an update of each row that gets another key. Returns whether there may be such rows.
    pub(super) async fn pair_new_keys(
        &mut self,
        changes: &TableChanges,
        paired: &mut RowChanges,
    ) -> Result<bool> {
        let table = &changes.table;
        let origins = self.key_changes.remove(&table.id).unwrap_or_default();
        let links: Vec<[Row; 2]> = origins.into_values().flatten().collect();
        if links.is_empty() || changes.emptied {
            return Ok(false);
        }
        let keyed = |row: Row| (encoded_key(table, &row), row);
        let RowChanges {
            deleted,
            updated,
            inserted,
            ..
        } = std::mem::take(paired);
        let (before, after): (Vec<Row>, Vec<Row>) = updated.into_iter().unzip();
        let mut old: BTreeMap<_, _> = deleted.into_iter().chain(before).map(keyed).collect();
        let mut new: BTreeMap<_, _> = inserted.into_iter().chain(after).map(keyed).collect();

        // The net changes lack a key whose row was replaced by an equal row.
        let is_unchanged = |key: &&Row| {
            let encoded = encode_key(key);
            !old.contains_key(&encoded) && !new.contains_key(&encoded)
        };
        let unchanged: Vec<Row> = links
            .iter()
            .flatten()
            .filter(is_unchanged)
            .cloned()
            .collect();
        if !unchanged.is_empty() {
            let search = Search {
                positions: &table.key_positions(),
                values: &unchanged,
                nulls: &[],
                limit: 1,
            };
            self.flush().await?;
            let rows = self.tables.search(table, search).await?;
            old.extend(rows.iter().cloned().map(keyed));
            new.extend(rows.into_iter().map(keyed));
        }

        let mut moved = Vec::new();
        for link in links {
            let [from, to] = link.map(|key| encode_key(&key));
            if old.contains_key(&from) && new.contains_key(&to) {
                moved.extend(old.remove(&from).zip(new.remove(&to)));
            }
        }
        *paired = pair(
            table,
            old.into_values().collect(),
            new.into_values().collect(),
        );
        paired.updated.extend(moved);
        Ok(true)
    }
}
