//! The agent's threads and tasks, and the watchdog over them.

pub(super) mod event_loop;
pub(super) mod http_threads;
pub(super) mod tasks;
pub(super) mod watchdog;
pub(super) mod workers;
