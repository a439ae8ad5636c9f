//! The constant writes of a drill.

use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use harness::AgentSpec;

/// The prefix of all written keys.
pub(crate) const PREFIX: &str = "drill/";

/// The pause between two writes.
const PAUSE: Duration = Duration::from_millis(40);

/// The timeout of a write.
const PATIENCE: Duration = Duration::from_secs(2);

/// The keys of one writer in their order, and when each was acknowledged.
pub(crate) type Acknowledged = Vec<(String, Instant)>;

/// Writes one key after another through an agent, and repeats each until it is acknowledged. A key's value is its name.
pub(crate) struct Writer {
    /// The writer stops when this is dropped.
    running: Sender<()>,
    thread: JoinHandle<Acknowledged>,
}

impl Writer {
    pub(crate) fn start(agent: &AgentSpec, token: &str, round: usize) -> Self {
        let (agent, token) = (agent.clone(), token.to_owned());
        let (running, stopped) = channel();
        let thread = std::thread::spawn(move || {
            let mut written = Vec::new();
            while stopped.recv_timeout(PAUSE) == Err(RecvTimeoutError::Timeout) {
                let key = format!("{PREFIX}{round}/{}/{}", agent.name, written.len());
                let response = agent.connect(Some(&token)).and_then(|mut client| {
                    client.request("PUT", &format!("/v1/kv/{key}"), key.as_bytes(), PATIENCE)
                });
                if response.is_ok_and(|it| it.status == 200) {
                    written.push((key, Instant::now()));
                }
            }
            written
        });
        Self { running, thread }
    }

    pub(crate) fn finish(self) -> Result<Acknowledged> {
        drop(self.running);
        self.thread.join().ok().context("a writer has panicked")
    }
}
