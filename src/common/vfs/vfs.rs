//! Layers over SQLite's default VFS that change the operations on some files.
//!
//! A layer implements [`FileLayer`] in safe code. This module translates the
//! calls of SQLite, whose interface is described at
//! <https://www.sqlite.org/c3ref/vfs.html>.
//!
//! SAFETY of all functions that SQLite calls: `vfs` was created by
//! [`register`]. `file` has at least `szOsFile` bytes; [`open`] has initialised
//! it, and [`close`] has not been called yet. There is only one call at a time
//! for each file. Buffers have the length that SQLite states.

#![allow(unsafe_code, reason = "implements SQLite's C interface for files")]

use std::ffi::{CStr, c_int, c_void};
use std::marker::PhantomData;

use rusqlite::ffi::{self, sqlite3_file, sqlite3_int64, sqlite3_io_methods, sqlite3_vfs};

/// The number of the writer's lock in the shared memory: <https://sqlite.org/walformat.html>.
const WRITE_LOCK: c_int = 0;

/// The result of a file operation. The error is a result code of SQLite.
pub(crate) type Io<T = ()> = Result<T, c_int>;

/// A layer's state for one open file, and what it does instead of the
/// underlying file's operations. By default they are passed on unchanged.
pub(crate) trait FileLayer: Sized + 'static {
    /// Whether [`FileLayer::before_write_unlock`] is called. Such a layer must open all databases
    /// as [`OpenAction::Layered`], and must not be the default, so that no other one is above it.
    const WATCHES_WRITE_LOCK: bool = false;

    /// Called before a file is opened. `path` is `None` for a temporary file.
    fn open(path: Option<&CStr>, flags: c_int) -> OpenAction<Self>;

    /// Called before a write-ahead log is opened, with the file of its database and all its layers.
    fn attach(&mut self, _database: UnderlyingFile<'_>) -> Io {
        Ok(())
    }

    /// Called before one of the `SQLITE_FCNTL_*` operations.
    fn before_control(&mut self, _operation: c_int) {}

    /// Called before the underlying file is closed, which happens in any case.
    fn close(&mut self, _below: UnderlyingFile<'_>) -> Io {
        Ok(())
    }

    fn read(&mut self, below: UnderlyingFile<'_>, buffer: Buffer<'_>, offset: sqlite3_int64) -> Io {
        below.read(buffer, offset)
    }

    fn write(&mut self, below: UnderlyingFile<'_>, bytes: &[u8], offset: sqlite3_int64) -> Io {
        below.write(bytes, offset)
    }

    fn truncate(&mut self, below: UnderlyingFile<'_>, size: sqlite3_int64) -> Io {
        below.truncate(size)
    }

    fn sync(&mut self, below: UnderlyingFile<'_>, flags: c_int) -> Io {
        below.sync(flags)
    }

    fn size(&mut self, below: UnderlyingFile<'_>) -> Io<sqlite3_int64> {
        below.size()
    }

    fn lock(&mut self, below: UnderlyingFile<'_>, level: c_int) -> Io {
        below.lock(level)
    }

    fn unlock(&mut self, below: UnderlyingFile<'_>, level: c_int) -> Io {
        below.unlock(level)
    }

    /// Called before a part of the shared memory is mapped.
    fn before_shm_map(&mut self) -> Io {
        Ok(())
    }

    /// Called before the shared memory is locked or unlocked.
    fn before_shm_lock(&mut self, _flags: c_int) -> Io {
        Ok(())
    }

    /// Called for a write-ahead log before its connection lets others write to it.
    fn before_write_unlock(&mut self, _below: UnderlyingFile<'_>) {}
}

/// A layer that passes on all operations.
pub(crate) struct Unchanged;

impl FileLayer for Unchanged {
    fn open(path: Option<&CStr>, _flags: c_int) -> OpenAction<Unchanged> {
        path.map_or(OpenAction::Plain, |_| OpenAction::Layered(Unchanged))
    }
}

/// How a layer opens a file.
pub(crate) enum OpenAction<T> {
    /// Opens the file with this layer.
    Layered(T),
    /// Opens the file with the underlying VFS only.
    Plain,
    /// Fails with this result code. Only injected faults do that.
    #[cfg_attr(not(debug_assertions), allow(dead_code))]
    Fail(c_int),
}

