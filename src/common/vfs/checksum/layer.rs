//! Seals pages as SQLite writes them, and verifies them as it reads them.
//!
//! SQLite computes the checksum of a frame before its page is sealed, so this layer computes it
//! again. The write-ahead log thus stays valid for any program. This relies on the order of SQLite 3.55,
//! which writes the page of a frame before its header.

use std::cell::Cell;
use std::ffi::{CStr, OsStr, c_int};
use std::os::unix::ffi::OsStrExt;
use std::path::PathBuf;

use rusqlite::ffi::{self, sqlite3_int64};

use super::seal::{UNNUMBERED, bind, corrected, is_sealed, number_at, reserves_seal, seal};
use super::sum::{
    FRAME_HEADER_BYTES, FRAME_NUMBERS, FRAME_SALT, FRAME_SUM, HEADER_BYTES, SUM_BYTES, Sum,
    WAL_HEADER_BYTES, is_page_size, page_bytes,
};
use super::{CORRECTING, EXEMPT, FileId, report_correction};
use crate::vfs::{Buffer, FileLayer, Io, OpenAction, UnderlyingFile};

thread_local! {
    /// A checkpoint copies a damaged page with its wrong checksum. If it failed instead, the
    /// write-ahead log would grow for ever.
    static IS_CHECKPOINTING: Cell<bool> = const { Cell::new(false) };
}

/// Adds checksums above another layer, which may combine reads or writes of pages.
pub(crate) struct Checked<T> {
    inner: T,
    /// The path of the database.
    path: PathBuf,
    mode: Mode,
    /// Set for a write-ahead log.
    frames: Option<Frames>,
    /// The page that is being written.
    page: Vec<u8>,
    /// The known length of a database to which this connection writes without a write-ahead log.
    written_end: Option<sqlite3_int64>,
}

#[derive(Clone, Copy)]
enum Mode {
    /// The header was not seen yet. SQLite may write the first page of a new file last.
    Unknown {
        has_unsealed: bool,
    },
    On(Option<FileId>),
    Off,
}

#[derive(Default)]
struct Frames {
    /// The offset of the page whose header SQLite may write next.
    page_at: Option<sqlite3_int64>,
    /// The end and the checksum of the last frame of this transaction.
    last: Option<(sqlite3_int64, Sum)>,
    /// The same for this connection's last commit, which saves the next transaction a read. It is
    /// outdated if the log has another end or another salt by then.
    committed: Option<(sqlite3_int64, Sum)>,
    salt: [u8; 8],
}

impl<T: FileLayer> Checked<T> {
    /// Decides by the first page of the database, if that has been written.
    fn detect(&mut self, database: UnderlyingFile<'_>) -> Io {
        let read = |length| {
            let mut bytes = vec![0; length];
            match database.read(Buffer::of(&mut bytes), 0) {
                Ok(()) | Err(ffi::SQLITE_IOERR_SHORT_READ) => Ok(bytes),
                Err(code) => Err(code),
            }
        };
        if matches!(
            self.mode,
            Mode::Unknown {
                has_unsealed: false
            }
        ) {
            let header = read(HEADER_BYTES)?;
            if header != [0; HEADER_BYTES] {
                // A read of exactly one page could pass this layer again, and fail.
                let length = page_bytes(&header).unwrap_or(HEADER_BYTES);
                self.decide(&read(length + 1)?[..length]);
            }
        }
        Ok(())
    }

    fn decide(&mut self, first: &[u8]) {
        self.mode = if reserves_seal(first) && !EXEMPT.lock().contains(&self.path) {
            Mode::On(FileId::of(&self.path))
        } else {
            Mode::Off
        };
    }

    fn write_database(
        &mut self,
        below: UnderlyingFile<'_>,
        page: &[u8],
        offset: sqlite3_int64,
    ) -> Io {
        if IS_CHECKPOINTING.get() {
            self.detect(below)?;
        } else if let Mode::Unknown { has_unsealed } = self.mode {
            if offset == 0 {
                self.decide(page);
            } else if !has_unsealed && !is_sealed(page, number_at(offset as u64, page)) {
                self.mode = Mode::Unknown { has_unsealed: true };
            }
            if has_unsealed && matches!(self.mode, Mode::On(_)) {
                self.seal_earlier(below, page.len())?;
            }
        }
        if !matches!(self.mode, Mode::On(_)) {
            return self.inner.write(below, page, offset);
        }
        if !IS_CHECKPOINTING.get() {
            self.fill_gap(below, offset, page.len())?;
        }
        self.write_sealed(below, page, offset)
    }

