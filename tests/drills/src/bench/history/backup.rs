//! An encrypted continuous backup, in a directory, and the processes that write and read it.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use tempfile::TempDir;

use crate::bench::Setup;
use crate::bench::cluster::get_json;
use harness::Process;

const TIMEOUT: Duration = Duration::from_secs(120);

/// An empty store with its key.
pub(super) struct Store {
    program: PathBuf,
    recipient: String,
    folder: TempDir,
}

impl Store {
    pub(super) fn local(setup: &Setup) -> Result<Self> {
        let folder = TempDir::with_prefix_in("store-", &setup.scratch)?;
        std::fs::create_dir_all(folder.path().join("root/backups"))?;
        let key = Command::new(&setup.program).args(["keygen", "-snapshot"]).output()?.stdout;
        std::fs::write(folder.path().join("key"), &key)?;
        let key = String::from_utf8(key)?;
        let recipient = key.lines().find_map(|line| line.strip_prefix("# public key: "));
        let recipient = recipient.context("the public key in the output of keygen")?.to_owned();
        Ok(Self { program: setup.program.clone(), recipient, folder })
    }

    fn directory(&self) -> String {
        self.folder.path().join("root/backups").display().to_string()
    }

    fn command(&self, subcommand: &str) -> Command {
        let mut command = harness::command(&self.program);
        command.args(["snapshot", subcommand]).stdin(Stdio::null());
        command
    }

    /// Starts a snapshot agent with the default flush interval.
    pub(super) fn start_agent(&self, consul: SocketAddr) -> Result<Process> {
        let mut command = self.command("agent");
        command.args(["-continuous", "-log-level=warn", &format!("-http-addr={consul}")]);
        command.arg(format!("-encrypt-to={}", self.recipient));
        command.arg(format!("-local-path={}", self.directory()));
        Process::try_start(&mut command, self.folder.path().join("snapshot-agent.log"))
    }

    /// Returns a command that reads the store at a point, up to its first operand.
    pub(super) fn read(&self, subcommand: &str, at: &str) -> Command {
        self.read_with(subcommand, &[format!("-at={at}")])
    }

    fn read_with(&self, subcommand: &str, flags: &[String]) -> Command {
        let mut command = self.command(subcommand);
        command.arg(format!("-identity={}", self.folder.path().join("key").display())).args(flags);
        command.arg(self.directory());
        command
    }

    /// Restores the latest point.
    pub(super) fn restore(&self, consul: SocketAddr) -> Result<()> {
        let flags = ["-at=latest".to_owned(), format!("-http-addr={consul}")];
        let output = self.read_with("restore", &flags).output()?;
        ensure!(output.status.success(), "restore: {}", String::from_utf8_lossy(&output.stderr));
        Ok(())
    }

    /// Waits until an agent reports that the store has all changes so far. Returns their last index.
    pub(super) fn wait_for(&self, consul: SocketAddr) -> Result<u64> {
        let status = || get_json(consul, "/v1/history/status");
        let last = status()?["LastIndex"].as_u64().context("LastIndex")?;
        // A change of a key is uploaded at once, together with the changes that would wait.
        crate::bench::connection::succeed(consul, "PUT", "/v1/kv/flush", b"")?;
        let what = format!("the backup in {}", self.directory());
        poll(&what, || {
            Ok((status()?["Archives"][0]["Index"].as_u64() >= Some(last)).then_some(last))
        })
    }
}

fn poll<T>(what: &str, attempt: impl Fn() -> Result<Option<T>>) -> Result<T> {
    harness::retry(TIMEOUT, what, || attempt()?.context("it is not ready"))
}
