//! The metrics that Prometheus expects of every process ("Writing client libraries", on process metrics).

use std::fs;
use std::time::{Duration, SystemTime};

use rustix::time::{ClockId, clock_gettime};
use scheduler::Priority;

use crate::gauges::{to_f64, unix_seconds};
use crate::{memory, open_files};

/// Records those that this system provides.
pub async fn sample(started: SystemTime) {
    let cpu = Duration::try_from(clock_gettime(ClockId::ProcessCPUTime)).ok();
    for (name, value) in [
        ("process_cpu_seconds_total", cpu.map(|cpu| cpu.as_secs_f64())),
        ("process_start_time_seconds", Some(unix_seconds(started).floor())),
        ("process_resident_memory_bytes", memory::status_field("VmRSS:").map(to_f64)),
        ("process_virtual_memory_bytes", memory::status_field("VmSize:").map(to_f64)),
        ("process_max_fds", Some(to_f64(open_files::limit()))),
        ("process_open_fds", count_open_files().await.map(to_f64)),
    ] {
        if let Some(value) = value {
            metrics::gauge!(name).set(value);
        }
    }
}

/// Since Linux 6.2 the size of the directory is the count. Listing it takes long with many connections.
async fn count_open_files() -> Option<usize> {
    const DIRECTORY: &str = "/proc/self/fd";
    match fs::metadata(DIRECTORY).ok()?.len() {
        0 => {
            scheduler::offload(Priority::Low, || Some(fs::read_dir(DIRECTORY).ok()?.count())).await
        }
        count => count.try_into().ok(),
    }
}
