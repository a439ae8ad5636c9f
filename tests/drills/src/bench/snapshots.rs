//! `consul snapshot verify`, `diff` and `redact` of a million keys, and the memory of a snapshot agent.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};

use super::Setup;
use super::connection::succeed;
use super::kv::load_keys;
use super::process::{Agent, status_of};
use super::table::Measure;

const KEYS: u64 = 1_000_000;
/// The number of keys whose values differ in the second snapshot.
const CHANGED: u64 = 32_000;
const SIZE: usize = 256;
const MEGABYTE: f64 = 1e6;
/// The exit code of `snapshot diff` when the snapshots differ.
const DIFFERENT: i32 = 2;

pub(super) fn snapshots(setup: &Setup) -> Result<Vec<Measure>> {
    let [first, second] = files(setup)?;
    let redacted = setup.scratch.path().join("redacted.snap");
    let run = |command: &str, files: &[&Path], status: i32| {
        Run::measure(&setup.program, command, files, status)
            .with_context(|| format!("snapshot {command}"))
    };
    let verify = run("verify", &[&first], 0)?;
    let same = run("diff", &[&first, &first], 0)?;
    let different = run("diff", &[&first, &second], DIFFERENT)?;
    let redact = run("redact", &[&first, &redacted], 0)?;
    Ok(vec![
        Measure::at_most("snapshot verify, 1 million keys of 256 B", "s", verify.seconds(), 6.0),
        Measure::at_most("verify: peak memory", "MB", verify.peak / MEGABYTE, 600.0),
        Measure::at_most("snapshot diff of two that differ in 3 %", "s", different.seconds(), 6.0)
            .with_ceiling(same.seconds()),
        Measure::at_most("diff: peak memory", "MB", different.peak / MEGABYTE, 600.0),
        Measure::info("snapshot redact", "s", redact.seconds()),
        Measure::at_most("redact: peak memory", "MB", redact.peak / MEGABYTE, 64.0),
    ])
}

/// The longest time for a snapshot agent to save and verify its first snapshot.
const FIRST_MAX: Duration = Duration::from_secs(60);

/// Measures the private memory of a snapshot agent that has saved and verified its first snapshot and is idle.
pub(super) fn snapshot_agent(setup: &Setup) -> Result<Vec<Measure>> {
    let memory = run_snapshot_agent(setup, &setup.agent()?)? / MEGABYTE;
    Ok(vec![Measure::at_most("idle snapshot agent: private memory", "MB", memory, 4.0)])
}

/// Runs a snapshot agent until it is idle after its first snapshot, and returns its private memory in bytes.
fn run_snapshot_agent(setup: &Setup, agent: &Agent) -> Result<f64> {
    let folder = setup.scratch.path().join("kept");
    let mut snapshot_agent = Command::new(&setup.program)
        .args(["snapshot", "agent", "-interval=1h"])
        .arg(format!("-http-addr={}", agent.address))
        .arg(format!("-local-path={}", folder.display()))
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .spawn()
        .with_context(|| format!("starting {}", setup.program.display()))?;
    let memory = idle_memory(snapshot_agent.id(), &folder);
    snapshot_agent
        .kill()
        .and_then(|()| snapshot_agent.wait())
        .context("stopping the snapshot agent")?;
    memory
}

fn idle_memory(process: u32, folder: &Path) -> Result<f64> {
    let start = Instant::now();
    // The JSON file beside a snapshot is written once the snapshot is verified.
    let is_verified = || {
        let entries = std::fs::read_dir(folder).into_iter().flatten().flatten();
        entries.into_iter().any(|entry| entry.file_name().to_string_lossy().contains(".snap.json"))
    };
    while !is_verified() {
        if start.elapsed() > FIRST_MAX {
            bail!("the snapshot agent verified no snapshot within {FIRST_MAX:?}");
        }
        std::thread::sleep(Duration::from_millis(20));
    }
    std::thread::sleep(Duration::from_secs(3));
    status_of(process, "RssAnon:")
}

/// Saves two snapshots of the same server, with [`CHANGED`] keys overwritten in between.
fn files(setup: &Setup) -> Result<[PathBuf; 2]> {
    let agent = setup.agent()?;
    load_keys(agent.address, KEYS, SIZE, 5)?;
    let first = save(setup, &agent, "first.snap")?;
    load_keys(agent.address, CHANGED, SIZE, 6)?;
    let second = save(setup, &agent, "second.snap")?;
    Ok([first, second])
}

fn save(setup: &Setup, agent: &Agent, name: &str) -> Result<PathBuf> {
    let path = setup.scratch.path().join(name);
    let archive = succeed(agent.address, "GET", "/v1/snapshot", b"")?.into_body()?;
    std::fs::write(&path, archive).with_context(|| format!("writing {}", path.display()))?;
    Ok(path)
}

/// A finished command.
#[derive(Debug)]
pub(super) struct Run {
    pub(super) took: Duration,
    /// The peak of its resident memory in bytes.
    pub(super) peak: f64,
}

impl Run {
    fn measure(program: &Path, command: &str, files: &[&Path], status: i32) -> Result<Self> {
        let mut program = Command::new(program);
        Self::of(program.args(["snapshot", command]).args(files), status)
    }

    /// Runs a command that must exit with this code.
    pub(super) fn of(command: &mut Command, status: i32) -> Result<Self> {
        let start = Instant::now();
        let mut child = command
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .spawn()
            .with_context(|| format!("starting {}", command.get_program().display()))?;
        let mut peak = 0.0;
        let ended = loop {
            if let Some(ended) = child.try_wait()? {
                break ended;
            }
            // The status file of a process that has just exited shows no memory.
            peak = status_of(child.id(), "VmHWM:").unwrap_or(peak);
            std::thread::sleep(Duration::from_millis(2));
        };
        let took = start.elapsed();
        if ended.code() != Some(status) {
            bail!("expected exit code {status}, got {ended}");
        }
        Ok(Self { took, peak })
    }

    fn seconds(&self) -> f64 {
        self.took.as_secs_f64()
    }
}
