//! The measured agent as a child process, and its CPU time and memory from `/proc`.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Write;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use harness::{AgentSpec, Ports};
use serde_json::{Value, json};
use tempfile::TempDir;

use super::Setup;
use super::connection::succeed;
use super::event_loop::{Collector, LoopMetrics};

/// A key that exists on every agent that is ready.
pub(super) const READY_KEY: &str = "/v1/kv/ready";

/// A running agent with its own data directory. Killed when dropped.
#[derive(Debug)]
pub(crate) struct Agent {
    pub(super) inner: harness::Agent,
    pub(crate) address: SocketAddr,
    /// The time from the start of the process to its first accepted write.
    pub(crate) ready_after: Duration,
    /// Removed after the process has ended.
    _folder: TempDir,
    /// Receives the metrics before the process is killed.
    collector: Option<Collector>,
}

/// Reserves the ports of an agent.
pub(super) fn free_ports() -> Ports {
    Ports::free(Ipv4Addr::LOCALHOST)
}

impl Agent {
    /// Starts a single server with these further settings, and waits for its first accepted write.
    pub(super) fn start(setup: &Setup, mut settings: Value) -> Result<Self> {
        settings["server"] = json!(true);
        settings["bootstrap"] = json!(true);
        let start = Instant::now();
        let mut agent = Self::launch(setup, "bench", free_ports(), &settings)?;
        agent.wait_until_ready()?;
        agent.ready_after = start.elapsed();
        Ok(agent)
    }

    /// Like [`Self::start`], with a DNS server, whose address is returned too.
    pub(super) fn start_with_dns(setup: &Setup) -> Result<(Self, SocketAddr)> {
        let [names] = harness::free_ports(Ipv4Addr::LOCALHOST);
        let agent = Self::start(setup, json!({"ports": {"dns": names}}))?;
        Ok((agent, SocketAddr::from((Ipv4Addr::LOCALHOST, names))))
    }

    /// Starts an agent with an empty data directory and these settings, without waiting for it.
    pub(super) fn launch(
        setup: &Setup,
        name: &str,
        ports: Ports,
        settings: &Value,
    ) -> Result<Self> {
        Self::launch_with(setup, name, ports, settings, Vec::new())
    }

    /// Like [`Self::launch`], with further flags.
    pub(super) fn launch_with(
        setup: &Setup,
        name: &str,
        ports: Ports,
        settings: &Value,
        flags: Vec<String>,
    ) -> Result<Self> {
        let folder = TempDir::with_prefix_in("agent-", &setup.scratch)
            .context("creating a data directory")?;
        let spec = AgentSpec::new(&setup.program, name, Ipv4Addr::LOCALHOST, ports);
        let spec = AgentSpec { flags, ..spec }.with(&setup.settings()).with(settings);
        let mut inner = harness::Agent::in_dir(folder.path(), spec);
        inner.try_start()?;
        let (address, collector) = (inner.spec.http(), Some(setup.collector.clone()));
        Ok(Self { inner, address, ready_after: Duration::ZERO, _folder: folder, collector })
    }

    /// Starts a killed agent on its data directory, and waits for its first accepted write.
    pub(super) fn restart(&mut self, setup: &Setup) -> Result<()> {
        let start = Instant::now();
        self.inner.try_start()?;
        self.collector = Some(setup.collector.clone());
        self.wait_until_ready()?;
        self.ready_after = start.elapsed();
        Ok(())
    }

    pub(super) fn data_dir(&self) -> PathBuf {
        self.inner.data_dir()
    }

    pub(super) fn raft_folder(&self) -> PathBuf {
        self.data_dir().join("raft")
    }

    /// Waits for its first accepted write.
    pub(crate) fn wait_until_ready(&mut self) -> Result<()> {
        self.inner.wait_until_answers("PUT", READY_KEY).map(drop)
    }

    /// Collects the metrics of the process and kills it with SIGKILL.
    pub(crate) fn kill(&mut self) {
        if let Some(collector) = self.collector.take()
            && !self.inner.has_exited()
            && self.inner.is_running()
        {
            collector.add(LoopMetrics::scrape(self.address));
        }
        self.inner.kill();
    }

    /// Returns the id of the process.
    pub(super) fn id(&self) -> u32 {
        self.inner.process().id()
    }

    /// Returns the user and system time so far.
    pub(crate) fn cpu(&self) -> Result<Duration> {
        cpu_of(&format!("/proc/{}/stat", self.id()))
    }

    /// Returns the result of short `work` and the agent's CPU time for it. Unlike [`Self::cpu`] it counts nanoseconds
    /// instead of ticks of 10 ms, but omits threads that end in between.
    pub(super) fn cpu_during<T>(&self, work: impl FnOnce() -> Result<T>) -> Result<(T, Duration)> {
        let before = thread_times(self.id())?;
        let result = work()?;
        Ok((result, cpu_since(self.id(), &before)?))
    }

    /// Returns the resident memory in bytes.
    pub(crate) fn memory(&self) -> Result<f64> {
        self.status("VmRSS:")
    }

