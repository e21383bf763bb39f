//! The calls to the operating system that the standard library lacks, for 64-bit Linux and macOS.
//!
//! No other code depends on the operating system; `src/tidy.rs` checks that. `.ci/check-target`
//! type-checks the code for another system.
//!
//! On macOS, `fsync` leaves data in the drive's cache, and only `F_FULLFSYNC` is durable.
//! [`File::sync_all`] and [`File::sync_data`] use it. SQLite uses it only after `PRAGMA fullfsync`
//! or `PRAGMA checkpoint_fullfsync`, so every connection whose syncs matter must set one of them.

#![allow(unsafe_code, reason = "calls the C library")]

#[cfg_attr(target_os = "linux", path = "linux.rs")]
#[cfg_attr(target_os = "macos", path = "macos.rs")]
mod os;
#[cfg(debug_assertions)]
pub mod testing;

#[cfg(not(any(target_os = "linux", target_os = "macos")))]
compile_error!("pyql runs on Linux and macOS. On Windows, use WSL or the container image.");

use std::ffi::{CStr, CString, c_int};
use std::fs::File;
use std::io;
use std::os::fd::RawFd;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::os::unix::thread::JoinHandleExt;
use std::path::Path;
use std::thread::JoinHandle;
use std::time::Duration;

/// The memory that is assumed if none of the limits can be read.
const DEFAULT_MEMORY_BYTES: u64 = 2 << 30;

/// The bytes of memory that this process may use: the minimum of the physical memory, the limits of
/// its control groups and `ulimit -v`.
pub fn machine_bytes() -> u64 {
    // SAFETY: the call gets no pointers.
    let pages = u64::try_from(unsafe { libc::sysconf(libc::_SC_PHYS_PAGES) }).ok();
    let physical = pages.map(|pages| pages.saturating_mul(page_bytes() as u64));
    let known = [
        physical,
        os::container_memory_bytes(),
        soft_limit(libc::RLIMIT_AS),
    ];
    known
        .into_iter()
        .flatten()
        .min()
        .unwrap_or(DEFAULT_MEMORY_BYTES)
}

/// The memory of this process that the kernel cannot take back; `None` if it cannot be read.
pub fn resident_bytes() -> Option<u64> {
    os::resident_bytes()
}

/// The size of a page of memory: 4 KiB on x86, and up to 64 KiB on Arm.
pub fn page_bytes() -> usize {
    // SAFETY: the call gets no pointers.
    unsafe { libc::sysconf(libc::_SC_PAGESIZE) }.max(1) as usize
}

/// Reads a monotonic clock that keeps running while the machine is suspended, so that leases expire.
pub(crate) fn time_since_boot() -> Duration {
    read_clock(os::BOOT_CLOCK).expect("the system has a monotonic clock")
}

fn read_clock(clock: libc::clockid_t) -> Option<Duration> {
    let mut time = libc::timespec {
        tv_sec: 0,
        tv_nsec: 0,
    };
    // SAFETY: the pointer is valid for writes.
    check(unsafe { libc::clock_gettime(clock, &raw mut time) }).ok()?;
    Some(Duration::new(time.tv_sec as u64, time.tv_nsec as u32))
}

/// The number of CPUs that this process may use, which a container's limit can make a fraction.
pub fn cores() -> f64 {
    // This rounds a container's limit down, and also knows to which CPUs the process is bound.
    let whole = std::thread::available_parallelism().map_or(1, usize::from) as f64;
    let limit = os::container_millicores().map(|millicores| millicores.max(1) as f64 / 1000.0);
    limit.filter(|limit| *limit < whole + 1.0).unwrap_or(whole)
}

/// The CPU time that all threads of this process have used.
pub fn process_cpu_time() -> Duration {
    read_clock(libc::CLOCK_PROCESS_CPUTIME_ID).unwrap_or_default()
}

/// The CPU time that a thread has used; `None` once it has finished.
pub(crate) fn cpu_time(thread: &JoinHandle<()>) -> Option<Duration> {
    if thread.is_finished() {
        return None;
    }
    // SAFETY: while its handle exists, a thread is neither joined nor detached.
    unsafe { os::cpu_time(thread.as_pthread_t() as libc::pthread_t) }
}

/// Lowers the scheduling priority of the current thread for good, so that short statements run
/// first. Linux also takes the length of its time slices as a hint.
pub fn lower_priority(time_slice: Option<Duration>) {
    os::lower_priority(time_slice);
}

