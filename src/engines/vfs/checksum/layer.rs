//! Seals pages as SQLite writes them, and verifies them as it reads them.
//!
//! SQLite computes the checksum of a frame before its page is sealed, so this layer computes it
//! again. The write-ahead log thus stays valid for any program.

use std::cell::Cell;
use std::ffi::{CStr, OsStr, c_int};
use std::os::unix::ffi::OsStrExt;
use std::path::PathBuf;

use rusqlite::ffi::{self, sqlite3_int64};

use super::sum::{
    FRAME_HEADER_BYTES, FRAME_NUMBERS, FRAME_SALT, FRAME_SUM, HEADER_BYTES, SUM_BYTES, Sum,
    WAL_HEADER_BYTES, is_page_size, is_sealed, page_bytes, reserves_sum, seal,
};
use super::{EXEMPT, FileId};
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
    /// The header whose page SQLite writes next, and its offset.
    header: Option<(sqlite3_int64, [u8; FRAME_HEADER_BYTES])>,
    /// The end and the checksum of the last frame of this transaction.
    last: Option<(sqlite3_int64, Sum)>,
    /// The offset of the last read.
    read_at: sqlite3_int64,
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
        self.mode = if reserves_sum(first) && !EXEMPT.lock().contains(&self.path) {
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
        if let Mode::Unknown { has_unsealed } = self.mode {
            if offset == 0 {
                self.decide(page);
            } else if !has_unsealed && !is_sealed(page) {
                self.mode = Mode::Unknown { has_unsealed: true };
            }
            if has_unsealed && matches!(self.mode, Mode::On(_)) {
                self.seal_earlier(below, page.len())?;
            }
        }
        if !matches!(self.mode, Mode::On(_)) {
            return self.inner.write(below, page, offset);
        }
        page.clone_into(&mut self.page);
        seal(&mut self.page);
        self.inner.write(below, &self.page, offset)
    }

    /// Seals the pages that were written before the first.
    fn seal_earlier(&mut self, below: UnderlyingFile<'_>, length: usize) -> Io {
        let mut page = vec![0; length];
        for offset in (0..below.size()?).step_by(length) {
            below.read(Buffer::of(&mut page), offset)?;
            seal(&mut page);
            self.inner.write(below, &page, offset)?;
        }
        Ok(())
    }
}

impl Frames {
    fn write_page(
        &mut self,
        (inner, below): (&mut impl FileLayer, UnderlyingFile<'_>),
        page: &[u8],
        offset: sqlite3_int64,
    ) -> Io {
        let start = offset - FRAME_HEADER_BYTES as sqlite3_int64;
        let length = page.len() as sqlite3_int64;
        let last = self.last.take().filter(|it| it.0 == start);
        if let Some((_, mut header)) = self.header.take().filter(|it| it.0 == start) {
            // Without a salt, SQLite computes the checksum at the commit, from the stored page.
            if header[FRAME_SALT] != [0; 8] {
                let mut stored = [0; SUM_BYTES];
                if last.is_none() {
                    let header_end = (start - length).max(WAL_HEADER_BYTES as sqlite3_int64);
                    let at = header_end - SUM_BYTES as sqlite3_int64;
                    inner.read(below, Buffer::of(&mut stored), at)?;
                }
                let before = last.map_or(Sum::in_header(&stored), |it| it.1);
                let sum = before.over(&header[FRAME_NUMBERS]).over(page);
                header[FRAME_SUM].copy_from_slice(&sum.for_header());
                self.last = Some((offset + length, sum));
            }
            inner.write(below, &header, start)?;
        }
        inner.write(below, page, offset)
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
        let name = name
            .strip_suffix(b"-wal")
            .filter(|_| is_wal)
            .unwrap_or(name);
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
        })
    }

    fn attach(&mut self, database: UnderlyingFile<'_>) -> Io {
        self.detect(database)
    }

    fn read(&mut self, below: UnderlyingFile<'_>, buffer: Buffer<'_>, offset: sqlite3_int64) -> Io {
        let is_page = is_page_size(buffer.length() as usize);
        match &mut self.frames {
            Some(frames) => frames.read_at = offset,
            None if is_page => self.detect(below)?,
            None => {}
        }
        let (Mode::On(file), true) = (self.mode, is_page) else {
            return self.inner.read(below, buffer, offset);
        };
        let page = buffer.zeroed();
        let read = self.inner.read(below, Buffer::of(page), offset);
        // SQLite guesses the page size of a file that was empty when it was opened.
        let is_guess = offset == 0 && page_bytes(page).is_some_and(|it| it != page.len());
        if read.is_err_and(|it| it != ffi::SQLITE_IOERR_SHORT_READ) || is_guess || is_sealed(page) {
            return read;
        }
        if file.is_some_and(|it| it.set_damaged(true)) {
            let (path, in_wal) = (self.path.display(), self.frames.is_some());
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
            (None, _) if is_page && !IS_CHECKPOINTING.get() => {
                return self.write_database(below, bytes, offset);
            }
            (Some(frames), Mode::On(_)) if is_page => {
                // Otherwise nothing says when another connection may have written.
                frames.last = frames.last.filter(|_| T::WATCHES_WRITE_LOCK);
                bytes.clone_into(&mut self.page);
                seal(&mut self.page);
                return frames.write_page((&mut self.inner, below), &self.page, offset);
            }
            (Some(frames), Mode::On(_)) if offset > 0 => {
                // SQLite splits a frame only if "powersafe overwrite" is turned off.
                let header = bytes.try_into().map_err(|_| ffi::SQLITE_IOERR_WRITE)?;
                frames.header = Some((offset, header));
                // No page follows if SQLite corrects the checksum of a frame that it has just read.
                if std::mem::take(&mut frames.read_at) != offset {
                    return Ok(());
                }
                frames.last = None;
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
        self.frames = Some(Frames::default());
        self.inner.before_write_unlock(below);
    }

    fn close(&mut self, below: UnderlyingFile<'_>) -> Io {
        self.inner.close(below)
    }

    fn truncate(&mut self, below: UnderlyingFile<'_>, size: sqlite3_int64) -> Io {
        self.inner.truncate(below, size)
    }

    fn sync(&mut self, below: UnderlyingFile<'_>, flags: c_int) -> Io {
        self.inner.sync(below, flags)
    }

    fn size(&mut self, below: UnderlyingFile<'_>) -> Io<sqlite3_int64> {
        self.inner.size(below)
    }

    fn lock(&mut self, below: UnderlyingFile<'_>, level: c_int) -> Io {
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
