//! What the process owes its system: notifications, a PID file, and the limit of open files.

pub(super) mod memory;
pub(super) mod notify;
pub(super) mod open_files;
pub(super) mod pid_file;
