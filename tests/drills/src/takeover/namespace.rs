//! The network namespace of a drill, whose agents use the default ports on addresses of their own.

use std::process::Command;

use anyhow::{Context, Result, ensure};

/// The variable that marks the process inside of the namespace.
const INSIDE: &str = "TAKEOVER_INSIDE";

pub(super) fn is_inside() -> bool {
    std::env::var_os(INSIDE).is_some()
}

/// Returns true inside of the namespace. Outside, it runs this command again in a new one, and then returns false.
pub(super) fn enter() -> Result<bool> {
    if is_inside() {
        return shell("ip link set lo up").map(|()| true);
    }
    let status = Command::new("unshare")
        .args(["--map-root-user", "--net", "setpriv", "--pdeathsig", "KILL", "--"])
        .arg(std::env::current_exe().context("finding this program")?)
        .args(std::env::args_os().skip(1))
        .env(INSIDE, "1")
        .status()
        .context("running unshare")?;
    ensure!(status.success(), "the drill has ended with {status}");
    Ok(false)
}

/// Runs a script up to its first error.
pub(super) fn shell(script: &str) -> Result<()> {
    let output = Command::new("sh").args(["-ec", script]).output().context("running sh")?;
    ensure!(output.status.success(), "{script}: {}", String::from_utf8_lossy(&output.stderr));
    Ok(())
}
