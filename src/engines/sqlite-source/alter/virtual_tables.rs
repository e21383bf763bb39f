//! The virtual tables of a file, and the tables from which its full-text indexes read their texts.

use pyql_introspection::tokens::split;
use pyql_introspection::translate::Dialect;
use pyql_types::name::quote;
use rusqlite::Connection;

use crate::probes::texts;

/// A virtual table of the file.
pub(super) struct VirtualTable {
    pub(super) name: String,
    /// The [`words`] of its definition.
    pub(super) words: Vec<String>,
}

/// The tokens of a statement in lower case, without their quotes.
pub(super) fn words(sql: &str) -> Vec<String> {
    let tokens = split(sql, Dialect::Sqlite).into_iter();
    tokens
        .map(|token| token.trim_matches(['\'', '"', '`', '[', ']']))
        .map(str::to_ascii_lowercase)
        .collect()
}

impl VirtualTable {
    pub(super) fn read(connection: &Connection) -> rusqlite::Result<Vec<VirtualTable>> {
        let sql = "SELECT name, sql FROM sqlite_schema WHERE type = 'table' AND sql LIKE 'CREATE VIRTUAL%'";
        let mut query = connection.prepare(sql)?;
        let rows = query.query_map([], |row| {
            Ok(VirtualTable {
                name: row.get(0)?,
                words: words(&row.get::<_, String>(1)?),
            })
        })?;
        rows.collect()
    }

    /// The table or view from which a full-text index reads its texts. Empty if it stores none at all.
    pub(super) fn content(&self) -> Option<&str> {
        let mut triples = self.words.windows(3);
        let option = triples.find(|own| own[0] == "content" && own[1] == "=")?;
        Some(option[2].trim_matches([',', ')']))
    }

    /// Whether pyql has the module and the tokenizer of a full-text index.
    pub(super) fn can_search(&self, connection: &Connection) -> bool {
        let name = quote(&self.name);
        let search =
            connection.prepare(&format!("SELECT rowid FROM {name} WHERE {name} MATCH 'a'"));
        search.and_then(|mut search| search.exists([])).is_ok()
    }
}

/// Finds a full-text index whose external content has a column of `table`. `is_read` tells whether a word
/// names that column. An index over a view counts if the view reads the table at all.
pub(super) fn index_over(
    connection: &Connection,
    table: &str,
    is_read: &dyn Fn(&str) -> bool,
) -> rusqlite::Result<Option<String>> {
    let table = table.to_ascii_lowercase();
    for index in VirtualTable::read(connection)? {
        let reads = match index.content() {
            Some(content) if content == table => index.words.iter().any(|word| is_read(word)),
            Some(content) => view_reads(connection, content, &table)?,
            None => false,
        };
        if reads {
            return Ok(Some(index.name));
        }
    }
    Ok(None)
}

/// Whether a view names a table, directly or through other views. Both names are in lower case.
fn view_reads(connection: &Connection, view: &str, table: &str) -> rusqlite::Result<bool> {
    let sql = "SELECT sql FROM sqlite_schema WHERE type = 'view' AND lower(name) = ?1";
    let mut named = vec![view.to_owned()];
    let mut next = 0;
    while let Some(name) = named.get(next) {
        for word in words(&texts(connection, sql, [name])?.concat()) {
            if !named.contains(&word) {
                named.push(word);
            }
        }
        next += 1;
    }
    Ok(named.iter().any(|name| name == table))
}
