//! Simulates a power loss: remembers how to undo the writes to write-ahead logs since their last sync.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use super::vfs::{Buffer, UnderlyingFile};

/// The offset and the former bytes of each write to each file.
type Unsynced = BTreeMap<PathBuf, Vec<(u64, Vec<u8>)>>;

thread_local! {
    static UNSYNCED: RefCell<Option<Unsynced>> = const { RefCell::new(None) };
}

/// Records the writes of this thread from now on.
pub fn record() {
    UNSYNCED.set(Some(Unsynced::new()));
}

pub(super) fn note_write(path: &str, file: UnderlyingFile<'_>, offset: i64, length: usize) {
    UNSYNCED.with_borrow_mut(|files| {
        if let Some(files) = files.as_mut()
            && path.ends_with("-wal")
        {
            let mut former = vec![0; length];
            // Past the end of the file, it reads zeros.
            let _ = file.read(Buffer::of(&mut former), offset);
            let writes = files.entry(path.into()).or_default();
            writes.push((offset.unsigned_abs(), former));
        }
    });
}

/// Records that all writes to a file are durable.
pub fn note_sync(path: &Path) {
    UNSYNCED.with_borrow_mut(|files| files.as_mut()?.remove(&path.canonicalize().ok()?));
}

/// In the `copy` of a directory, undoes the unsynced writes that `is_lost` chooses, and counts them.
pub fn lose(directory: &Path, copy: &Path, is_lost: impl Fn() -> bool) -> io::Result<usize> {
    let directory = directory.canonicalize()?;
    UNSYNCED.with_borrow(|files| {
        let mut lost = 0;
        for (path, writes) in files.iter().flatten() {
            if let Ok(name) = path.strip_prefix(&directory)
                && let Ok(file) = File::options().write(true).open(copy.join(name))
            {
                let length = file.metadata()?.len();
                for (offset, former) in writes
                    .iter()
                    .rev()
                    .filter(|write| write.0 < length && is_lost())
                {
                    file.write_all_at(former, *offset)?;
                    lost += 1;
                }
            }
        }
        Ok(lost)
    })
}
