//! Writes all rows that a copy destroys in a source to a file, which pyql never deletes.
//!
//! Each line is a JSON object with the table, the source's row, and the row that replaces it.

use std::fs::File;
use std::io::{BufWriter, Write};
use std::path::{Path, PathBuf};

use pyql_base::runtime::Runtime;
use pyql_db_server::connection::Result;
use pyql_db_server::saving::{RowSaver, SavedTable};
use pyql_engine::StorageError;
use pyql_engine::difference::DifferingRows;
use pyql_sqlite::difference::{keep_printed, print};
use pyql_types::Value;
use pyql_types::difference::Difference;

use crate::saved_rows::SavedRows;

/// The directory of the files, beside the other files of an external replica.
pub const SAVED_ROWS_DIRECTORY: &str = "saved-rows";

/// The file of one copy. It is created with the first row.
pub(super) struct SavedFile {
    runtime: Runtime,
    path: PathBuf,
    noticed: i64,
    file: Option<BufWriter<File>>,
    /// The rows for `pyql.differences`.
    shown: DifferingRows,
    is_kept: bool,
}

impl SavedFile {
    /// `beside` is a path in the replica's directory.
    pub(super) fn new(beside: &Path, runtime: &Runtime) -> SavedFile {
        let noticed = runtime.unix_micros();
        let directory = beside.with_file_name(SAVED_ROWS_DIRECTORY);
        SavedFile {
            runtime: runtime.clone(),
            path: directory.join(format!("{noticed}.jsonl")),
            noticed,
            file: None,
            shown: DifferingRows::default(),
            is_kept: false,
        }
    }

    /// Tells the user about the rows that were kept, whether or not the copy has committed.
    pub(super) fn report(mut self, saved_rows: &SavedRows) {
        if !self.is_kept {
            return;
        }
        let shown = std::mem::take(&mut self.shown);
        let rows = shown.rows.len() as u64 + shown.more;
        tracing::warn!(rows, file = %self.path.display(), "the rows that the repair overwrites in the source are saved");
        if let Err(error) = saved_rows.add(shown) {
            tracing::warn!(%error, "pyql.differences lacks the saved rows");
        }
    }

    fn append(&mut self, line: &str) -> std::io::Result<()> {
        let file = match self.file.take() {
            Some(file) => file,
            None => {
                if let Some(directory) = self.path.parent() {
                    std::fs::create_dir_all(directory)?;
                }
                BufWriter::new(File::create_new(&self.path)?)
            }
        };
        self.file.insert(file).write_all(line.as_bytes())
    }

    fn sync(&mut self) -> std::io::Result<()> {
        let Some(file) = &mut self.file else {
            return Ok(());
        };
        file.flush()?;
        file.get_ref().sync_all()?;
        // The directory may be new, too.
        for path in self.path.ancestors().take(2) {
            self.runtime.disk().sync_parent(path)?;
        }
        self.is_kept = true;
        Ok(())
    }

    fn unsaved(&self, error: &std::io::Error) -> StorageError {
        StorageError::failed(format!(
            "the rows that the repair would overwrite cannot be saved in {}: {error}. Remove the cause, and repeat the repair",
            self.path.display()
        ))
    }
}

impl RowSaver for SavedFile {
    fn save(&mut self, table: &SavedTable, held: &[Value], agreed: Option<&[Value]>) -> Result<()> {
        let columns = || table.columns.iter().map(|(name, ty)| (name.as_str(), ty));
        let held = print(columns(), held);
        let agreed = agreed.map(|row| print(columns(), row));
        let line = format!(
            "{{\"table\":{},\"held\":{held},\"agreed\":{}}}\n",
            serde_json::Value::from(table.name.as_str()),
            agreed.as_deref().unwrap_or("null")
        );
        self.append(&line).map_err(|error| self.unsaved(&error))?;
        let difference = Difference {
            noticed: self.noticed,
            table: table.name.clone(),
            held: Some(held),
            agreed,
        };
        keep_printed(&mut self.shown, difference);
        Ok(())
    }

    fn keep(&mut self) -> Result<()> {
        self.sync().map_err(|error| self.unsaved(&error))
    }
}

impl Drop for SavedFile {
    /// The source still has the rows of a copy that was rolled back, and repeated attempts must not
    /// fill the disk.
    fn drop(&mut self) {
        if !self.is_kept && self.file.take().is_some() {
            let _ = std::fs::remove_file(&self.path);
        }
    }
}
