//! Starts, restarts and stops the packages' service.

use std::fs;
use std::io;
use std::process::{Child, Command, Stdio};

use anyhow::{Context as _, Result, ensure};
use platform::file::{Readers, replace};
use wording::labeled;

use super::changes::{Changes, ServiceChange};
use super::machine::{Machine, write_error};

/// The empty file in the configuration directory which says that the service has not read the present files yet.
const RESTART_FILE: &str = "setup.restart";

fn systemctl(words: &[&str]) -> Command {
    let mut command = Command::new("systemctl");
    // Standard output may be for JSON alone.
    command.args(words).arg("consul").stdin(Stdio::null()).stdout(io::stderr());
    command
}

fn succeeds(words: &[&str]) -> Result<bool> {
    Ok(systemctl(words).status().context("Error running systemctl")?.success())
}

fn start_failure() -> anyhow::Error {
    labeled!(
        "the service doesn't start. See 'journalctl -u consul', and then repeat this command. \
         If you have installed the program without a package, add -no-start"
    )
}

/// Returns what it changes to enable the service and to start it, or to restart it.
fn change(machine: &Machine, restarts: bool) -> Result<ServiceChange> {
    if !machine.is_running() {
        return Ok(ServiceChange::Started);
    }
    if restarts {
        return Ok(ServiceChange::Restarted);
    }
    let state = systemctl(&["is-enabled"]).stdout(Stdio::piped()).output();
    let is_disabled = state.context("Error running systemctl")?.stdout.starts_with(b"disabled");
    Ok(if is_disabled { ServiceChange::Enabled } else { ServiceChange::Unchanged })
}

/// Enables the service, and returns when it has started.
pub(super) fn start(machine: &Machine, changes: &mut Changes) -> Result<()> {
    changes.service = change(machine, false)?;
    ensure!(succeeds(&["enable", "--quiet", "--now"])?, start_failure());
    Ok(())
}

/// Records that the service needs a restart. Call it before its files change, so that an interruption doesn't lose the restart.
pub(super) fn plan_restart(machine: &Machine) -> Result<()> {
    let record = machine.config_dir.join(RESTART_FILE);
    replace(&record, b"", Readers::Owner).map_err(|error| write_error(&record, &error))
}

/// Enables the service, and queues its start, or the restart that is planned.
///
/// A start ends only when the agent has its cluster, which may take other machines.
pub(super) fn queue_start(machine: &Machine, changes: &mut Changes) -> Result<()> {
    let record = machine.config_dir.join(RESTART_FILE);
    let restarts =
        record.try_exists().with_context(|| format!("Error reading {}", record.display()))?;
    changes.service = change(machine, restarts)?;
    // A restart also starts a unit that doesn't run; see systemctl(1).
    let verb = if restarts { "restart" } else { "start" };
    ensure!(succeeds(&["enable", "--quiet"])? && succeeds(&[verb, "--no-block"])?, start_failure());
    if restarts {
        fs::remove_file(&record).with_context(|| format!("Error removing {}", record.display()))?;
    }
    Ok(())
}

/// Follows a queued start. It is a `systemctl start`, whose job systemd merges with the queued one.
pub(super) struct QueuedStart(Child);

impl QueuedStart {
    pub(super) fn follow() -> Result<Self> {
        let child = systemctl(&["start"]).spawn();
        child.map(Self).context("Error running systemctl")
    }

    /// Returns whether the service has started, and fails if it has ended instead.
    pub(super) fn is_done(&mut self) -> Result<bool> {
        let Some(status) = self.0.try_wait().context("Error running systemctl")? else {
            return Ok(false);
        };
        ensure!(status.success(), start_failure());
        Ok(true)
    }
}

impl Drop for QueuedStart {
    fn drop(&mut self) {
        // The job is systemd's, and goes on.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Does work that needs the data directory. A service that waits for its cluster is stopped for it, and goes on if it fails.
pub(super) fn while_stopped(
    machine: &Machine,
    changes: &mut Changes,
    work: impl FnOnce(&mut Changes) -> Result<()>,
) -> Result<()> {
    let stops = machine.has_service && machine.runs_with_token() && succeeds(&["stop"])?;
    if stops {
        changes.service = ServiceChange::Stopped;
    }
    let outcome = machine.ensure_stopped().and_then(|()| work(changes));
    if stops && outcome.is_err() && succeeds(&["start", "--no-block"])? {
        changes.service = ServiceChange::Restarted;
    }
    outcome
}
