//! Checks the file of the logs before SQLite opens it and while it is in use, and adds page
//! checksums to a file of 0.4.

use std::path::Path;
use std::time::Duration;

use pyql_base::error::{Error, Result, SqlState};
use pyql_base::runtime::{Disk, Runtime};
use pyql_vfs::checksum::{self, UNCHECKED_VFS, WalState};
use rusqlite::{Connection, OpenFlags};

use super::Store;
use super::file::{COPY_RESERVE_BYTES, FILE, exists};
use crate::fatal;

/// The bytes that a scrub reads at once, and its pause before each read.
const SCRUB_BYTES: usize = 1 << 20;
const SCRUB_PAUSE: Duration = Duration::from_millis(100);

type Step = std::result::Result<(), Box<dyn std::error::Error>>;

/// Prepares the file in a directory that no process is using. Fails with XX001 if opening the file
/// would drop transactions that were durable.
///
/// `allows_downgrade` says that version 0.4 may have run since the last call. It does not update
/// checksums, so all pages are trusted if one has changed in more than one bit.
pub fn prepare_log_file(disk: &Disk, directory: &Path, allows_downgrade: bool) -> Result<()> {
    pyql_vfs::register().map_err(fatal)?;
    if !exists(disk, directory) {
        return Ok(());
    }
    let path = directory.join(FILE);
    let shown = path.display();
    if checksum::prepare_wal(&path).map_err(fatal)? != WalState::Complete {
        let message = format!("{shown}-wal is damaged, and has later writes that would be lost");
        let hint = "Check the disk, and restore the node; see docs/guides/disaster-recovery.md.";
        return Err(Error::new(SqlState::DATA_CORRUPTED, message).hint(hint));
    }
    match Connection::open(&path).and_then(|it| checksum::is_enabled(&it)) {
        Ok(true) if allows_downgrade => seal(disk, &path)
            .map_err(|error| fatal(format!("{shown} cannot be opened: {error}")))?,
        Ok(false) => {
            let copy = path.with_extension("converted");
            if let Err(error) = convert(disk, &path, &copy) {
                tracing::warn!(%error, "the log has no page checksums until the next start");
                let _ = disk.remove(&copy);
            }
        }
        // Opening the log reports the error.
        Ok(true) | Err(_) => {}
    }
    Ok(())
}

fn seal(disk: &Disk, path: &Path) -> Step {
    empty_wal(path)?;
    // After a crash during the first write, SQLite has just rolled the file back to nothing.
    if disk.length(path)? > 0 && !checksum::is_correctable(path) {
        checksum::seal_file(path)?;
    }
    Ok(())
}

fn empty_wal(path: &Path) -> Step {
    let file = Connection::open_with_flags_and_vfs(path, OpenFlags::default(), UNCHECKED_VFS)?;
    file.pragma_update(None, "fullfsync", true)?;
    let is_busy: bool = file.query_row("PRAGMA wal_checkpoint(TRUNCATE)", [], |row| row.get(0))?;
    if is_busy {
        return Err("another program is using it".into());
    }
    Ok(())
}

/// Replaces the file by a copy with checksums. A crash leaves one of the two complete.
fn convert(disk: &Disk, path: &Path, copy: &Path) -> Step {
    disk.remove(copy)?;
    empty_wal(path)?;
    let needed = disk.length(path)? + COPY_RESERVE_BYTES;
    if disk.available(path).is_some_and(|free| free < needed) {
        return Err("the disk is too full".into());
    }
    let old = Connection::open(path)?;
    checksum::reserve(&old)?;
    old.execute("VACUUM INTO ?1", [copy.to_str()])?;
    drop(old);
    std::fs::File::open(copy)?.sync_all()?;
    // The old write-ahead log must not return beside the new file.
    disk.sync_parent(path)?;
    Ok(disk.rename(copy, path)?)
}

impl Store {
    /// Reads the snapshot and the committed entries from disk. That corrects flipped bits, and
    /// reports other damage while the other members can still replace this log.
    pub(crate) async fn scrub(&self, runtime: &Runtime) {
        let last = self
            .committed()
            .map_or(0, |it| it.index)
            .min(self.durable());
        if let Err(error) = self.snapshot().await {
            return self.note_unreadable(last, &error);
        }
        let mut next = self.first();
        while next <= last {
            runtime.sleep(SCRUB_PAUSE).await;
            match self.stored(next, last, SCRUB_BYTES).await {
                Ok(entries) => next += entries.len() as u64,
                Err(_) if next < self.first() => next = self.first(),
                Err(error) => return self.note_unreadable(next, &error),
            }
        }
    }
}
