//! Linux: system calls and `/proc`.

use std::fs::{self, File};
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use rustix::process::{self, Resource, Signal};
use rustix::time::{ClockId, clock_gettime};

/// Returns the time since boot, including suspension.
pub fn uptime() -> Duration {
    clock_gettime(ClockId::Boottime).try_into().unwrap_or_default()
}

/// Returns the time since boot without suspension. Timers use this clock.
pub fn time_awake() -> Duration {
    clock_gettime(ClockId::Monotonic).try_into().unwrap_or_default()
}

/// Returns an ID that changes with each boot.
pub fn boot_id() -> io::Result<String> {
    Ok(fs::read_to_string("/proc/sys/kernel/random/boot_id")?.trim().to_owned())
}

/// Returns the name of the interface of the IPv4 default route, and whether the route has a gateway.
///
/// A route with a gateway precedes those without, whatever their metrics.
pub fn default_interface() -> Option<(String, bool)> {
    // The kernel lists default routes first, by metric.
    const SIZE_MAX: u64 = 64 << 10;
    const ZERO: &str = "00000000";
    let routes = io::read_to_string(File::open("/proc/net/route").ok()?.take(SIZE_MAX)).ok()?;
    let defaults = routes.lines().filter_map(|line| {
        match line.split_whitespace().collect::<Vec<_>>()[..] {
            // The destination and the mask are zero.
            [name, ZERO, gateway, _, _, _, _, ZERO, ..] => Some((name.to_owned(), gateway != ZERO)),
            _ => None,
        }
    });
    defaults.min_by_key(|(_, has_gateway)| !has_gateway)
}

/// Returns the ID of the user with this name.
pub fn user_id(name: &str) -> Option<u32> {
    account(name).map(|it| it.0)
}

/// Returns the ids of a local user and of its group.
pub fn account(name: &str) -> Option<(u32, u32)> {
    // Bounds the read; real passwd files are far smaller.
    const SIZE_MAX: u64 = 16 << 20;
    let mut accounts = Vec::new();
    File::open("/etc/passwd").ok()?.take(SIZE_MAX).read_to_end(&mut accounts).ok()?;
    String::from_utf8_lossy(&accounts).lines().find_map(|line| {
        let mut fields = line.split(':');
        (fields.next() == Some(name))
            .then(|| fields.nth(1)?.parse().ok().zip(fields.next()?.parse().ok()))?
    })
}

/// Returns the highest limit on open files that this process can set; `None` means unlimited.
pub fn open_files_max() -> Option<u64> {
    process::getrlimit(Resource::Nofile).maximum
}

/// Returns the machine's memory in bytes.
pub(crate) fn machine_memory() -> Option<u64> {
    let machine = rustix::system::sysinfo();
    u64::try_from(u128::from(machine.totalram) * u128::from(machine.mem_unit)).ok()
}

/// Returns the memory limit of this process's control group in bytes.
pub(crate) fn control_group_memory() -> Option<u64> {
    crate::control_group::memory(Path::new("/"))
}

/// Returns the bytes of address space that can't hold data: the program, its libraries, and a rest that is too small for
/// an arena of the allocator.
pub(crate) fn address_space_overhead() -> u64 {
    const LIBRARIES_AND_REST: u64 = 72 << 20;
    fs::metadata("/proc/self/exe").map_or(0, |program| program.len()) + LIBRARIES_AND_REST
}

/// Returns whether this process ignores the signal with this number.
pub fn is_signal_ignored(number: i32) -> bool {
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    let mask = mask.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok()).unwrap_or(0);
    // The lowest bit is signal 1.
    (1..=64).contains(&number) && mask >> (number - 1) & 1 == 1
}

/// Returns whether a thread of this process is in state `D` of proc_pid_stat(5), as it is while a local disk works for it.
pub(crate) fn has_uninterruptible_thread() -> bool {
    let threads = fs::read_dir("/proc/self/task").into_iter().flatten().flatten();
    let mut stats =
        threads.filter_map(|thread| fs::read_to_string(thread.path().join("stat")).ok());
    stats.any(|stat| stat.rsplit_once(')').is_some_and(|(_, rest)| rest.starts_with(" D")))
}

/// Lifts a ban on transparent huge pages, for this process and the programs that it starts. The system's policy then applies.
pub fn allow_huge_pages() {
    // A kernel or a sandbox that refuses this call has also refused the ban.
    let _ = rustix::thread::disable_transparent_huge_pages(false);
}

/// Makes this process the parent of its orphaned descendants.
pub fn become_subreaper() -> io::Result<()> {
    Ok(process::set_child_subreaper(Some(process::getpid()))?)
}

/// Requests a signal for when the thread that started this process ends.
pub fn set_parent_death_signal(signal: Signal) -> io::Result<()> {
    Ok(process::set_parent_process_death_signal(Some(signal))?)
}

/// Makes the calling thread that of another user, for good. Only root may.
pub fn become_user(user: u32, group: u32) -> io::Result<()> {
    use rustix::thread::{Gid, Uid, set_thread_gid, set_thread_groups, set_thread_res_uid};
    // A user namespace may forbid this call.
    let _ = set_thread_groups(&[]);
    set_thread_gid(Gid::from_raw(group))?;
    // The real user stays, or the other one could send signals to this process.
    Ok(set_thread_res_uid(Uid::ROOT, Uid::from_raw(user), Uid::ROOT)?)
}

/// Returns the ID and the mount point of the file system that has an absolute path. It follows no link, and so never hangs.
pub fn mount_of(path: &Path) -> Option<(u64, PathBuf)> {
    // proc_pid_mountinfo(5). Of several mounts at one point, the last is visible.
    let table = fs::read("/proc/self/mountinfo").ok()?;
    let table = String::from_utf8_lossy(&table);
    let mounts = table.lines().filter_map(|line| {
        let mut fields = line.split(' ');
        Some((fields.next()?.parse().ok()?, PathBuf::from(fields.nth(3)?.replace(r"\040", " "))))
    });
    mounts.filter(|(_, point)| path.starts_with(point)).max_by_key(|(_, it)| it.as_os_str().len())
}
