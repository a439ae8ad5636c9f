//! The metrics of `telemetry.enable_host_metrics`: memory, processors and the disk of the data directory.
//!
//! Memory and processors come from Linux's `/proc` (proc_meminfo(5), proc_stat(5)). Other systems record neither.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use metrics::gauge;
use scheduler::Priority;

use crate::gauges::to_f64;
use crate::memory::size_field;

/// A processor's ticks as user, nice, system, idle, iowait, irq, softirq and steal. Those of guests are part of the first two.
type Ticks = [u64; 8];

/// The sampler of the host's metrics.
#[derive(Debug)]
pub struct HostMetrics {
    data_dir: Option<PathBuf>,
    /// The ticks of each processor at the last sample.
    ticks: BTreeMap<String, Ticks>,
}

impl HostMetrics {
    /// Returns a sampler that also measures the disk of `data_dir`.
    pub fn new(data_dir: Option<PathBuf>) -> Self {
        Self { data_dir, ticks: BTreeMap::new() }
    }

    /// Records one value of each metric, off the event loop, since a file system may be slow.
    pub async fn sample(&mut self) {
        let data_dir = self.data_dir.clone();
        let before = std::mem::take(&mut self.ticks);
        let work = move || {
            gauge!("consul.host.uptime").set(platform::uptime().as_secs_f64().floor());
            record_memory();
            data_dir.as_deref().into_iter().for_each(record_disk);
            let ticks = parse_ticks(&fs::read_to_string("/proc/stat").unwrap_or_default());
            for (cpu, now) in &ticks {
                // The first sample covers the time since the boot.
                record_processor(cpu, now, before.get(cpu).unwrap_or(&Ticks::default()));
            }
            ticks
        };
        self.ticks = scheduler::offload(Priority::Low, work).await;
    }
}

fn record_memory() {
    let text = fs::read_to_string("/proc/meminfo").unwrap_or_default();
    let fields = ["MemTotal:", "MemAvailable:", "MemFree:", "Buffers:", "Cached:", "SReclaimable:"];
    let [Some(total), Some(available), Some(free), caches @ ..] =
        fields.map(|field| size_field(&text, field).map(to_f64))
    else {
        return;
    };
    let used = total - free - caches.into_iter().flatten().sum::<f64>();
    gauge!("consul.host.memory.total").set(total);
    gauge!("consul.host.memory.available").set(available);
    gauge!("consul.host.memory.free").set(free);
    gauge!("consul.host.memory.used").set(used);
    gauge!("consul.host.memory.used_percent").set(100.0 * used / total);
}

fn record_disk(dir: &Path) {
    let Ok(disk) = rustix::fs::statvfs(dir) else { return };
    let path = || dir.display().to_string();
    let used = disk.f_blocks.saturating_sub(disk.f_bfree);
    let inodes = disk.f_files.saturating_sub(disk.f_ffree);
    let bytes = |blocks: u64| float(blocks) * float(disk.f_frsize);
    gauge!("consul.host.disk.size", "path" => path()).set(bytes(disk.f_blocks));
    gauge!("consul.host.disk.used", "path" => path()).set(bytes(used));
    gauge!("consul.host.disk.available", "path" => path()).set(bytes(disk.f_bavail));
    gauge!("consul.host.disk.used_percent", "path" => path())
        .set(percent(used, used + disk.f_bavail));
    gauge!("consul.host.disk.inodes_percent", "path" => path()).set(percent(inodes, disk.f_files));
}

fn record_processor(cpu: &str, now: &Ticks, before: &Ticks) {
    let [user, system, idle, iowait] = shares(now, before);
    let cpu = || cpu.to_owned();
    gauge!("consul.host.cpu.total", "cpu" => cpu()).set(100.0 - idle);
    gauge!("consul.host.cpu.user", "cpu" => cpu()).set(user);
    gauge!("consul.host.cpu.system", "cpu" => cpu()).set(system);
    gauge!("consul.host.cpu.idle", "cpu" => cpu()).set(idle);
    gauge!("consul.host.cpu.iowait", "cpu" => cpu()).set(iowait);
}

/// Returns the percentages of user, system, idle and iowait between two readings.
fn shares(now: &Ticks, before: &Ticks) -> [f64; 4] {
    let ticks: Ticks = std::array::from_fn(|at| now[at].saturating_sub(before[at]));
    let [user, _, system, idle, iowait, ..] = ticks;
    [user, system, idle, iowait].map(|part| percent(part, ticks.iter().sum()))
}

fn parse_ticks(text: &str) -> BTreeMap<String, Ticks> {
    let parse = |line: &str| {
        let mut words = line.split_whitespace();
        let name = words.next().filter(|name| name.starts_with("cpu") && *name != "cpu")?;
        let ticks: Vec<u64> = words.map_while(|word| word.parse().ok()).collect();
        Some((name.to_owned(), *ticks.first_chunk()?))
    };
    text.lines().filter_map(parse).collect()
}

/// Returns NaN, which is no value, if `whole` is zero.
fn percent(part: u64, whole: u64) -> f64 {
    100.0 * float(part) / float(whole)
}

#[expect(clippy::cast_precision_loss, reason = "a gauge need not be exact beyond 2^53")]
fn float(count: u64) -> f64 {
    count as f64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shares_are_those_since_the_last_reading() {
        let ticks =
            parse_ticks("cpu  9 9 9 9 9 9 9 9 0 0\ncpu0 120 5 10 160 5 0 0 0 7 0\nintr 1 2\n");
        assert_eq!(Vec::from_iter(ticks.keys()), ["cpu0"]);
        assert_eq!(shares(&ticks["cpu0"], &[100, 0, 0, 100, 0, 0, 0, 0]), [20.0, 10.0, 60.0, 5.0]);
    }
}
