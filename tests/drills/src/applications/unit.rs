//! Starts and stops a program as a service manager does.

use std::path::PathBuf;
use std::process::{Command, ExitStatus};

use anyhow::{Context, Result};
use harness::{Process, Signal, TIMEOUT};

/// A command line, and its process.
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

    /// Does what `Restart=always` does.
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
