//! The Linux side of [`platform`](super).

use std::ffi::{CStr, c_int};
use std::fs::{self, File};
use std::io;
use std::os::fd::{AsRawFd, RawFd};
use std::path::{Path, PathBuf};
use std::time::Duration;

use super::{check, read_clock};

/// `CLOCK_MONOTONIC` stops while the machine is suspended.
pub(super) const BOOT_CLOCK: libc::clockid_t = libc::CLOCK_BOOTTIME;

/// The nice value of low-priority threads. It was chosen by measurement.
const NICENESS: i32 = 10;

pub(super) fn errno_location() -> *mut c_int {
    // SAFETY: the call has no preconditions.
    unsafe { libc::__errno_location() }
}

pub(super) fn resident_bytes() -> Option<u64> {
    status_bytes("self", "RssAnon:")
}

/// Reads a size from the status file of a process.
pub(super) fn status_bytes(process: &str, label: &str) -> Option<u64> {
    let status = fs::read_to_string(format!("/proc/{process}/status")).ok()?;
    let line = status.lines().find_map(|line| line.strip_prefix(label))?;
    let kib: u64 = line.trim().strip_suffix(" kB")?.parse().ok()?;
    Some(kib << 10)
}

/// The hard limit of open files is the only limit.
pub(super) fn open_files_max() -> u64 {
    u64::MAX
}

pub(super) fn disk_space(path: &CStr) -> Option<[u64; 2]> {
    // SAFETY: the struct consists of integers, for which zero is valid.
    let mut found: libc::statvfs = unsafe { std::mem::zeroed() };
    // SAFETY: both pointers outlive the call.
    check(unsafe { libc::statvfs(path.as_ptr(), &raw mut found) }).ok()?;
    Some([found.f_bavail, found.f_blocks].map(|blocks| blocks.saturating_mul(found.f_frsize)))
}

pub(super) fn allocate(file: &File, length: libc::off_t) -> io::Result<()> {
    // SAFETY: the file is open, and the call gets no pointers.
    match unsafe { libc::posix_fallocate(file.as_raw_fd(), 0, length) } {
        0 => Ok(()),
        code => Err(io::Error::from_raw_os_error(code)),
    }
}

pub(super) fn lower_priority(time_slice: Option<Duration>) {
    // SAFETY: the attributes are plain numbers, of the size that they state, and are only read.
    // If a call fails, nothing changes.
    unsafe {
        let thread = libc::syscall(libc::SYS_gettid) as libc::id_t;
        libc::setpriority(libc::PRIO_PROCESS, thread, NICENESS);
        if let Some(time_slice) = time_slice {
            let attributes = libc::sched_attr {
                size: size_of::<libc::sched_attr>() as u32,
                sched_nice: NICENESS,
                sched_runtime: time_slice.as_nanos() as u64,
                ..std::mem::zeroed()
            };
            libc::syscall(libc::SYS_sched_setattr, 0, &raw const attributes, 0);
        }
    }
}

/// # Safety
///
/// The thread must be neither joined nor detached.
pub(super) unsafe fn cpu_time(thread: libc::pthread_t) -> Option<Duration> {
    let mut clock: libc::clockid_t = 0;
    // SAFETY: the id is valid, and so is the pointer.
    check(unsafe { libc::pthread_getcpuclockid(thread, &raw mut clock) }).ok()?;
    read_clock(clock)
}

pub(super) fn container_memory_bytes() -> Option<u64> {
    memory_limit(Path::new("/"))
}

pub(super) fn container_millicores() -> Option<u64> {
    cpu_limit(Path::new("/"))
}

fn memory_limit(root: &Path) -> Option<u64> {
    cgroup_limit(root, "memory", |folder| {
        number_in(folder, "memory.max", 0).or_else(|| number_in(folder, "memory.limit_in_bytes", 0))
    })
}

