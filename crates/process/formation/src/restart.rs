//! Starts this process again, so that a server needs no supervisor to carry out a recovery or to give up its history.

use std::io::Write as _;
use std::os::unix::process::CommandExt as _;
use std::process::Command;
use std::{env, fmt, io};

use anyhow::{Context as _, Result};
use snapshots::seal::Identities;
use telemetry::logging::FlushAtExit;

/// Says that standard input has the keys of a person's command. They never touch a disk.
const KEYS_VARIABLE: &str = "CONSUL_RESTARTED_WITH_KEYS";

/// The most bytes of those keys, which every pipe takes without a reader (`PIPE_BUF` is smaller, but no pipe's capacity is).
pub(crate) const KEYS_BYTES_MAX: usize = 4096;

/// The wish of an agent to start again in the same process.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Restart {
    /// The text of the keys that the next start needs; empty for none.
    pub(crate) keys: String,
}

impl fmt::Debug for Restart {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Restart").finish_non_exhaustive()
    }
}

impl Restart {
    /// Executes the program with the same arguments. Call it when the agent has stopped.
    ///
    /// # Errors
    /// If the program can't be executed.
    pub fn execute(self) -> Result<!> {
        let mut arguments = env::args_os();
        let mut command = Command::new(env::current_exe().context("finding this program")?);
        command
            .arg0(arguments.next().unwrap_or_default())
            .args(arguments)
            .env_remove(KEYS_VARIABLE);
        if !self.keys.is_empty() {
            let (reader, mut writer) = io::pipe()?;
            writer.write_all(self.keys.as_bytes())?;
            command.stdin(reader).env(KEYS_VARIABLE, "1");
        }
        drop(FlushAtExit);
        Err(command.exec()).context("executing the agent again; start it to go on")
    }
}

/// Returns the keys that the previous start has passed on.
pub(crate) fn passed_keys() -> Result<Option<Identities>> {
    if env::var_os(KEYS_VARIABLE).is_none() {
        return Ok(None);
    }
    Ok(Some(Identities::read(io::stdin()).context("reading the keys of the command")?))
}