/// Runs the body of a signal handler, and restores `errno` for the interrupted code.
pub fn preserving_errno(handler: impl FnOnce()) {
    let errno = os::errno_location();
    // SAFETY: `errno` belongs to this thread, and lives as long as the thread.
    let before = unsafe { errno.read() };
    handler();
    // SAFETY: as above.
    unsafe { errno.write(before) };
}

/// Copies received bytes of a socket without consuming them or waiting. Returns 0 at the end of the
/// stream, and fails with `WouldBlock` if nothing has arrived.
pub fn peek(socket: RawFd, buffer: &mut [u8]) -> io::Result<usize> {
    let flags = libc::MSG_PEEK | libc::MSG_DONTWAIT;
    // SAFETY: the buffer is valid for writes of its length.
    let read = unsafe { libc::recv(socket, buffer.as_mut_ptr().cast(), buffer.len(), flags) };
    usize::try_from(read).map_err(|_| io::Error::last_os_error())
}

/// The effective user id of this process; 0 for root.
pub fn user_id() -> u32 {
    // SAFETY: the call has no preconditions.
    unsafe { libc::geteuid() }
}

/// The name of a user, if the system has one for this id.
pub fn user_name(id: u32) -> Option<String> {
    /// The room for the texts of one entry.
    const ENTRY_BYTES: usize = 16 << 10;

    // SAFETY: the structure has only integers and pointers, for which zero is valid.
    let mut entry: libc::passwd = unsafe { std::mem::zeroed() };
    let mut texts = vec![0_u8; ENTRY_BYTES];
    let mut found = std::ptr::null_mut();
    let room = texts.as_mut_ptr().cast();
    // SAFETY: the pointers are valid during the call, and `room` has this size.
    unsafe { libc::getpwuid_r(id, &raw mut entry, room, ENTRY_BYTES, &raw mut found) };
    if found.is_null() {
        return None;
    }
    // SAFETY: the call has succeeded, so the name is a C string in `texts`.
    let name = unsafe { CStr::from_ptr(entry.pw_name) };
    Some(name.to_string_lossy().into_owned())
}

/// Ends a TCP connection whose data stay unacknowledged for this time. Zero is the system's default.
/// Does nothing on macOS.
pub fn set_tcp_user_timeout(socket: RawFd, milliseconds: u32) -> io::Result<()> {
    os::set_tcp_user_timeout(socket, milliseconds)
}

/// Runs `read` while the terminal on standard input does not show what is typed.
pub fn without_echo<T>(read: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
    // SAFETY: the structure has only integers, for which zero is valid.
    let mut shown: libc::termios = unsafe { std::mem::zeroed() };
    // SAFETY: the pointer is valid during the call.
    if unsafe { libc::tcgetattr(libc::STDIN_FILENO, &raw mut shown) } != 0 {
        return Err(io::Error::last_os_error());
    }
    let set = |mode: &libc::termios| {
        // SAFETY: the pointer is valid during the call.
        match unsafe { libc::tcsetattr(libc::STDIN_FILENO, libc::TCSANOW, mode) } {
            0 => Ok(()),
            _ => Err(io::Error::last_os_error()),
        }
    };
    let mut hidden = shown;
    hidden.c_lflag = (hidden.c_lflag & !libc::ECHO) | libc::ECHONL;
    set(&hidden)?;
    let result = read();
    set(&shown).and(result)
}

/// Sets the permission bits that new files of this process do not get.
pub(crate) fn set_umask(mask: u32) {
    // SAFETY: the call gets no pointers.
    unsafe { libc::umask(mask as libc::mode_t) };
}

/// The identity and the size of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FileStatus {
    /// The id of its file system, as in [`MetadataExt::dev`].
    pub device: u64,
    /// Its number within the file system. A file that replaces it has another number.
    pub inode: u64,
    /// Its length in bytes.
    pub size: u64,
}

/// Like [`std::fs::metadata`], but does not ask for times if possible. Once a time was queried,
/// Linux records the exact time of the next write, which makes that write slower.
pub fn file_status(path: &Path) -> io::Result<FileStatus> {
    #[cfg(all(target_os = "linux", target_env = "gnu"))]
    if let Ok(name) = CString::new(path.as_os_str().as_bytes()) {
        let wanted = libc::STATX_INO | libc::STATX_SIZE;
        // SAFETY: the struct consists of integers, and both pointers outlive the call.
        let (code, found) = unsafe {
            let mut found: libc::statx = std::mem::zeroed();
            let code = libc::statx(libc::AT_FDCWD, name.as_ptr(), 0, wanted, &raw mut found);
            (code, found)
        };
        if code == 0 && found.stx_mask & wanted == wanted {
            return Ok(FileStatus {
                device: libc::makedev(found.stx_dev_major, found.stx_dev_minor),
                inode: found.stx_ino,
                size: found.stx_size,
            });
        }
    }
    let found = std::fs::metadata(path)?;
    Ok(FileStatus {
        device: found.dev(),
        inode: found.ino(),
        size: found.size(),
    })
}

