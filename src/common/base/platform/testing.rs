//! The calls to the operating system that only tests need.

use std::fs::File;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;

/// The resources that a process holds.
#[derive(Clone, Copy, Debug)]
pub struct ProcessUsage {
    /// Its resident memory. On Linux that includes mapped files.
    pub resident_bytes: u64,
    /// The number of its file descriptors, sockets included.
    pub open_files: u64,
    /// The number of its threads.
    pub threads: u64,
}

/// Measures the process with this id; `None` if it has ended.
pub fn process_usage(process: u32) -> Option<ProcessUsage> {
    #[cfg(target_os = "linux")]
    {
        let count = |part| {
            Some(
                std::fs::read_dir(format!("/proc/{process}/{part}"))
                    .ok()?
                    .count() as u64,
            )
        };
        Some(ProcessUsage {
            resident_bytes: super::os::status_bytes(&process.to_string(), "VmRSS:")?,
            open_files: count("fd")?,
            threads: count("task")?,
        })
    }
    #[cfg(target_os = "macos")]
    {
        /// `PROC_PIDLISTTHREADS` of `sys/proc_info.h`.
        const LIST_THREADS: i32 = 6;
        /// The most descriptors or threads that are counted. An entry of either list has 8 bytes.
        const ENTRIES_MAX: usize = 1 << 16;
        let count = |list| {
            let mut entries = vec![0_u64; ENTRIES_MAX];
            let size = size_of_val(&entries[..]) as i32;
            // SAFETY: the buffer has the stated size.
            let filled = unsafe {
                libc::proc_pidinfo(process as i32, list, 0, entries.as_mut_ptr().cast(), size)
            };
            (filled > 0).then_some(filled as u64 / 8)
        };
        Some(ProcessUsage {
            resident_bytes: super::os::footprint_bytes(process)?,
            open_files: count(libc::PROC_PIDLISTFDS)?,
            threads: count(LIST_THREADS)?,
        })
    }
}

/// A directory whose files are kept in memory, if the system has one.
pub fn memory_directory() -> Option<&'static Path> {
    Some(Path::new("/dev/shm")).filter(|path| path.is_dir())
}

/// Returns `127.0.0.HOST:0`, where other tests do not take a port that was freed. macOS has only
/// `127.0.0.1`.
pub fn private_loopback(host: u8) -> SocketAddr {
    let host = if cfg!(target_os = "linux") { host } else { 1 };
    (Ipv4Addr::new(127, 0, 0, host), 0).into()
}

/// Gives the current thread the highest priority. Has an effect only for root on Linux.
pub fn raise_priority() {
    if cfg!(target_os = "linux") {
        // SAFETY: the call gets no pointers.
        unsafe { libc::setpriority(libc::PRIO_PROCESS, 0, -20) };
    }
}

/// Moves this thread, and what it starts later, to new network and mount namespaces, in which
/// packets are forwarded. Fails except for root on Linux.
pub fn enter_router_namespace() -> io::Result<()> {
    #[cfg(target_os = "linux")]
    {
        // SAFETY: the call gets no pointers, and concerns only this thread.
        super::check(unsafe { libc::unshare(libc::CLONE_NEWNET | libc::CLONE_NEWNS) })?;
        std::fs::write("/proc/sys/net/ipv4/ip_forward", "1")
    }
    #[cfg(not(target_os = "linux"))]
    Err(io::ErrorKind::Unsupported.into())
}

/// Shuts down the ext4 file system that contains a file without flushing its journal, as a power
/// loss would. Fails except for root on Linux.
pub fn shut_down_ext4(file: &File) -> io::Result<()> {
    /// `EXT4_IOC_SHUTDOWN`, and its flag `EXT4_GOING_FLAGS_NOLOGFLUSH`.
    const SHUTDOWN: u32 = 0x8004_587D;
    static WITHOUT_FLUSH: u32 = 2;
    if cfg!(not(target_os = "linux")) {
        return Err(io::ErrorKind::Unsupported.into());
    }
    let file = std::os::fd::AsRawFd::as_raw_fd(file);
    // SAFETY: the descriptor is open, and the flag is only read.
    super::check(unsafe { libc::ioctl(file, SHUTDOWN as _, &raw const WITHOUT_FLUSH) })
}
