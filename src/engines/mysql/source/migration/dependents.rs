//! Finds the objects that a migration would break. The server lets it, and only fails when they are used.

use std::collections::BTreeSet;

use pyql_db_server::connection::Result;
use pyql_source::engine::Catalog;

use super::DROPPED_COLUMN;
use super::plan::TablePlan;
use crate::names::{folded, unquoted};
use crate::source::catalog::VIEWS;
use crate::source::connection::SourceConnection;
use crate::source::fence;
use crate::source::statement::tokens;

/// Describes a view, trigger or foreign key that needs a table or column which goes away.
pub(super) async fn broken(
    connection: &mut SourceConnection,
    tables: &[TablePlan],
) -> Result<Option<String>> {
    let is_moved = |table: &TablePlan| table.name != table.states[0].name;
    let changed: Vec<_> = tables
        .iter()
        .filter(|table| !table.is_new && (is_moved(table) || !table.whole().renames().is_empty()))
        .collect();
    if changed.is_empty() {
        return Ok(None);
    }

    let views = connection.records(VIEWS).await?.into_iter();
    let views = views.map(|row| (format!("view {}", row.string(0)), row.string(1)));
    let triggers = fence::triggers_aside(connection).await?.into_iter();
    let triggers = triggers.map(|own| (format!("trigger {}", own.name), own.create));
    for (object, sql) in views.chain(triggers) {
        let words: BTreeSet<_> = tokens(&sql)
            .into_iter()
            .map(|token| folded(unquoted(token).as_deref().unwrap_or(token)))
            .collect();
        let breaks = |table: &&TablePlan| {
            words.contains(&folded(&table.states[0].name))
                && (is_moved(table) || table.lost_names.iter().any(|name| words.contains(name)))
        };
        if changed.iter().any(breaks) {
            return Ok(Some(object));
        }
    }

    // The plan has all children that pyql knows. The key of another would follow a hidden column.
    let mut keys = connection.foreign_keys().await?;
    keys.retain(|key| {
        tables
            .iter()
            .all(|table| table.states[0].name != key.child[1])
    });
    for table in changed {
        let renames = table.whole().renames();
        let is_hidden = |[_, name]: &[String; 2]| {
            renames
                .get(&folded(name))
                .is_some_and(|new| new.starts_with(DROPPED_COLUMN))
        };
        let mut own = keys
            .iter()
            .filter(|key| key.parent[1] == table.states[0].name);
        if let Some(key) = own.find(|key| key.columns.iter().any(is_hidden)) {
            return Ok(Some(format!("a foreign key of table {}", key.child[1])));
        }
    }
    Ok(None)
}