/// The free and the total bytes of the file system that contains a path.
pub(crate) fn disk_space(path: &Path) -> Option<[u64; 2]> {
    os::disk_space(&CString::new(path.as_os_str().as_bytes()).ok()?)
}

/// Extends a file to a length, and allocates the disk space for it.
pub(crate) fn allocate(file: &File, bytes: u64) -> io::Result<()> {
    os::allocate(file, bytes.try_into().map_err(io::Error::other)?)
}

/// The maximum size of files that this process writes (`ulimit -f`); `None` without a limit.
pub(crate) fn file_bytes_max() -> Option<u64> {
    soft_limit(libc::RLIMIT_FSIZE)
}

/// Makes writes beyond `ulimit -f` fail instead of terminating the process.
pub(crate) fn ignore_file_size_signal() {
    // SAFETY: the signal is ignored, so no handler of ours runs.
    unsafe { libc::signal(libc::SIGXFSZ, libc::SIG_IGN) };
}

/// Raises the limit of open files as far as allowed, and returns the new limit.
pub(crate) fn raise_open_files_limit() -> io::Result<u64> {
    let before = resource_limit(libc::RLIMIT_NOFILE)?;
    let raised = libc::rlimit {
        rlim_cur: before.rlim_max.min(os::open_files_max()),
        ..before
    };
    // SAFETY: `raised` is only read.
    match unsafe { libc::setrlimit(libc::RLIMIT_NOFILE, &raw const raised) } {
        0 => Ok(raised.rlim_cur),
        _ => Ok(before.rlim_cur),
    }
}

/// The type of the constants `RLIMIT_…`.
#[cfg(target_env = "gnu")]
type Resource = libc::__rlimit_resource_t;
#[cfg(not(target_env = "gnu"))]
type Resource = c_int;

fn resource_limit(resource: Resource) -> io::Result<libc::rlimit> {
    let mut limit = libc::rlimit {
        rlim_cur: 0,
        rlim_max: 0,
    };
    // SAFETY: the pointer is valid for writes.
    check(unsafe { libc::getrlimit(resource, &raw mut limit) })?;
    Ok(limit)
}

fn soft_limit(resource: Resource) -> Option<u64> {
    let limit = resource_limit(resource).ok()?.rlim_cur;
    (limit != libc::RLIM_INFINITY).then_some(limit)
}

/// Converts the result of a call that returns 0 on success.
fn check(code: c_int) -> io::Result<()> {
    match code {
        0 => Ok(()),
        _ => Err(io::Error::last_os_error()),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;

    #[test]
    fn memory_and_disk_space_are_known() {
        let used = std::hint::black_box(vec![1_u8; 8 << 20]);
        assert!((used.len() as u64..machine_bytes()).contains(&resident_bytes().unwrap()));
        let [free, total] = disk_space(&std::env::temp_dir()).unwrap();
        assert!(0 < free && free <= total);
        let usage = testing::process_usage(std::process::id()).unwrap();
        assert!(usage.resident_bytes >= used.len() as u64);
        assert!(usage.open_files >= 3 && usage.threads >= 1);
    }

    #[test]
    fn allocation_extends_a_file() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let metadata = file.as_file().metadata().unwrap();
        for size in [1000, 1 << 20] {
            allocate(file.as_file(), size).unwrap();
            let expected = FileStatus {
                device: metadata.dev(),
                inode: metadata.ino(),
                size,
            };
            assert_eq!(file_status(file.path()).unwrap(), expected);
        }
    }

    #[test]
    fn cpu_time_of_a_busy_thread_grows() {
        let (stop, stopped) = mpsc::channel::<()>();
        let thread = std::thread::spawn(move || {
            while stopped.try_recv() == Err(mpsc::TryRecvError::Empty) {
                std::hint::spin_loop();
            }
        });
        let deadline = time_since_boot() + Duration::from_secs(60);
        while cpu_time(&thread).unwrap() < Duration::from_millis(5) {
            assert!(time_since_boot() < deadline);
            std::thread::sleep(Duration::from_millis(1));
        }
        drop(stop);
        thread.join().unwrap();
    }
}