/// A buffer of SQLite to read into, which may be uninitialised.
pub struct Buffer<'a> {
    bytes: *mut c_void,
    length: c_int,
    owner: PhantomData<&'a mut [u8]>,
}

impl<'a> Buffer<'a> {
    /// A buffer of at most `c_int::MAX` of these bytes.
    pub fn of(bytes: &'a mut [u8]) -> Buffer<'a> {
        Buffer {
            bytes: bytes.as_mut_ptr().cast(),
            length: c_int::try_from(bytes.len()).unwrap_or(c_int::MAX),
            owner: PhantomData,
        }
    }

    /// Completes a read. Fails unless there are as many bytes as the buffer holds.
    pub fn fill(self, bytes: &[u8]) -> Io {
        if usize::try_from(self.length) != Ok(bytes.len()) {
            return Err(ffi::SQLITE_IOERR_READ);
        }
        // SAFETY: the buffer has this length, and nothing else refers to it.
        unsafe { std::ptr::copy_nonoverlapping(bytes.as_ptr(), self.bytes.cast(), bytes.len()) };
        Ok(())
    }

    /// Initialises the buffer, so that a layer can look at what it reads.
    pub(super) fn zeroed(self) -> &'a mut [u8] {
        let bytes = self.bytes.cast::<u8>();
        let length = self.length as usize;
        // SAFETY: the buffer has this length, and nothing else refers to it.
        unsafe {
            bytes.write_bytes(0, length);
            std::slice::from_raw_parts_mut(bytes, length)
        }
    }

    pub(super) fn length(&self) -> sqlite3_int64 {
        sqlite3_int64::from(self.length)
    }
}

/// The underlying file of a layer's file.
#[derive(Clone, Copy)]
pub struct UnderlyingFile<'a> {
    file: *mut sqlite3_file,
    owner: PhantomData<&'a ()>,
}

/// Calls a method of an underlying file.
macro_rules! call {
    ($below:expr, $method:ident $(, $argument:expr)*) => {
        // SAFETY: the file is open as long as `UnderlyingFile` exists. The underlying
        // VFS has set its methods.
        match unsafe { (*$below.file).pMethods.as_ref() }.and_then(|methods| methods.$method) {
            // SAFETY: the method is the file's own, and each caller passes valid arguments.
            Some(method) => unsafe { method($below.file $(, $argument)*) },
            None => ffi::SQLITE_IOERR,
        }
    };
}

impl UnderlyingFile<'_> {
    /// Fills the buffer with the bytes at `offset`.
    pub fn read(self, buffer: Buffer<'_>, offset: sqlite3_int64) -> Io {
        result(call!(self, xRead, buffer.bytes, buffer.length, offset))
    }

    /// Writes at most `c_int::MAX` bytes.
    pub fn write(self, bytes: &[u8], offset: sqlite3_int64) -> Io {
        let length = c_int::try_from(bytes.len()).map_err(|_| ffi::SQLITE_IOERR_WRITE)?;
        result(call!(self, xWrite, bytes.as_ptr().cast(), length, offset))
    }

    /// Cuts the file to `size` bytes.
    pub fn truncate(self, size: sqlite3_int64) -> Io {
        result(call!(self, xTruncate, size))
    }

    /// Flushes the file to the disk, with SQLite's `SQLITE_SYNC_*` flags.
    pub fn sync(self, flags: c_int) -> Io {
        result(call!(self, xSync, flags))
    }

    /// The length of the file in bytes.
    pub fn size(self) -> Io<sqlite3_int64> {
        let mut size = 0;
        result(call!(self, xFileSize, &raw mut size)).map(|()| size)
    }

    /// Raises the file's lock to one of SQLite's `SQLITE_LOCK_*` levels.
    pub fn lock(self, level: c_int) -> Io {
        result(call!(self, xLock, level))
    }

    pub(super) fn unlock(self, level: c_int) -> Io {
        result(call!(self, xUnlock, level))
    }
}

impl UnderlyingFile<'_> {
    /// Closes the file, which must not be used afterwards.
    unsafe fn close(self) -> Io {
        result(call!(self, xClose))
    }
}