fn cpu_limit(root: &Path) -> Option<u64> {
    cgroup_limit(root, "cpu", |folder| {
        let read = |word, v1_file| {
            number_in(folder, "cpu.max", word).or_else(|| number_in(folder, v1_file, 0))
        };
        let quota = read(0, "cpu.cfs_quota_us")?.saturating_mul(1000);
        quota.checked_div(read(1, "cpu.cfs_period_us")?)
    })
}

/// Returns `None` also for `max` and `-1`, which mean that there is no limit.
fn number_in(folder: &Path, file: &str, word: usize) -> Option<u64> {
    let text = fs::read_to_string(folder.join(file)).ok()?;
    text.split_whitespace().nth(word)?.parse().ok()
}

/// The lowest limit of this process's control groups and their parents, in version 1 or 2. The
/// files are looked up below `root`.
fn cgroup_limit(root: &Path, controller: &str, read: fn(&Path) -> Option<u64>) -> Option<u64> {
    let groups = fs::read_to_string(root.join("proc/self/cgroup")).ok()?;
    let mounted = root.join("sys/fs/cgroup");
    let mut least = None;
    for line in groups.lines() {
        let mut parts = line.splitn(3, ':').skip(1);
        let (Some(controllers), Some(group)) = (parts.next(), parts.next()) else {
            continue;
        };
        let top = match controllers {
            "" => mounted.clone(),
            _ if controllers.split(',').any(|name| name == controller) => mounted.join(controller),
            _ => continue,
        };
        // In a container, the path of the group may not be visible. Its limit
        // is then in the top folder.
        let mut folder: PathBuf = top.join(group.trim_start_matches('/'));
        loop {
            least = [least, read(&folder)].into_iter().flatten().min();
            if folder == top || !folder.pop() {
                break;
            }
        }
    }
    least
}

pub(super) fn set_tcp_user_timeout(socket: RawFd, milliseconds: u32) -> io::Result<()> {
    let value = (&raw const milliseconds).cast();
    let size = size_of::<u32>() as libc::socklen_t;
    let option = libc::TCP_USER_TIMEOUT;
    // SAFETY: the pointer is valid for reads of this size during the call.
    check(unsafe { libc::setsockopt(socket, libc::IPPROTO_TCP, option, value, size) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lowest_limit_of_a_cgroup_and_its_parents_applies() {
        let cases = [
            (
                "0::/a/b\n",
                &[("a/memory.max", "1000\n"), ("a/b/memory.max", "max\n")][..],
                Some(1000),
            ),
            ("0::/a\n", &[("memory.max", "700\n")][..], Some(700)),
            ("0::/a\n", &[][..], None),
            ("0::/\n", &[("cpu.max", "max 100\n")][..], None),
            ("0::/\n", &[("cpu.max", "150 100\n")][..], Some(1500)),
            (
                "1:cpu,cpuacct:/\n",
                &[
                    ("cpu/cpu.cfs_quota_us", "25\n"),
                    ("cpu/cpu.cfs_period_us", "100\n"),
                ][..],
                Some(250),
            ),
            (
                "5:cpu:/x\n4:memory:/a\n0::/\n",
                &[
                    ("memory/memory.limit_in_bytes", "9223372036854771712\n"),
                    ("memory/a/memory.limit_in_bytes", "500\n"),
                ][..],
                Some(500),
            ),
        ];
        for (groups, files, expected) in cases {
            let root = tempfile::tempdir().expect("temporary directories can be made");
            let write = |path: PathBuf, text: &str| {
                fs::create_dir_all(path.parent().expect("it has a parent")).expect("a folder");
                fs::write(path, text).expect("a file");
            };
            write(root.path().join("proc/self/cgroup"), groups);
            for (path, text) in files {
                write(root.path().join("sys/fs/cgroup").join(path), text);
            }
            let found = memory_limit(root.path()).or(cpu_limit(root.path()));
            assert_eq!(found, expected, "{groups}");
        }
    }
}
