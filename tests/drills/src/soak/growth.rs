//! Samples of what the agents use, and the verdict on whether that has stopped growing.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use harness::{Agent, Cluster};

use super::cluster::{LASTING, poll};

/// Explains the line of a sample.
pub(super) const LEGEND: &str = "minute | each lasting agent: private memory, open files, threads, tasks | kB in the data directories | the store | traffic | fault";

/// The minutes in which growth is expected: tombstones live for 15 minutes, caches fill, and the log waits for its first checkpoints.
const WARM_UP_MINUTES: usize = 30;

/// The shortest period whose peak means something: it has each kind of fault.
const PERIOD_MINUTES_MIN: usize = 10;

/// The growth that any quantity is allowed, in addition to its [slack](Quantity::slack).
const GROWTH_PERCENT_MAX: u64 = 10;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Quantity {
    MemoryKilobytes,
    OpenFiles,
    Threads,
    Tasks,
    /// The size of `raft/`.
    RaftKilobytes,
    /// The size of the rest of a data directory, or of the store.
    DiskKilobytes,
    DiskFiles,
}

impl Quantity {
    /// Returns the step in which the quantity varies without a leak.
    fn slack(self) -> u64 {
        match self {
            // The allocator takes and returns memory in pieces.
            Self::MemoryKilobytes | Self::DiskKilobytes => 512,
            // Pools open connections and start threads when they need them.
            Self::OpenFiles | Self::Tasks => 8,
            Self::Threads => 4,
            // Three segments of the log. Each has its full size from the start, and a truncation opens a new one.
            Self::RaftKilobytes => 51_000,
            Self::DiskFiles => 16,
        }
    }
}

/// The values of each minute, by their agent and quantity.
#[derive(Default)]
pub(super) struct Samples(BTreeMap<(String, Quantity), Vec<u64>>);

impl Samples {
    /// Takes a sample of everything, and returns its line.
    pub(super) fn take(&mut self, cluster: &Cluster) -> Result<String> {
        let mut columns = Vec::new();
        for index in LASTING {
            columns.push(self.take_process(&cluster.agents[index])?);
        }
        let mut sizes = Vec::new();
        for agent in &cluster.agents {
            let (name, data) = (&agent.spec.name, agent.data_dir());
            let (raft, rest) = (size_of_tree(&data.join("raft"), ""), size_of_tree(&data, "raft"));
            if agent.spec.is_server {
                self.push(name, Quantity::RaftKilobytes, raft.bytes / 1000);
            }
            self.push(name, Quantity::DiskKilobytes, rest.bytes / 1000);
            self.push(name, Quantity::DiskFiles, raft.files + rest.files);
            sizes.push(((raft.bytes + rest.bytes) / 1000).to_string());
        }
        // The lists of checksums collect for a day, until the daily reading removes the unused ones.
        let Size { bytes, files } = size_of_tree(&cluster.store(), "checksums");
        self.push("store", Quantity::DiskKilobytes, bytes / 1000);
        self.push("store", Quantity::DiskFiles, files);
        columns.extend([sizes.join(" "), format!("{} kB, {files} files", bytes / 1000)]);
        Ok(columns.join(" | "))
    }

    fn take_process(&mut self, agent: &Agent) -> Result<String> {
        let name = &agent.spec.name;
        let own =
            poll(&format!("{name} answers"), || agent.try_request("GET", "/v1/agent/self", b""))?;
        let own = own.json();
        let tasks = own["Stats"]["runtime"]["goroutines"].as_str().context("no number of tasks")?;
        let process = format!("/proc/{}", agent.process().id());
        let status = std::fs::read_to_string(format!("{process}/status"))?;
        let field = |label: &str| -> Result<u64> {
            let rest = status.lines().find_map(|line| line.strip_prefix(label));
            let number = rest.and_then(|rest| rest.split_whitespace().next());
            Ok(number.with_context(|| format!("{process}/status has no {label}"))?.parse()?)
        };
        // Memory that was swapped out is still in use. The kernel counts in KiB.
        let memory = (field("RssAnon:")? + field("VmSwap:")?) * 1024 / 1000;
        let files = u64::try_from(std::fs::read_dir(format!("{process}/fd"))?.count())?;
        let threads = field("Threads:")?;
        self.push(name, Quantity::MemoryKilobytes, memory);
        self.push(name, Quantity::OpenFiles, files);
        self.push(name, Quantity::Threads, threads);
        self.push(name, Quantity::Tasks, tasks.parse()?);
        Ok(format!("{name} {memory:>5} kB {files:>3} {threads:>2} {tasks:>3}"))
    }