/// Flushes the main file of a connection to the disk. Opening the file for that is no alternative,
/// because closing any descriptor releases the locks that the process has on the file.
pub fn sync_database(connection: &rusqlite::Connection) -> rusqlite::Result<()> {
    let mut file: *mut sqlite3_file = std::ptr::null_mut();
    // SAFETY: the connection is open, and this operation takes the address of a pointer to a file.
    let found = result(unsafe {
        ffi::sqlite3_file_control(
            connection.handle(),
            c"main".as_ptr(),
            ffi::SQLITE_FCNTL_FILE_POINTER,
            (&raw mut file).cast(),
        )
    });
    // The file lives as long as the connection, which no other thread can use meanwhile.
    let owner = PhantomData;
    found
        .and_then(|()| UnderlyingFile { file, owner }.sync(ffi::SQLITE_SYNC_NORMAL))
        .map_err(|code| rusqlite::Error::SqliteFailure(ffi::Error::new(code), None))
}

fn result(code: c_int) -> Io {
    match code {
        ffi::SQLITE_OK => Ok(()),
        code => Err(code),
    }
}

fn code(result: Io) -> c_int {
    result.err().unwrap_or(ffi::SQLITE_OK)
}

/// Registers a layer over the current default VFS. Must be called only once for
/// each name.
pub(crate) fn register<T: FileLayer>(name: &'static CStr, default: bool) -> Result<(), String> {
    assert!(!(default && T::WATCHES_WRITE_LOCK), "it must stay on top");
    // SAFETY: SQLite initialises itself in these calls. The default VFS and the
    // leaked copy with its name are never freed.
    unsafe {
        let real = ffi::sqlite3_vfs_find(std::ptr::null());
        if real.is_null() {
            return Err("SQLite has no default VFS".to_owned());
        }
        let mut ours = *real;
        ours.szOsFile += HEAD as c_int;
        ours.pNext = std::ptr::null_mut();
        ours.zName = name.as_ptr();
        ours.pAppData = real.cast();
        ours.xOpen = Some(open::<T>);
        let ours = Box::leak(Box::new(ours));
        match ffi::sqlite3_vfs_register(ours, c_int::from(default)) {
            ffi::SQLITE_OK => Ok(()),
            code => Err(format!("SQLite takes no VFS: {code}")),
        }
    }
}

/// The beginning of a file of a layer. The file of the underlying VFS follows
/// it.
#[repr(C)]
struct Layered<T> {
    methods: *const sqlite3_io_methods,
    layer: *mut T,
    /// For a layer that watches the write lock: the open write-ahead log of a database, and the
    /// reverse. Otherwise null.
    partner: *mut Layered<T>,
}

/// The offset of the underlying file, which does not depend on `T`.
const HEAD: usize = size_of::<Layered<()>>();

impl<T: FileLayer> Layered<T> {
    const METHODS: &'static sqlite3_io_methods = &sqlite3_io_methods {
        iVersion: 2,
        xClose: Some(close::<T>),
        xRead: Some(read::<T>),
        xWrite: Some(write::<T>),
        xTruncate: Some(truncate::<T>),
        xSync: Some(sync::<T>),
        xFileSize: Some(file_size::<T>),
        xLock: Some(lock::<T>),
        xUnlock: Some(unlock::<T>),
        xCheckReservedLock: Some(check_reserved_lock),
        xFileControl: Some(file_control::<T>),
        xSectorSize: Some(sector_size),
        xDeviceCharacteristics: Some(device_characteristics),
        xShmMap: Some(shm_map::<T>),
        xShmLock: Some(shm_lock::<T>),
        xShmBarrier: Some(shm_barrier),
        xShmUnmap: Some(shm_unmap),
        xFetch: None,
        xUnfetch: None,
    };
}

/// The underlying file of a layer's file.
unsafe fn below<'a>(file: *mut sqlite3_file) -> UnderlyingFile<'a> {
    // SAFETY: it follows the head of this file; `szOsFile` has room for both.
    let file = unsafe { file.cast::<u8>().add(HEAD).cast() };
    UnderlyingFile {
        file,
        owner: PhantomData,
    }
}

