//! Stores rows for the operator in a file of the replica's process. Each line
//! is a JSON object, the newest is the last. The operator may delete the file.

use std::io::{BufRead, Write};
use std::path::{Path, PathBuf};

use parking_lot::Mutex;
use pyql_engine::StorageError;
use pyql_engine::copy::beside;
use pyql_engine::difference::DifferingRows;
use pyql_types::difference::Difference;

/// The number of rows that are kept in memory; older ones remain in the file.
const ROWS_MAX: usize = 2000;

/// A longer file is overwritten.
const FILE_BYTES_MAX: u64 = 16 << 20;

/// The rows in which a replica differed from the copies that replaced it.
pub(super) struct SavedRows {
    path: PathBuf,
    rows: Mutex<Vec<Difference>>,
}

impl SavedRows {
    /// Opens the file whose name is derived from the given path.
    pub(super) fn open(named_after: &Path) -> SavedRows {
        let path = beside(named_after, ".kept");
        let rows = Mutex::new(load(&path));
        SavedRows { path, rows }
    }

    pub(super) fn rows(&self) -> Vec<Difference> {
        self.rows.lock().clone()
    }

    /// Stores the result of a comparison, and returns how many rows differ. This blocks.
    pub(super) fn add(&self, found: DifferingRows) -> Result<u64, StorageError> {
        append(&self.path, &found.rows)?;
        let count = found.rows.len() as u64 + found.more;
        let mut rows = self.rows.lock();
        rows.extend(found.rows);
        let surplus = rows.len().saturating_sub(ROWS_MAX);
        rows.drain(..surplus);
        Ok(count)
    }
}

/// Loads the newest rows of a file, up to the first line that cannot be read.
fn load(path: &Path) -> Vec<Difference> {
    let Ok(file) = std::fs::File::open(path) else {
        return Vec::new();
    };
    let lines = std::io::BufReader::new(file).lines().map_while(Result::ok);
    let mut rows: Vec<Difference> = lines
        .filter_map(|line| serde_json::from_str(&line).ok())
        .collect();
    let surplus = rows.len().saturating_sub(ROWS_MAX);
    rows.drain(..surplus);
    rows
}

fn append(path: &Path, rows: &[Difference]) -> Result<(), StorageError> {
    if rows.is_empty() {
        return Ok(());
    }
    let mut lines = Vec::new();
    for row in rows {
        serde_json::to_writer(&mut lines, row).map_err(failed)?;
        lines.push(b'\n');
    }
    let long = std::fs::metadata(path).is_ok_and(|metadata| metadata.len() > FILE_BYTES_MAX);
    let mut options = std::fs::OpenOptions::new();
    options
        .create(true)
        .write(true)
        .append(!long)
        .truncate(long);
    let mut file = options.open(path).map_err(failed)?;
    file.write_all(&lines)
        .and_then(|()| file.sync_all())
        .map_err(failed)
}

fn failed(error: impl std::fmt::Display) -> StorageError {
    StorageError::failed(format!("kept rows: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_newest_rows_stay_in_memory() {
        let directory = tempfile::tempdir().unwrap();
        let replica = directory.path().join("replica.db");
        let row = |number| Difference {
            noticed: number as i64,
            table: "t".to_owned(),
            held: None,
            agreed: None,
        };
        let mut found = DifferingRows::default();
        found.rows.extend((0..ROWS_MAX + 5).map(row));
        let saved_rows = SavedRows::open(&replica);
        assert_eq!(saved_rows.add(found).unwrap(), ROWS_MAX as u64 + 5);
        for rows in [saved_rows.rows(), SavedRows::open(&replica).rows()] {
            assert_eq!(rows.len(), ROWS_MAX);
            assert_eq!(rows[0], row(5));
        }
    }
}
