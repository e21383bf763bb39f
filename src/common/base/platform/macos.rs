//! The macOS side of [`platform`](super).

use std::ffi::{CStr, c_int};
use std::fs::File;
use std::io;
use std::os::fd::{AsRawFd, RawFd};
use std::time::Duration;

use super::check;

/// Unlike on Linux, this clock keeps running while the machine sleeps.
pub(super) const BOOT_CLOCK: libc::clockid_t = libc::CLOCK_MONOTONIC;

/// `OPEN_MAX` of `sys/syslimits.h`.
const OPEN_MAX: c_int = 10_240;

pub(super) fn errno_location() -> *mut c_int {
    // SAFETY: the call has no preconditions.
    unsafe { libc::__error() }
}

pub(super) fn resident_bytes() -> Option<u64> {
    footprint_bytes(std::process::id())
}

/// The physical footprint of a process, as Activity Monitor shows it. The resident size would also
/// count mapped files, and pages that the allocator has released.
pub(super) fn footprint_bytes(process: u32) -> Option<u64> {
    // SAFETY: the struct consists of integers, and is the one that this flavor fills.
    unsafe {
        let mut usage: libc::rusage_info_v0 = std::mem::zeroed();
        let target = (&raw mut usage).cast();
        check(libc::proc_pid_rusage(
            process as c_int,
            libc::RUSAGE_INFO_V0,
            target,
        ))
        .ok()?;
        Some(usage.ri_phys_footprint)
    }
}

/// The hard limit of open files is usually "unlimited", but the kernel has a limit of its own.
pub(super) fn open_files_max() -> u64 {
    let mut limit = OPEN_MAX;
    let mut size = size_of::<c_int>();
    let name = c"kern.maxfilesperproc".as_ptr();
    // SAFETY: `limit` has the stated size. If the call fails, it keeps its value.
    unsafe {
        libc::sysctlbyname(
            name,
            (&raw mut limit).cast(),
            &raw mut size,
            std::ptr::null_mut(),
            0,
        )
    };
    limit as u64
}

/// `statvfs` counts blocks in 32 bits here, which is too few for large disks.
pub(super) fn disk_space(path: &CStr) -> Option<[u64; 2]> {
    // SAFETY: the struct consists of integers, for which zero is valid.
    let mut found: libc::statfs = unsafe { std::mem::zeroed() };
    // SAFETY: both pointers outlive the call.
    check(unsafe { libc::statfs(path.as_ptr(), &raw mut found) }).ok()?;
    Some([found.f_bavail, found.f_blocks].map(|blocks| blocks.saturating_mul(found.f_bsize.into())))
}

pub(super) fn allocate(file: &File, length: libc::off_t) -> io::Result<()> {
    let missing = length - file.metadata()?.len() as libc::off_t;
    if missing <= 0 {
        return Ok(());
    }
    let mut request = libc::fstore_t {
        fst_flags: libc::F_ALLOCATEALL,
        fst_posmode: libc::F_PEOFPOSMODE,
        fst_offset: 0,
        fst_length: missing,
        fst_bytesalloc: 0,
    };
    // SAFETY: the file is open, and the pointer is valid for writes.
    match check(unsafe { libc::fcntl(file.as_raw_fd(), libc::F_PREALLOCATE, &raw mut request) }) {
        // Network file systems cannot reserve space.
        Err(error) if error.raw_os_error() != Some(libc::ENOTSUP) => Err(error),
        // Reserving does not change the length.
        _ => file.set_len(length as u64),
    }
}

pub(super) fn lower_priority(_time_slice: Option<Duration>) {
    // SAFETY: the call gets no pointers. If it fails, nothing changes.
    unsafe { libc::pthread_set_qos_class_self_np(libc::qos_class_t::QOS_CLASS_UTILITY, 0) };
}

/// # Safety
///
/// The thread must be neither joined nor detached.
pub(super) unsafe fn cpu_time(thread: libc::pthread_t) -> Option<Duration> {
    // SAFETY: the id is valid. The struct consists of integers, and `count` states its size.
    let info = unsafe {
        let mut info: libc::thread_basic_info = std::mem::zeroed();
        let mut count = libc::THREAD_BASIC_INFO_COUNT;
        let port = libc::pthread_mach_thread_np(thread);
        let flavor = libc::THREAD_BASIC_INFO as libc::thread_flavor_t;
        check(libc::thread_info(
            port,
            flavor,
            (&raw mut info).cast(),
            &raw mut count,
        ))
        .ok()?;
        info
    };
    let duration = |time: libc::time_value_t| {
        Duration::from_secs(time.seconds as u64) + Duration::from_micros(time.microseconds as u64)
    };
    Some(duration(info.user_time) + duration(info.system_time))
}

/// macOS has no such option.
pub(super) fn set_tcp_user_timeout(_: RawFd, _: u32) -> io::Result<()> {
    Ok(())
}

/// macOS has no control groups.
pub(super) fn container_memory_bytes() -> Option<u64> {
    None
}

pub(super) fn container_millicores() -> Option<u64> {
    None
}
