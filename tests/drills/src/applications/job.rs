//! The job under `consul lock`, on each machine below a service manager that restarts it.

use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus};

use anyhow::{Context, Result, ensure};
use harness::{Process, Signal, TIMEOUT};

/// A unit with `Restart=always`.
pub(super) struct Unit {
    command: Command,
    log: PathBuf,
    /// `None` while the unit is stopped.
    process: Option<Process>,
}

impl Unit {
    /// Creates a stopped unit.
    pub(super) fn new(command: Command, log: PathBuf) -> Self {
        Self { command, log, process: None }
    }

    pub(super) fn start(&mut self) -> Result<()> {
        self.process = Some(Process::try_start(&mut self.command, self.log.clone())?);
        Ok(())
    }

    pub(super) fn restart_if_ended(&mut self) -> Result<()> {
        if self.process.as_mut().and_then(Process::status).is_some() {
            self.start()?;
        }
        Ok(())
    }

    /// Does what `systemctl stop` does with `KillMode=mixed`.
    pub(super) fn stop(&mut self) -> Result<ExitStatus> {
        let mut process = self.process.take().context("the unit is stopped")?;
        process.signal(Signal::TERM)?;
        process.wait(TIMEOUT)
    }

    pub(super) fn kill(&mut self) {
        self.process = None;
    }
}

/// A running job.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Holder {
    pub(super) machine: Ipv4Addr,
    process: u32,
}

/// Returns the job that runs now. `folder` is its working directory.
pub(super) fn holder(folder: &Path) -> Result<Holder> {
    let text = std::fs::read_to_string(folder.join("job.holder")).context("no job has run")?;
    let (machine, process) = text.trim().split_once(' ').context("reading job.holder")?;
    // A zombie has no executable (proc(5)).
    ensure!(Path::new("/proc").join(process).join("exe").exists(), "no job runs");
    Ok(Holder { machine: machine.parse()?, process: process.parse()? })
}

/// Returns the number of jobs that have started beside another.
pub(super) fn overlaps(folder: &Path) -> usize {
    std::fs::read_to_string(folder.join("job.overlaps")).unwrap_or_default().lines().count()
}
