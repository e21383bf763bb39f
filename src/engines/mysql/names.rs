//! The names of tables, columns and indexes on the server.
//!
//! They are those of the data cluster where the server allows it. The others are made from ids.

use std::collections::HashSet;

use pyql_catalog::schema::Table;

/// The maximum number of characters in a name.
pub(super) const NAME_CHARACTERS_MAX: usize = 64;

/// The maximum length of a table's file name without its ending. The server writes five bytes
/// for characters other than letters and digits.
const FILE_BYTES_MAX: usize = 240;

/// The beginning of all names that pyql makes.
pub(super) const OWN: &str = "_pyql_";

/// The names of InnoDB's own columns and indexes.
const RESERVED: [&str; 6] = [
    "db_row_id",
    "db_trx_id",
    "db_roll_ptr",
    "fts_doc_id",
    "fts_doc_id_index",
    "gen_clust_index",
];

pub(super) fn table_name(table: &Table) -> String {
    let name = table.storage_name();
    if is_table_name(&name) {
        name.into_owned()
    } else {
        format!("{OWN}table_{}", table.id)
    }
}

/// Whether the server accepts the name for a table.
pub(super) fn is_table_name(name: &str) -> bool {
    let bytes = name.chars().map(|character| {
        if character.is_ascii_alphanumeric() || character == '_' {
            1
        } else {
            5
        }
    });
    is_name(name) && !name.starts_with('#') && bytes.sum::<usize>() <= FILE_BYTES_MAX
}

fn is_name(name: &str) -> bool {
    name.chars().all(|character| character.len_utf8() < 4)
        && name.chars().count() <= NAME_CHARACTERS_MAX
        && !name.ends_with(char::is_whitespace)
}

/// The names of the columns, or of the indexes, of one table.
pub(super) struct NameAllocator {
    kind: &'static str,
    taken: HashSet<String>,
}

impl NameAllocator {
    pub(super) fn of_columns() -> NameAllocator {
        NameAllocator {
            kind: "column",
            taken: HashSet::new(),
        }
    }

    pub(super) fn of_indexes() -> NameAllocator {
        NameAllocator {
            kind: "index",
            taken: HashSet::from(["primary".to_owned()]),
        }
    }

    /// Allocates the name for the next column or index.
    pub(super) fn take(&mut self, name: &str, id: u32) -> String {
        let folded = folded(name);
        let is_free = !folded.starts_with(OWN) && !RESERVED.contains(&folded.as_str());
        if is_name(name) && is_free && self.taken.insert(folded) {
            name.to_owned()
        } else {
            format!("{OWN}{}_{id}", self.kind)
        }
    }
}

/// A text that is the same for names that the server may consider equal.
pub(super) fn folded(name: &str) -> String {
    let lower = name
        .chars()
        .filter_map(|character| character.to_uppercase().next()?.to_lowercase().next());
    lower.collect()
}

/// Quotes a name for a session in any mode.
pub(super) fn backquoted(name: &str) -> String {
    format!("`{}`", name.replace('`', "``"))
}

/// The name in a token with backquotes or double quotes; `None` for any other token.
pub(super) fn unquoted(token: &str) -> Option<String> {
    ["`", "\""].into_iter().find_map(|mark| {
        let inner = token.strip_prefix(mark)?.strip_suffix(mark)?;
        Some(inner.replace(&mark.repeat(2), mark))
    })
}

/// A name that pyql has made loses its first character, so that it is not reserved any more.
pub(super) fn unreserved(name: &str) -> String {
    name[usize::from(name.starts_with(OWN))..].to_owned()
}