    /// Returns the peak of the resident memory since [`Self::reset_peak`], in bytes.
    pub(crate) fn peak(&self) -> Result<f64> {
        self.status("VmHWM:")
    }

    pub(crate) fn reset_peak(&self) -> Result<()> {
        let path = format!("/proc/{}/clear_refs", self.id());
        let mut file =
            File::options().write(true).open(&path).with_context(|| format!("opening {path}"))?;
        // proc(5): 5 resets the peak to the current size.
        file.write_all(b"5").with_context(|| format!("writing {path}"))
    }

    fn status(&self, name: &str) -> Result<f64> {
        status_of(self.id(), name)
    }

    /// See [`settle`].
    pub(crate) fn settle(&self) -> Result<()> {
        settle(self.id())
    }

    /// Like [`Self::settle`] with five percent for 50 ms: enough to know that all sent requests are processed.
    pub(super) fn settle_briefly(&self) -> Result<()> {
        const WINDOW: Duration = Duration::from_millis(50);
        let start = Instant::now();
        while start.elapsed() < Duration::from_secs(120) {
            let ((), cpu) = self.cpu_during(|| {
                std::thread::sleep(WINDOW);
                Ok(())
            })?;
            if cpu <= WINDOW / 20 {
                return Ok(());
            }
        }
        bail!("the server is still busy two minutes after the requests")
    }

    pub(crate) fn put(&self, path: &str, body: &[u8]) -> Result<()> {
        succeed(self.address, "PUT", path, body).map(drop)
    }
}

impl Drop for Agent {
    fn drop(&mut self) {
        self.kill();
    }
}

/// Waits until a process has used less than two percent of a core for a second, so that background work such as a
/// checkpoint doesn't count in the next measurement.
pub(super) fn settle(process: u32) -> Result<()> {
    let stat = format!("/proc/{process}/stat");
    let start = Instant::now();
    let mut before = cpu_of(&stat)?;
    while start.elapsed() < Duration::from_secs(120) {
        std::thread::sleep(Duration::from_secs(1));
        let now = cpu_of(&stat)?;
        if now - before <= Duration::from_millis(20) {
            return Ok(());
        }
        before = now;
    }
    bail!("the server is still busy two minutes after the load")
}

/// Returns the CPU time of a process since an earlier result of [`thread_times`], without threads that have ended.
pub(super) fn cpu_since(process: u32, before: &BTreeMap<PathBuf, u64>) -> Result<Duration> {
    // The kernel updates the time of a thread when the thread blocks.
    std::thread::sleep(Duration::from_millis(2));
    let used = |(thread, time): (PathBuf, u64)| {
        time.saturating_sub(before.get(&thread).copied().unwrap_or(0))
    };
    Ok(Duration::from_nanos(thread_times(process)?.into_iter().map(used).sum()))
}

/// Returns the CPU time of each thread of a process, in nanoseconds.
pub(super) fn thread_times(process: u32) -> Result<BTreeMap<PathBuf, u64>> {
    let folder = format!("/proc/{process}/task");
    let mut times = BTreeMap::new();
    for thread in std::fs::read_dir(&folder).with_context(|| format!("listing {folder}"))? {
        let path = thread?.path().join("schedstat");
        // The thread may have ended.
        if let Ok(text) = std::fs::read_to_string(&path) {
            let time = text.split(' ').next().unwrap_or_default();
            times.insert(path, time.parse().context("a schedstat file")?);
        }
    }
    if times.is_empty() {
        bail!("no thread in {folder} has a schedstat file");
    }
    Ok(times)
}

/// Reads a size from the status file of a process, in bytes.
pub(crate) fn status_of(process: u32, name: &str) -> Result<f64> {
    let path = format!("/proc/{process}/status");
    let text = std::fs::read_to_string(&path).with_context(|| format!("reading {path}"))?;
    let line =
        text.lines().find_map(|line| line.strip_prefix(name)).context("a line of the status")?;
    let kilobytes: f64 =
        line.trim().trim_end_matches(" kB").parse().context("a size of the status")?;
    Ok(kilobytes * 1024.0)
}

/// Reads user and system time from the `stat` file of a process or thread.
pub(crate) fn cpu_of(path: &str) -> Result<Duration> {
    let text = std::fs::read_to_string(path).with_context(|| format!("reading {path}"))?;
    // The name in parentheses may contain spaces and parentheses; only numbers follow it.
    let (_, numbers) = text.rsplit_once(')').context("a stat file")?;
    let mut numbers = numbers.split_whitespace().skip(11);
    let mut ticks = 0;
    for _ in 0..2 {
        let number: u64 = numbers.next().context("a stat file")?.parse().context("a stat file")?;
        ticks += number;
    }
    Ok(Duration::from_secs_f64(ticks as f64 / rustix::param::clock_ticks_per_second() as f64))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_cpu_time_of_this_process_is_readable() {
        cpu_of("/proc/self/stat").unwrap();
        assert!(cpu_of("/proc/self/comm").is_err());
    }
}