unsafe fn parts<'a, T: FileLayer>(file: *mut sqlite3_file) -> (&'a mut T, UnderlyingFile<'a>) {
    // SAFETY: `open` has created the layer, and only `close` drops it.
    unsafe { (&mut *(*file.cast::<Layered<T>>()).layer, below(file)) }
}

unsafe extern "C" fn open<T: FileLayer>(
    vfs: *mut sqlite3_vfs,
    name: ffi::sqlite3_filename,
    file: *mut sqlite3_file,
    flags: c_int,
    out: *mut c_int,
) -> c_int {
    // SAFETY: see above. A file name ends with a zero byte.
    unsafe {
        (*file).pMethods = std::ptr::null();
        let real = (*vfs).pAppData.cast::<sqlite3_vfs>();
        let Some(open_real) = (*real).xOpen else {
            return ffi::SQLITE_CANTOPEN;
        };
        let path = (!name.is_null()).then(|| CStr::from_ptr(name));
        let mut layer = match T::open(path, flags) {
            OpenAction::Layered(layer) => layer,
            // Its write-ahead log would take it for a layered file.
            OpenAction::Plain if T::WATCHES_WRITE_LOCK && flags & ffi::SQLITE_OPEN_MAIN_DB != 0 => {
                return ffi::SQLITE_MISUSE;
            }
            OpenAction::Plain => return open_real(real, name, file, flags, out),
            OpenAction::Fail(code) => return code,
        };
        if flags & ffi::SQLITE_OPEN_WAL != 0 {
            let database = UnderlyingFile {
                file: ffi::sqlite3_database_file_object(name),
                owner: PhantomData,
            };
            if let Err(code) = layer.attach(database) {
                return code;
            }
        }
        let below = below(file);
        (*below.file).pMethods = std::ptr::null();
        let code = open_real(real, name, below.file, flags, out);
        if code != ffi::SQLITE_OK {
            // A file that was not opened must be closed if it has methods.
            let _ = below.close();
            return code;
        }
        let layered = file.cast::<Layered<T>>();
        (*layered).layer = Box::into_raw(Box::new(layer));
        (*layered).methods = Layered::<T>::METHODS;
        (*layered).partner = std::ptr::null_mut();
        if T::WATCHES_WRITE_LOCK && flags & ffi::SQLITE_OPEN_WAL != 0 {
            let database = ffi::sqlite3_database_file_object(name).cast::<Layered<T>>();
            (*database).partner = layered;
            (*layered).partner = database;
        }
        code
    }
}

unsafe extern "C" fn close<T: FileLayer>(file: *mut sqlite3_file) -> c_int {
    // SAFETY: see above. The file is not used after this call.
    unsafe {
        let (layer, below) = parts::<T>(file);
        if let Some(partner) = (*file.cast::<Layered<T>>()).partner.as_mut() {
            partner.partner = std::ptr::null_mut();
        }
        let finished = layer.close(below);
        drop(Box::from_raw(layer));
        let closed = below.close();
        (*file).pMethods = std::ptr::null();
        code(finished.and(closed))
    }
}

unsafe extern "C" fn read<T: FileLayer>(
    file: *mut sqlite3_file,
    bytes: *mut c_void,
    length: c_int,
    offset: sqlite3_int64,
) -> c_int {
    let buffer = Buffer {
        bytes,
        length,
        owner: PhantomData,
    };
    // SAFETY: see above.
    let (layer, below) = unsafe { parts::<T>(file) };
    code(layer.read(below, buffer, offset))
}

unsafe extern "C" fn write<T: FileLayer>(
    file: *mut sqlite3_file,
    bytes: *const c_void,
    length: c_int,
    offset: sqlite3_int64,
) -> c_int {
    // SAFETY: see above. `bytes` has `length` bytes.
    let (parts, bytes) = unsafe {
        let bytes = std::slice::from_raw_parts(bytes.cast::<u8>(), length as usize);
        (parts::<T>(file), bytes)
    };
    code(parts.0.write(parts.1, bytes, offset))
}

unsafe extern "C" fn truncate<T: FileLayer>(file: *mut sqlite3_file, size: sqlite3_int64) -> c_int {
    // SAFETY: see above.
    let (layer, below) = unsafe { parts::<T>(file) };
    code(layer.truncate(below, size))
}

