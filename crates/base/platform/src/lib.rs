//! Facts and services of the operating system: what Linux and macOS provide in different ways, listening sockets, and atomic writes of files.
//!
//! The modules of both systems have the same functions. `docs/reference/packages.md` lists what macOS lacks.

#[cfg(target_os = "linux")]
mod control_group;
pub mod disk_wait;
pub mod file;
#[cfg(target_os = "linux")]
mod linux;
#[cfg(target_os = "macos")]
mod macos;
mod memory;
#[cfg(any(target_os = "macos", test))]
mod programs;
pub mod sockets;

#[cfg(target_os = "linux")]
pub use linux::*;
#[cfg(target_os = "macos")]
pub use macos::*;
pub use memory::{MemoryLimit, limits_mappings, memory_limit};

#[cfg(not(any(target_os = "linux", target_os = "macos")))]
compile_error!("only Linux and macOS are supported");

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn uptime_includes_the_time_awake() {
        let awake = time_awake();
        assert!(!awake.is_zero() && awake <= uptime());
    }

    #[test]
    fn the_boot_id_is_a_constant_uuid() {
        let id = boot_id().unwrap();
        assert_eq!(id.len(), 36);
        assert_eq!(boot_id().unwrap(), id);
    }

    #[test]
    fn users_are_found_by_name() {
        assert_eq!((user_id("root"), user_id("roo")), (Some(0), None));
    }
}
