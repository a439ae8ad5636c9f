//! Script checks: run a program on this machine.
//!
//! A command line is passed to the shell, an argument list is run without one. Exit code 0 is
//! passing, 1 warning, and every other result critical, also if the program cannot be started. The
//! end of standard output and standard error, which are one stream, is kept. The rest is read and
//! dropped, so that the program does not block.
//!
//! The program leads its own process group. The whole group is killed on timeout, and when the
//! check is dropped. Background processes that a program leaves when it exits are not killed, since
//! starting them may have been its purpose. If they keep the output open, it is read for one more
//! second.

use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use gocompat::GoDuration;
use tokio::time::sleep;

use super::{Config, Probe, ProbeResult, exit_status, script_timeout};
use crate::definition::{self, Status, Timing};
use crate::process::{self, Exit};

#[derive(Debug)]
pub(super) struct Script {
    program: String,
    arguments: Vec<String>,
    timeout: Duration,
    output_max: usize,
}

impl Script {
    pub(super) fn new(script: &definition::Script, timing: &Timing, config: &Config) -> Self {
        let (program, arguments) = match script {
            definition::Script::Shell(line) => {
                (config.shell.clone(), vec!["-c".to_owned(), line.clone()])
            }
            definition::Script::Args(list) => match list.split_first() {
                Some((program, arguments)) => (program.clone(), arguments.to_vec()),
                // Such a list is invalid. No program has an empty name, so the check fails with an
                // error.
                None => (String::new(), Vec::new()),
            },
        };
        Self { program, arguments, timeout: script_timeout(timing), output_max: config.output_max }
    }

    async fn run(&self) -> ProbeResult {
        let (group, output) = match process::start(&self.program, &self.arguments).await {
            Ok(started) => started,
            Err(error) => {
                return ProbeResult::critical(format!("Unable to run {:?}: {error}", self.program));
            }
        };
        let (exit, mut text) = group.capture(output, self.output_max, sleep(self.timeout)).await;
        let status = match exit {
            Exit::Code(code) => exit_status(code.map(i64::from)),
            Exit::Killed => {
                let gap = if text.is_empty() { "" } else { "\n\n" };
                let note =
                    format!("Timed out ({}) running check{gap}", GoDuration::from(self.timeout));
                text = [note.into_bytes(), text].concat();
                Status::Critical
            }
        };
        ProbeResult { status, output: text }
    }
}

impl Probe for Script {
    fn check(&self) -> BoxFuture<'_, ProbeResult> {
        self.run().boxed()
    }
}