    fn write_sealed(
        &mut self,
        below: UnderlyingFile<'_>,
        page: &[u8],
        offset: sqlite3_int64,
    ) -> Io {
        page.clone_into(&mut self.page);
        if !IS_CHECKPOINTING.get() {
            seal(&mut self.page);
        }
        bind(&mut self.page, number_at(offset as u64, page));
        self.inner.write(below, &self.page, offset)
    }

    /// Seals the pages between the end of the file and a new page. Without a write-ahead log, SQLite
    /// does not write a page that it has freed, but may read it.
    fn fill_gap(&mut self, below: UnderlyingFile<'_>, offset: sqlite3_int64, length: usize) -> Io {
        let end = match self.written_end {
            Some(end) if end >= offset => end,
            _ => below.size()?,
        };
        for skipped in (end - end % length as sqlite3_int64..offset).step_by(length) {
            self.write_sealed(below, &vec![0; length], skipped)?;
        }
        self.written_end = Some(end.max(offset + length as sqlite3_int64));
        Ok(())
    }

    /// Seals the pages that were written before the first.
    fn seal_earlier(&mut self, below: UnderlyingFile<'_>, length: usize) -> Io {
        let mut page = vec![0; length];
        for offset in (0..below.size()?).step_by(length) {
            below.read(Buffer::of(&mut page), offset)?;
            self.write_sealed(below, &page, offset)?;
        }
        Ok(())
    }
}

impl Frames {
    /// Writes the header of a frame. For a new frame, SQLite has just written its `page`.
    fn write_header(
        &mut self,
        (inner, below): (&mut impl FileLayer, UnderlyingFile<'_>),
        mut header: [u8; FRAME_HEADER_BYTES],
        start: sqlite3_int64,
        page: &[u8],
    ) -> Io {
        let offset = start + FRAME_HEADER_BYTES as sqlite3_int64;
        let length = page.len() as sqlite3_int64;
        let is_new = self.page_at.take() == Some(offset);
        let last = self.last.take().filter(|last| last.0 == start);
        let committed = self
            .committed
            .take()
            .filter(|committed| committed.0 == start);
        // Without a salt, SQLite computes the checksum at the commit, from the stored page.
        if is_new && header[FRAME_SALT] != [0; 8] {
            let last = if header[FRAME_SALT] == self.salt {
                last.or(committed)
            } else {
                last
            };
            self.salt.copy_from_slice(&header[FRAME_SALT]);
            let mut stored = [0; SUM_BYTES];
            if last.is_none() {
                let header_end = (start - length).max(WAL_HEADER_BYTES as sqlite3_int64);
                let at = header_end - SUM_BYTES as sqlite3_int64;
                inner.read(below, Buffer::of(&mut stored), at)?;
            }
            let before = last.map_or(Sum::in_header(&stored), |last| last.1);
            let sum = before.over(&header[FRAME_NUMBERS]).over(page);
            header[FRAME_SUM].copy_from_slice(&sum.for_header());
            self.last = Some((offset + length, sum));
        }
        inner.write(below, &header, start)
    }
}

impl<T: FileLayer> FileLayer for Checked<T> {
    const WATCHES_WRITE_LOCK: bool = T::WATCHES_WRITE_LOCK;

    fn open(path: Option<&CStr>, flags: c_int) -> OpenAction<Self> {
        let inner = match T::open(path, flags) {
            OpenAction::Layered(inner) => inner,
            OpenAction::Plain => return OpenAction::Plain,
            OpenAction::Fail(code) => return OpenAction::Fail(code),
        };
        let is_wal = flags & ffi::SQLITE_OPEN_WAL != 0;
        let name = path.map(CStr::to_bytes).unwrap_or_default();
        let name = match name.strip_suffix(b"-wal") {
            Some(database) if is_wal => database,
            _ => name,
        };
        OpenAction::Layered(Checked {
            inner,
            path: OsStr::from_bytes(name).into(),
            mode: if is_wal || flags & ffi::SQLITE_OPEN_MAIN_DB != 0 {
                Mode::Unknown {
                    has_unsealed: false,
                }
            } else {
                Mode::Off
            },
            frames: is_wal.then(Frames::default),
            page: Vec::new(),
            written_end: None,
        })
    }

    fn attach(&mut self, database: UnderlyingFile<'_>) -> Io {
        self.detect(database)
    }

