//! Access to the files of the replicas, and the results of writes as clients
//! know them.

use std::collections::BTreeMap;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use rusqlite::{Connection, OpenFlags};
use tokio_postgres::Client;

use super::wait::poll;

/// The file of a replica in a sandbox's data directory, which has one data
/// cluster.
pub(crate) fn file(data: &Path, replica: usize) -> PathBuf {
    let entries = std::fs::read_dir(data.join("replicas")).expect("replicas have a directory");
    let paths = entries.filter_map(|entry| Some(entry.ok()?.path()));
    let mut paths: Vec<PathBuf> = paths
        .filter(|path| path.extension().is_some_and(|extension| extension == "db"))
        .collect();
    paths.sort_unstable();
    paths.swap_remove(replica)
}

/// Opens a replica or a log for changes that its page checksums do not reveal.
pub(crate) fn open_sealing(path: &Path) -> Connection {
    pyql_vfs::register().expect("SQLite takes the VFS");
    Connection::open(path).expect("the file opens")
}

/// Flips a bit in each copy of a text in a replica and its WAL, and counts the changed pages.
pub(crate) fn flip_bits(replica: &Path, text: &[u8]) -> usize {
    change_pages(replica, text, |page, at| page[at] ^= 1)
}

/// Passes each page with a text, and the text's offset, to `change`. Keeps the modification time.
pub(crate) fn change_pages(
    replica: &Path,
    text: &[u8],
    change: impl Fn(&mut [u8], usize),
) -> usize {
    const PAGE_BYTES: usize = 4096;
    let mut changed = 0;
    for (path, first, gap) in [
        (replica.to_owned(), 0, 0),
        (replica.with_extension("db-wal"), 56, 24),
    ] {
        let opened = std::fs::File::options().write(true).open(&path);
        let (Ok(file), Ok(bytes)) = (opened, std::fs::read(&path)) else {
            continue;
        };
        let pages = bytes.windows(PAGE_BYTES).enumerate().skip(first);
        for (start, old) in pages.step_by(PAGE_BYTES + gap) {
            let mut new = old.to_vec();
            memchr::memmem::find_iter(old, text).for_each(|at| change(&mut new, at));
            if new == old {
                continue;
            }
            let modified = file.metadata().and_then(|metadata| metadata.modified());
            // The node may have written the page meanwhile, which must not be undone.
            for at in (0..PAGE_BYTES).filter(|at| new[*at] != old[*at]) {
                file.write_all_at(&new[at..=at], (start + at) as u64)
                    .expect("it can be written");
            }
            modified
                .and_then(|time| file.set_modified(time))
                .expect("a time can be set");
            changed += 1;
        }
    }
    changed
}

/// The content of a replica: its running checksum, and the sorted rows of each table.
#[derive(Debug, PartialEq)]
pub(crate) struct Content {
    checksum: Vec<u8>,
    tables: BTreeMap<String, Vec<String>>,
}

pub(crate) fn content(path: &Path) -> Content {
    let flags = OpenFlags::SQLITE_OPEN_READ_WRITE;
    let file = Connection::open_with_flags(path, flags).expect("a replica's file opens");
    let checksum = file.query_row("SELECT chain FROM _pyql_position", [], |row| row.get(0));
    let names = "SELECT name FROM sqlite_schema WHERE type = 'table' AND sql NOT LIKE 'CREATE VIRTUAL%' \
                 AND name NOT LIKE '\\_pyql\\_%' ESCAPE '\\' AND name NOT LIKE 'sqlite\\_%' ESCAPE '\\'";
    let mut names = file.prepare(names).expect("the schema is readable");
    let names = names.query_map([], |row| row.get::<_, String>(0));
    let names: Vec<String> = names.expect("a query runs").flatten().collect();
    let tables = names
        .into_iter()
        .map(|name| (name.clone(), rows(&file, &name)))
        .collect();
    Content {
        checksum: checksum.expect("a replica has a running checksum"),
        tables,
    }
}

fn rows(file: &Connection, table: &str) -> Vec<String> {
    let mut select = file
        .prepare(&format!("SELECT * FROM \"{table}\" NOT INDEXED"))
        .expect("a table is readable");
    // An embedded replica may still have the values of dropped columns, and has its own rowids.
    let names = select.column_names().enumerate();
    let names =
        names.filter(|(_, name)| !name.starts_with("_pyql_dropped_") && *name != "_pyql_rowid");
    let positions: Vec<_> = names.map(|column| column.0).collect();
    let line = |row: &rusqlite::Row<'_>| {
        let values = positions
            .iter()
            .map(|at| row.get::<_, rusqlite::types::Value>(*at));
        Ok(format!("{:?}", values.collect::<Result<Vec<_>, _>>()?))
    };
    let mut rows: Vec<String> = select
        .query_map([], line)
        .and_then(Iterator::collect)
        .expect("rows are readable");
    rows.sort_unstable();
    rows
}

/// The differences between the three replicas of a sandbox that has stopped.
pub(crate) fn differences(data: &Path) -> Vec<String> {
    let first = content(&file(data, 0));
    let mut wrong = Vec::new();
    for replica in 1..3 {
        let other = content(&file(data, replica));
        if first.checksum != other.checksum {
            wrong.push(format!(
                "replica {replica} and replica 0 have different running checksums"
            ));
        }
        for (table, rows) in &first.tables {
            let others = other.tables.get(table);
            if others != Some(rows) {
                let others = others.map(Vec::len);
                let count = rows.len();
                wrong.push(format!(
                    "table {table}: {count} rows in replica 0, {others:?} in replica {replica}, with different content"
                ));
            }
        }
        if first.tables.len() != other.tables.len() {
            wrong.push(format!(
                "replica {replica} and replica 0 have different tables"
            ));
        }
    }
    wrong
}

/// The states of all replicas, ordered by id.
pub(crate) async fn states(client: &Client) -> Vec<String> {
    let asked = "SELECT state FROM pyql.replicas ORDER BY id";
    let rows = client.query(asked, &[]).await.expect("the system answers");
    rows.iter().map(|row| row.get(0)).collect()
}

/// Waits until all three replicas are in sync; `false` if that takes too long.
pub(crate) async fn heals(client: &Client, limit: Duration) -> bool {
    let reached = poll(limit, async || {
        let states = states(client).await;
        if states == ["in_sync"; 3] {
            Ok(())
        } else {
            Err(states.join(", "))
        }
    });
    reached
        .await
        .inspect_err(|error| eprintln!("replicas are {error}"))
        .is_ok()
}

/// The result of a write, as the client knows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Told {
    Done,
    /// The write certainly had no effect.
    Refused,
    Unknown,
}

impl Told {
    pub(crate) fn of<T>(result: &Result<T, tokio_postgres::Error>) -> Told {
        match result {
            Ok(_) => Told::Done,
            Err(error) => match error.code().map(|code| code.code()) {
                Some("08007" | "57P01") | None => Told::Unknown,
                Some(_) => Told::Refused,
            },
        }
    }
}
