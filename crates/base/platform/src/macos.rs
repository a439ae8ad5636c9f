//! macOS: system calls, and system programs where no safe binding exists.

use std::io;
use std::process::Command;
use std::sync::LazyLock;
use std::time::Duration;

use nix::libc::{CLOCK_MONOTONIC_RAW, CLOCK_UPTIME_RAW, clockid_t};
use nix::time::ClockId;
use nix::unistd::User;
use rustix::process::{Resource, Signal, getrlimit};

use crate::programs;

/// The limit on open files that every release of macOS accepts.
const OPEN_MAX: u64 = 10_240;

/// Returns the time since boot, including suspension.
pub fn uptime() -> Duration {
    // `CLOCK_MONOTONIC` follows frequency adjustments, so it would drift against `time_awake`.
    read_clock(CLOCK_MONOTONIC_RAW)
}

/// Returns the time since boot without suspension. Timers use this clock.
pub fn time_awake() -> Duration {
    read_clock(CLOCK_UPTIME_RAW)
}

/// Returns `false`: the states of threads need calls that have no safe binding.
pub(crate) fn has_uninterruptible_thread() -> bool {
    false
}

fn read_clock(id: clockid_t) -> Duration {
    ClockId::from_raw(id).now().expect("macOS has had this clock since 10.12").into()
}

/// Returns an ID that changes with each boot.
pub fn boot_id() -> io::Result<String> {
    sysctl("kern.bootsessionuuid")
}

fn sysctl(name: &str) -> io::Result<String> {
    programs::output(Command::new("/usr/sbin/sysctl").args(["-n", name]))
}

/// Returns the name of the interface of the IPv4 default route, and `true`: here every such route counts as one with a
/// gateway.
pub fn default_interface() -> Option<(String, bool)> {
    let route = programs::output(Command::new("/sbin/route").args(["-n", "get", "default"]));
    programs::route_interface(&route.ok()?).map(|name| (name.to_owned(), true))
}

/// Returns the ID of the user with this name. `/etc/passwd` has only the system's own accounts.
pub fn user_id(name: &str) -> Option<u32> {
    account(name).map(|it| it.0)
}

/// Returns the ids of a user and of its group.
pub fn account(name: &str) -> Option<(u32, u32)> {
    User::from_name(name).ok()?.map(|it| (it.uid.as_raw(), it.gid.as_raw()))
}

/// Returns the highest limit on open files that this process can set.
pub fn open_files_max() -> Option<u64> {
    // The hard limit is usually infinite, but the kernel enforces one of its own.
    let kernel = sysctl("kern.maxfilesperproc").ok().and_then(|text| text.parse().ok());
    let hard = getrlimit(Resource::Nofile).maximum.unwrap_or(u64::MAX);
    Some(hard.min(kernel.unwrap_or(OPEN_MAX)))
}

/// Returns the machine's memory in bytes.
pub(crate) fn machine_memory() -> Option<u64> {
    // It never changes, and reading it starts a program.
    static BYTES: LazyLock<Option<u64>> = LazyLock::new(|| sysctl("hw.memsize").ok()?.parse().ok());
    *BYTES
}

/// Returns nothing, since there are no control groups.
pub(crate) fn control_group_memory() -> Option<u64> {
    None
}

/// Returns 0: the size of the system's shared mappings needs calls that have no safe binding.
pub(crate) fn address_space_overhead() -> u64 {
    0
}

/// Returns whether this process ignores the signal with this number.
pub fn is_signal_ignored(number: i32) -> bool {
    programs::shell_ignores(&mut Command::new("/bin/sh"), number)
}

/// Does nothing, since there are no transparent huge pages.
pub fn allow_huge_pages() {}

/// Fails, because `launchd` adopts all orphans.
pub fn become_subreaper() -> io::Result<()> {
    Err(io::Error::new(io::ErrorKind::Unsupported, "adopting orphaned processes requires Linux"))
}

/// Fails, because the kernel sends no such signal.
pub fn set_parent_death_signal(_: Signal) -> io::Result<()> {
    Err(io::Error::new(io::ErrorKind::Unsupported, "a parent-death signal requires Linux"))
}

/// Fails, since the threads of a process share their user.
pub fn become_user(_: u32, _: u32) -> std::io::Result<()> {
    Err(std::io::ErrorKind::Unsupported.into())
}

/// Returns nothing, since the call that names a mount may hang with it.
pub fn mount_of(_: &std::path::Path) -> Option<(u64, std::path::PathBuf)> {
    None
}