    fn push(&mut self, owner: &str, quantity: Quantity, value: u64) {
        self.0.entry((owner.to_owned(), quantity)).or_default().push(value);
    }

    /// Compares the first third of the time after the warm-up with the last third, and prints both.
    pub(super) fn judge(&self) -> Result<()> {
        let minutes = self.0.values().next().map_or(0, Vec::len);
        let period = minutes.saturating_sub(WARM_UP_MINUTES) / 3;
        if period < PERIOD_MINUTES_MIN {
            let least = WARM_UP_MINUTES + 3 * PERIOD_MINUTES_MIN;
            println!("growth was not judged, which needs at least {least} minutes");
            return Ok(());
        }
        println!("peaks of the {period} minutes after the warm-up, and of the last {period}:");
        let mut grown = Vec::new();
        for ((owner, quantity), values) in &self.0 {
            let early = peak(&values[WARM_UP_MINUTES..][..period]);
            let late = peak(&values[minutes - period..]);
            let limit = early + early * GROWTH_PERCENT_MAX / 100 + quantity.slack();
            let line = format!("{owner} {quantity:?}: {early}, then {late}, at most {limit}");
            println!("  {line}");
            grown.extend((late > limit).then_some(line));
        }
        ensure!(grown.is_empty(), "still growing: {}", grown.join("; "));
        println!("no peak exceeds its limit");
        Ok(())
    }
}

/// Returns the third highest value, so that two outliers don't count.
///
/// A median would jump between the values of a leader and those of a follower.
fn peak(values: &[u64]) -> u64 {
    let mut sorted = values.to_vec();
    sorted.sort_unstable();
    sorted[sorted.len() - 3]
}

#[derive(Default)]
struct Size {
    bytes: u64,
    files: u64,
}

/// Sums the files below a folder, except its entry `without`. Files that vanish meanwhile don't count.
fn size_of_tree(folder: &Path, without: &str) -> Size {
    let mut sum = Size::default();
    let entries = std::fs::read_dir(folder).into_iter().flatten().flatten();
    for entry in entries.filter(|entry| entry.file_name() != without) {
        let size = match entry.metadata() {
            Ok(found) if found.is_dir() => size_of_tree(&entry.path(), ""),
            Ok(found) => Size { bytes: found.len(), files: 1 },
            Err(_) => Size::default(),
        };
        sum.bytes += size.bytes;
        sum.files += size.files;
    }
    sum
}

#[cfg(test)]
mod tests {
    use super::*;

    fn judge(quantity: Quantity, value: impl Fn(u64) -> u64) -> Result<()> {
        let mut samples = Samples::default();
        (1..=120).for_each(|minute| samples.push("s0", quantity, value(minute)));
        samples.judge()
    }

    #[test]
    fn only_lasting_growth_after_the_warm_up_fails() {
        let memory = Quantity::MemoryKilobytes;
        judge(memory, |minute| 4000 + minute.min(25) * 1000).unwrap();
        judge(memory, |minute| if minute > 118 { 90_000 } else { 8000 }).unwrap();
        judge(Quantity::RaftKilobytes, |minute| 20_000 + minute % 7 * 5000).unwrap();
        // A server that leads seldom at first, and mostly at the end.
        judge(Quantity::Tasks, |minute| if minute % 5 == 0 || minute > 80 { 90 } else { 40 })
            .unwrap();
        let error = judge(memory, |minute| 8000 + minute * 50).unwrap_err();
        assert!(error.to_string().contains("s0 MemoryKilobytes"), "{error}");
        judge(Quantity::OpenFiles, |minute| 20 + minute / 4).unwrap_err();
    }
}