unsafe extern "C" fn sync<T: FileLayer>(file: *mut sqlite3_file, flags: c_int) -> c_int {
    // SAFETY: see above.
    let (layer, below) = unsafe { parts::<T>(file) };
    code(layer.sync(below, flags))
}

unsafe extern "C" fn file_size<T: FileLayer>(
    file: *mut sqlite3_file,
    size: *mut sqlite3_int64,
) -> c_int {
    // SAFETY: see above. `size` is a valid address.
    unsafe {
        let (layer, below) = parts::<T>(file);
        code(layer.size(below).map(|found| *size = found))
    }
}

unsafe extern "C" fn lock<T: FileLayer>(file: *mut sqlite3_file, level: c_int) -> c_int {
    // SAFETY: see above.
    let (layer, below) = unsafe { parts::<T>(file) };
    code(layer.lock(below, level))
}

unsafe extern "C" fn unlock<T: FileLayer>(file: *mut sqlite3_file, level: c_int) -> c_int {
    // SAFETY: see above.
    let (layer, below) = unsafe { parts::<T>(file) };
    code(layer.unlock(below, level))
}

unsafe extern "C" fn check_reserved_lock(file: *mut sqlite3_file, held: *mut c_int) -> c_int {
    // SAFETY: see above.
    let below = unsafe { below(file) };
    call!(below, xCheckReservedLock, held)
}

unsafe extern "C" fn file_control<T: FileLayer>(
    file: *mut sqlite3_file,
    operation: c_int,
    argument: *mut c_void,
) -> c_int {
    // SAFETY: see above.
    let (layer, below) = unsafe { parts::<T>(file) };
    layer.before_control(operation);
    call!(below, xFileControl, operation, argument)
}

unsafe extern "C" fn sector_size(file: *mut sqlite3_file) -> c_int {
    // SAFETY: see above.
    let below = unsafe { below(file) };
    call!(below, xSectorSize)
}

unsafe extern "C" fn device_characteristics(file: *mut sqlite3_file) -> c_int {
    // SAFETY: see above.
    let below = unsafe { below(file) };
    let offered = call!(below, xDeviceCharacteristics);
    // Only whole pages can be verified.
    offered & !ffi::SQLITE_IOCAP_SUBPAGE_READ
}

unsafe extern "C" fn shm_map<T: FileLayer>(
    file: *mut sqlite3_file,
    page: c_int,
    size: c_int,
    extend: c_int,
    out: *mut *mut c_void,
) -> c_int {
    // SAFETY: see above. `out` is a valid address.
    let (layer, below) = unsafe {
        *out = std::ptr::null_mut();
        parts::<T>(file)
    };
    match layer.before_shm_map() {
        Ok(()) => call!(below, xShmMap, page, size, extend, out),
        Err(code) => code,
    }
}

unsafe extern "C" fn shm_lock<T: FileLayer>(
    file: *mut sqlite3_file,
    offset: c_int,
    count: c_int,
    flags: c_int,
) -> c_int {
    // SAFETY: see above. A partner is open, and belongs to the same connection.
    let (layer, below) = unsafe {
        let log = (*file.cast::<Layered<T>>()).partner;
        if !log.is_null() && offset == WRITE_LOCK && flags & ffi::SQLITE_SHM_UNLOCK != 0 {
            let (layer, below) = parts::<T>(log.cast());
            layer.before_write_unlock(below);
        }
        parts::<T>(file)
    };
    match layer.before_shm_lock(flags) {
        Ok(()) => call!(below, xShmLock, offset, count, flags),
        Err(code) => code,
    }
}

unsafe extern "C" fn shm_barrier(file: *mut sqlite3_file) {
    // SAFETY: see above.
    unsafe {
        let real = below(file).file;
        if let Some(barrier) = (*real)
            .pMethods
            .as_ref()
            .and_then(|methods| methods.xShmBarrier)
        {
            barrier(real);
        }
    }
}

unsafe extern "C" fn shm_unmap(file: *mut sqlite3_file, delete: c_int) -> c_int {
    // SAFETY: see above.
    let below = unsafe { below(file) };
    call!(below, xShmUnmap, delete)
}
