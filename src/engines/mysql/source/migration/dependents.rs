//! Finds the objects that a migration would break. The server lets it, and only fails when they are used.

use pyql_db_server::connection::Result;
use pyql_source::engine::Catalog;

use super::DROPPED_COLUMN;
use super::plan::TablePlan;
use crate::names::{folded, unquoted};
use crate::source::catalog::VIEWS;
use crate::source::connection::SourceConnection;
use crate::source::fence;
use crate::source::statement::tokens;

const KEYS_OF_OTHER_DATABASES: &str = "SELECT referenced_table_name, concat(constraint_schema, '.', table_name) \
    FROM information_schema.referential_constraints WHERE unique_constraint_schema = database() AND constraint_schema <> database()";

/// Describes a view, trigger or foreign key that needs a table or column which goes away.
pub(super) async fn broken(
    connection: &mut SourceConnection,
    tables: &[TablePlan],
) -> Result<Option<String>> {
    let changed: Vec<_> = tables
        .iter()
        .filter(|table| !table.is_new && (is_moved(table) || !table.whole().renames().is_empty()))
        .collect();
    if changed.is_empty() {
        return Ok(None);
    }

    let views = connection.records(VIEWS).await?.into_iter();
    let views = views.map(|row| (format!("view {}", row.string(0)), row.string(1), true));
    let triggers = fence::triggers_aside(connection).await?.into_iter();
    let triggers = triggers.map(|own| (format!("trigger {}", own.name), own.create, false));
    for (object, sql, is_qualified) in views.chain(triggers) {
        let words = tokens(&sql).into_iter();
        let words: Vec<_> = words
            .map(|word| folded(unquoted(word).as_deref().unwrap_or(word)))
            .collect();
        if changed
            .iter()
            .any(|table| !table.is_replaced && needs(&words, is_qualified, table))
        {
            return Ok(Some(object));
        }
    }
    if changed.iter().any(|table| table.is_dropped) {
        let is_dropped = |name| {
            changed
                .iter()
                .any(|own| own.is_dropped && own.states[0].name == name)
        };
        let keys = connection.records(KEYS_OF_OTHER_DATABASES).await?;
        if let Some(row) = keys.iter().find(|row| is_dropped(row.string(0))) {
            return Ok(Some(format!("a foreign key of table {}", row.string(1))));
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

fn is_moved(table: &TablePlan) -> bool {
    table.name != table.states[0].name
}

/// Whether a statement may name what a table loses. If it `is_qualified`, as the server stores views,
/// each column follows the name of its table or an alias.
fn needs(words: &[String], is_qualified: bool, table: &TablePlan) -> bool {
    let name = folded(&table.states[0].name);
    let is_alias = |word: &String| {
        *word == name
            || words
                .windows(2)
                .any(|pair| pair[0] == name && pair[1] == *word)
    };
    let is_lost =
        |own: &[String]| table.lost_names.contains(&own[2]) && (!is_qualified || is_alias(&own[0]));
    words.contains(&name) && (is_moved(table) || words.windows(3).any(is_lost))
}
