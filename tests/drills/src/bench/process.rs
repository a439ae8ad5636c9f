//! The measured agent as a child process, and its CPU time and memory from `/proc`.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Write;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use tempfile::TempDir;

use super::Setup;
use super::connection::{once, succeed};
use super::event_loop::{Collector, LoopMetrics};

/// A key that exists on every agent that is ready.
pub(super) const READY_KEY: &str = "/v1/kv/ready";

/// A running agent with its own data directory. Killed when dropped.
#[derive(Debug)]
pub(crate) struct Agent {
    child: Child,
    pub(crate) address: SocketAddr,
    /// The time from the start of the process to its first accepted write.
    pub(crate) ready_after: Duration,
    pub(super) ports: Ports,
    folder: TempDir,
    /// Receives the metrics before the process is killed.
    collector: Option<Collector>,
}

/// The ports of one agent.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Ports {
    http: u16,
    server: u16,
    serf: u16,
    wan: u16,
    /// The port for commands, which only the original opens.
    rpc: u16,
}

impl Ports {
    /// Finds free ports for N agents.
    pub(crate) fn free<const N: usize>() -> Result<[Self; N]> {
        let mut ports = [const { [0; 5] }; N];
        let found = free_ports(N * 5)?;
        for (at, port) in found.into_iter().enumerate() {
            ports[at / 5][at % 5] = port;
        }
        Ok(ports.map(|[http, server, serf, wan, rpc]| Self { http, server, serf, wan, rpc }))
    }

    /// Returns the address of LAN gossip.
    pub(crate) fn serf(self) -> String {
        format!("{}:{}", Ipv4Addr::LOCALHOST, self.serf)
    }

    /// Returns the address of WAN gossip.
    pub(super) fn wan(self) -> String {
        format!("{}:{}", Ipv4Addr::LOCALHOST, self.wan)
    }

    /// Returns the address of server RPC, as `/v1/status/leader` shows it.
    pub(crate) fn server(self) -> String {
        format!("{}:{}", Ipv4Addr::LOCALHOST, self.server)
    }
}

impl Agent {
    /// Starts a single server with these further settings, and waits for its first accepted write.
    pub(super) fn start(setup: &Setup, mut settings: Value) -> Result<Self> {
        let [ports] = Ports::free()?;
        settings["server"] = json!(true);
        settings["bootstrap"] = json!(true);
        let start = Instant::now();
        let mut agent = Self::launch(setup, "bench", ports, &settings)?;
        agent.wait_until_ready(start)?;
        agent.ready_after = start.elapsed();
        Ok(agent)
    }

    /// Like [`Self::start`], with a DNS server, whose address is returned too.
    pub(super) fn start_with_dns(setup: &Setup) -> Result<(Self, SocketAddr)> {
        let [names] = free_ports(1)?[..] else {
            bail!("found no free port");
        };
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
        let folder = TempDir::with_prefix_in("agent-", &setup.scratch)
            .context("creating a data directory")?;
        let Ports { http, server, serf, wan, rpc } = ports;
        let mut all = json!({
            "node_name": name,
            "log_level": "warn",
            "disable_update_check": true,
            "bind_addr": "127.0.0.1",
            "client_addr": "127.0.0.1",
            "data_dir": folder.path().join("data"),
            "ports": {"http": http, "server": server, "serf_lan": serf, "serf_wan": wan, "rpc": rpc, "dns": -1},
        });
        for (name, value) in settings.as_object().into_iter().flatten() {
            match (all[name].as_object_mut(), value.as_object()) {
                (Some(group), Some(more)) => group.extend(more.clone()),
                _ => all[name] = value.clone(),
            }
        }
        setup.release.adapt(&mut all);
        let configuration = folder.path().join("agent.json");
        std::fs::write(&configuration, all.to_string()).context("writing the configuration")?;
        Ok(Self {
            child: spawn(&setup.program, folder.path())?,
            address: SocketAddr::from((Ipv4Addr::LOCALHOST, http)),
            ready_after: Duration::ZERO,
            ports,
            folder,
            collector: Some(setup.collector.clone()),
        })
    }

    /// Starts a killed agent on its data directory, and waits for its first accepted write.
    pub(super) fn restart(&mut self, setup: &Setup) -> Result<()> {
        let start = Instant::now();
        self.child = spawn(&setup.program, self.folder.path())?;
        self.collector = Some(setup.collector.clone());
        self.wait_until_ready(start)?;
        self.ready_after = start.elapsed();
        Ok(())
    }

    pub(super) fn data_dir(&self) -> PathBuf {
        self.folder.path().join("data")
    }

    pub(super) fn raft_folder(&self) -> PathBuf {
        self.data_dir().join("raft")
    }

    /// Waits for its first accepted write.
    pub(crate) fn wait_until_ready(&mut self, start: Instant) -> Result<()> {
        loop {
            if let Ok(response) = once(self.address, "PUT", READY_KEY, b"")
                && response.status == 200
            {
                return Ok(());
            }
            if let Some(status) = self.child.try_wait()? {
                bail!("the agent exited early with {status}: {}", self.log());
            }
            if start.elapsed() > Duration::from_secs(30) {
                bail!("the agent accepted no write within 30 s: {}", self.log());
            }
            std::thread::sleep(Duration::from_millis(1));
        }
    }

    /// Collects the metrics of the process and kills it with SIGKILL.
    pub(crate) fn kill(&mut self) {
        if let Some(collector) = self.collector.take()
            && matches!(self.child.try_wait(), Ok(None))
        {
            collector.add(LoopMetrics::scrape(self.address));
        }
        self.kill_at_once();
    }

