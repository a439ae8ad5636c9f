//! Runs a step of the agent's start in a child.

use std::io::Write as _;
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use tokio::time::timeout;
use wording::labeled;

use super::account::Account;
use crate::http::block_on;

/// A command of this program that runs as the service would.
pub(super) struct Child {
    command: tokio::process::Command,
    account: Option<Account>,
    input: String,
    limit: Option<Duration>,
}

impl Child {
    /// `account` is its user, if that is not this process's.
    pub(super) fn new(command: std::process::Command, account: Option<Account>) -> Self {
        Self { command: command.into(), account, input: String::new(), limit: None }
    }

    pub(super) fn with_input(self, input: String) -> Self {
        Self { input, ..self }
    }

    /// Passes a join token, which a command line would show to every user.
    pub(super) fn with_token(mut self, token: &str, limit: Duration) -> Self {
        self.command.env("CONSUL_JOIN_TOKEN", token);
        Self { limit: Some(limit), ..self }
    }

    fn spawn(mut self) -> Result<tokio::process::Child> {
        let command = self.command.kill_on_drop(true);
        let spawned = match &self.account {
            Some(account) => account.spawn(command),
            None => command.spawn(),
        };
        spawned.context("Error starting this program again")
    }

    /// Runs it, and returns what it has said if it fails. Its step must be a [quoted](crate::startup::step::Step::is_quoted) one.
    pub(super) fn failure(mut self) -> Result<Option<String>> {
        self.command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let output = block_on(async { Ok(self.spawn()?.wait_with_output().await?) })?;
        let said = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        Ok((!output.status.success()).then(|| said.trim().to_owned()))
    }

    /// Runs it. It prints its own messages.
    pub(super) fn run(mut self) -> Result<()> {
        let (reader, mut writer) = std::io::pipe()?;
        let (input, limit) = (std::mem::take(&mut self.input), self.limit);
        self.command.stdin(reader);
        block_on(async {
            let mut child = self.spawn()?;
            // A child that has failed doesn't read.
            let _ = writer.write_all(input.as_bytes());
            drop(writer);
            let ended = timeout(limit.unwrap_or(Duration::MAX), child.wait()).await;
            let status = ended.map_err(|_| {
                labeled!("no server has admitted this machine; mend that, and repeat this command")
            })??;
            ensure!(status.success(), "Mend that, and repeat this command");
            Ok(())
        })
    }
}
