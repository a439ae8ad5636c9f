//! A service manager for the servers of a takeover in place. Like a unit with `Restart=always`, it starts the program that
//! is installed on its host, again and again.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result};
use harness::Agent;
use harness::namespace::sh;

/// The link to the installed program, in the directory of a host.
const PROGRAM: &str = "consul";

/// The supervisor. Its delay is systemd's default, and the agent ends with it.
///
/// The process id is written before the link is followed, so a replacement misses no process of the former program.
const SUPERVISOR: &str = r#"while :; do
    setpriv --pdeathsig KILL sh -c 'echo $$ > pid; exec "$@"' agent "$@"
    rm -f pid
    sleep 0.1
done"#;

/// Kills the agent of a host, unless the supervisor is about to start it anyway.
const KILL: &str = "kill -9 $(cat pid) 2>/dev/null || true";

/// Installs the program of a stopped agent on its host, and lets its next start be that of the supervisor.
pub(super) fn supervise(agent: &mut Agent) -> Result<()> {
    let link = agent.directory().join(PROGRAM);
    let spec = &mut agent.spec;
    std::os::unix::fs::symlink(&spec.program, &link).context("installing the program")?;
    spec.program = link;
    spec.command_prefix = ["sh", "-c", SUPERVISOR, "supervisor"].map(str::to_owned).to_vec();
    Ok(())
}

/// Returns the flags with which `consul migrate`, run in the datacenter's folder, puts this program on the hosts.
pub(super) fn replacement(program: &Path) -> [String; 2] {
    let install = format!("ln -sfn '{}' {PROGRAM}", program.display());
    ["-run-on=env -C {node}".to_owned(), format!("-replace={install}; {KILL}")]
}

/// Returns whether this program is the one that the supervisor starts.
pub(super) fn is_installed(agent: &Agent, program: &Path) -> bool {
    fs::read_link(agent.directory().join(PROGRAM)).is_ok_and(|it| it == program)
}

/// Kills the agent, which the supervisor then starts again.
pub(super) fn crash(agent: &Agent) -> Result<()> {
    sh(&format!("cd '{}'; {KILL}", agent.directory().display()))
}
