//! What a lasting process needs of its machine: memory, threads, descriptors, signals and the service manager.
//!
//! It knows nothing of a cluster. Start with [`event_loop`].

pub mod allocator;
pub mod event_loop;
pub mod exit;
pub mod gauges;
pub mod host_metrics;
pub mod memory;
pub mod notify;
pub mod open_files;
pub mod pid_file;
pub mod process_metrics;
pub mod signals;
pub mod task_count;
pub mod tasks;
pub mod thread_cpu;
pub mod watchdog;
pub mod workers;