    /// Kills the process with SIGKILL, without collecting its metrics.
    pub(super) fn kill_at_once(&mut self) {
        // The process may have exited already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }

    /// Returns the id of the process.
    pub(super) fn id(&self) -> u32 {
        self.child.id()
    }

    pub(super) fn pid(&self) -> Result<Pid> {
        Pid::from_raw(i32::try_from(self.id())?).context("a process id")
    }

    pub(super) fn signal(&self, signal: Signal) -> Result<()> {
        Ok(kill_process(self.pid()?, signal)?)
    }

    fn log(&self) -> String {
        std::fs::read_to_string(self.folder.path().join("log")).unwrap_or_default()
    }

    /// Returns the user and system time so far.
    pub(crate) fn cpu(&self) -> Result<Duration> {
        cpu_of(&format!("/proc/{}/stat", self.child.id()))
    }

    /// Returns the result of short `work` and the agent's CPU time for it. Unlike [`Self::cpu`] it counts nanoseconds
    /// instead of ticks of 10 ms, but omits threads that end in between.
    pub(super) fn cpu_during<T>(&self, work: impl FnOnce() -> Result<T>) -> Result<(T, Duration)> {
        let before = self.thread_times()?;
        let result = work()?;
        Ok((result, self.cpu_since(&before)?))
    }

    /// Returns the CPU time since an earlier result of [`Self::thread_times`].
    pub(super) fn cpu_since(&self, before: &BTreeMap<PathBuf, u64>) -> Result<Duration> {
        // The kernel updates the time of a thread when the thread blocks.
        std::thread::sleep(Duration::from_millis(2));
        let used = |(thread, time): (PathBuf, u64)| {
            time.saturating_sub(before.get(&thread).copied().unwrap_or(0))
        };
        Ok(Duration::from_nanos(self.thread_times()?.into_iter().map(used).sum()))
    }

    /// Returns the CPU time of each thread, in nanoseconds.
    pub(super) fn thread_times(&self) -> Result<BTreeMap<PathBuf, u64>> {
        let folder = format!("/proc/{}/task", self.child.id());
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

    /// Returns the bytes that the process has passed to `write` and its variants.
    pub(super) fn written(&self) -> Result<u64> {
        let path = format!("/proc/{}/io", self.child.id());
        let text = std::fs::read_to_string(&path).with_context(|| format!("reading {path}"))?;
        let bytes = text.lines().find_map(|line| line.strip_prefix("wchar: ")?.parse().ok());
        bytes.with_context(|| format!("wchar in {path}"))
    }

    /// Returns the resident memory in bytes.
    pub(crate) fn memory(&self) -> Result<f64> {
        self.status("VmRSS:")
    }

    /// Returns the resident memory without mapped files, in bytes.
    pub(super) fn private_memory(&self) -> Result<f64> {
        self.status("RssAnon:")
    }

    /// Returns the number of open files and sockets.
    pub(super) fn open_files(&self) -> Result<usize> {
        let folder = format!("/proc/{}/fd", self.child.id());
        Ok(std::fs::read_dir(&folder).with_context(|| format!("listing {folder}"))?.count())
    }

    /// Returns the peak of the resident memory since [`Self::reset_peak`], in bytes.
    pub(crate) fn peak(&self) -> Result<f64> {
        self.status("VmHWM:")
    }

    pub(crate) fn reset_peak(&self) -> Result<()> {
        let path = format!("/proc/{}/clear_refs", self.child.id());
        let mut file =
            File::options().write(true).open(&path).with_context(|| format!("opening {path}"))?;
        // proc(5): 5 resets the peak to the current size.
        file.write_all(b"5").with_context(|| format!("writing {path}"))
    }

    fn status(&self, name: &str) -> Result<f64> {
        status_of(self.child.id(), name)
    }

    /// Waits until the server has used less than two percent of a core for a second, so that background work such as a
    /// checkpoint doesn't count in the next measurement.
    pub(crate) fn settle(&self) -> Result<()> {
        let start = Instant::now();
        let mut before = self.cpu()?;
        while start.elapsed() < Duration::from_secs(120) {
            std::thread::sleep(Duration::from_secs(1));
            let now = self.cpu()?;
            if now - before <= Duration::from_millis(20) {
                return Ok(());
            }
            before = now;
        }
        bail!("the server is still busy two minutes after the load")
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

/// Starts an agent with the configuration in `folder`.
fn spawn(program: &Path, folder: &Path) -> Result<Child> {
    let log = File::create(folder.join("log")).context("creating the log")?;
    Command::new(program)
        .arg("agent")
        .arg(format!("-config-file={}", folder.join("agent.json").display()))
        .stdin(Stdio::null())
        .stderr(log.try_clone()?)
        .stdout(log)
        .spawn()
        .with_context(|| format!("starting {}", program.display()))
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

/// Finds ports that are free now.
pub(super) fn free_ports(count: usize) -> Result<Vec<u16>> {
    // All listeners stay open until the last port is found, so that no two ports are the same.
    let mut held = Vec::with_capacity(count);
    let mut ports = Vec::with_capacity(count);
    while ports.len() < count {
        let listener =
            TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).context("looking for a free port")?;
        ports.push(listener.local_addr()?.port());
        held.push(listener);
    }
    Ok(ports)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_cpu_time_of_this_process_is_readable() {
        cpu_of("/proc/self/stat").unwrap();
        assert!(cpu_of("/proc/self/comm").is_err());
    }

    #[test]
    fn free_ports_differ() {
        let ports = free_ports(2).unwrap();
        assert_ne!(ports[0], ports[1]);
    }
}