    fn read(&mut self, below: UnderlyingFile<'_>, buffer: Buffer<'_>, offset: sqlite3_int64) -> Io {
        let is_page = is_page_size(buffer.length() as usize);
        match &mut self.frames {
            // SQLite reads a frame before it corrects the checksum in its header.
            Some(frames) => frames.page_at = None,
            None if is_page => self.detect(below)?,
            None => {}
        }
        let (Mode::On(file), true) = (self.mode, is_page) else {
            return self.inner.read(below, buffer, offset);
        };
        let page = buffer.zeroed();
        let read = self.inner.read(below, Buffer::of(page), offset);
        // SQLite guesses the page size of a file that was empty when it was opened.
        let is_guess = offset == 0 && page_bytes(page).is_some_and(|bytes| bytes != page.len());
        let in_wal = self.frames.is_some();
        let start = offset as u64;
        // SQLite would take the missing end of a truncated database for zeros.
        if read == Err(ffi::SQLITE_IOERR_SHORT_READ) && !in_wal && offset > 0 {
            return self.written_end.map_or(Err(ffi::SQLITE_CORRUPT), |_| read);
        }
        let number = if in_wal {
            UNNUMBERED
        } else {
            number_at(start, page)
        };
        if read.is_err() || is_guess || is_sealed(page, number) {
            return read;
        }
        let may_correct = CORRECTING.lock().contains(&self.path);
        if may_correct && let Some(intact) = corrected(page, number) {
            report_correction(&self.path, in_wal, start);
            page.copy_from_slice(&intact);
            // Nobody overwrites a page that a snapshot reads. After a failure, the next read tries again.
            let _ = below.write(page, offset);
            return Ok(());
        }
        if file.is_some_and(|file| file.set_damaged(true)) {
            let path = self.path.display();
            tracing::error!(%path, in_wal, offset, "a page has a wrong checksum: check the disk");
        }
        if IS_CHECKPOINTING.get() {
            read
        } else {
            Err(ffi::SQLITE_CORRUPT)
        }
    }

    fn write(&mut self, below: UnderlyingFile<'_>, bytes: &[u8], offset: sqlite3_int64) -> Io {
        let is_page = is_page_size(bytes.len());
        match (&mut self.frames, self.mode) {
            (None, _) if is_page => {
                return self.write_database(below, bytes, offset);
            }
            (Some(frames), Mode::On(_)) if is_page => {
                frames.page_at = Some(offset);
                bytes.clone_into(&mut self.page);
                seal(&mut self.page);
                return self.inner.write(below, &self.page, offset);
            }
            (Some(frames), Mode::On(_)) if offset > 0 => {
                // SQLite splits a frame only if "powersafe overwrite" is turned off.
                let header = bytes.try_into().map_err(|_| ffi::SQLITE_IOERR_WRITE)?;
                // Otherwise nothing says when another connection may have written.
                if !T::WATCHES_WRITE_LOCK {
                    frames.last = None;
                }
                return frames.write_header((&mut self.inner, below), header, offset, &self.page);
            }
            _ => {}
        }
        self.inner.write(below, bytes, offset)
    }

    fn before_control(&mut self, operation: c_int) {
        if matches!(
            operation,
            ffi::SQLITE_FCNTL_CKPT_START | ffi::SQLITE_FCNTL_CKPT_DONE
        ) {
            IS_CHECKPOINTING.set(operation == ffi::SQLITE_FCNTL_CKPT_START);
        }
    }

    fn before_write_unlock(&mut self, below: UnderlyingFile<'_>) {
        if let Some(frames) = &mut self.frames {
            (frames.page_at, frames.last) = (None, None);
        }
        self.inner.before_write_unlock(below);
    }

    fn close(&mut self, below: UnderlyingFile<'_>) -> Io {
        self.inner.close(below)
    }

    fn truncate(&mut self, below: UnderlyingFile<'_>, size: sqlite3_int64) -> Io {
        self.written_end = self.written_end.min(Some(size));
        self.inner.truncate(below, size)
    }

    fn sync(&mut self, below: UnderlyingFile<'_>, flags: c_int) -> Io {
        self.inner.sync(below, flags)?;
        // After frames, SQLite syncs the log only to commit them.
        if T::WATCHES_WRITE_LOCK
            && let Some(frames) = self.frames.as_mut()
        {
            frames.committed = frames.last;
        }
        Ok(())
    }

    fn size(&mut self, below: UnderlyingFile<'_>) -> Io<sqlite3_int64> {
        self.inner.size(below)
    }

    fn lock(&mut self, below: UnderlyingFile<'_>, level: c_int) -> Io {
        // From here on SQLite may skip pages, also before its first write.
        if level == ffi::SQLITE_LOCK_RESERVED {
            self.written_end = Some(0);
        }
        self.inner.lock(below, level)
    }

    fn unlock(&mut self, below: UnderlyingFile<'_>, level: c_int) -> Io {
        self.inner.unlock(below, level)
    }

    fn before_shm_map(&mut self) -> Io {
        self.inner.before_shm_map()
    }

    fn before_shm_lock(&mut self, flags: c_int) -> Io {
        self.inner.before_shm_lock(flags)
    }
}
