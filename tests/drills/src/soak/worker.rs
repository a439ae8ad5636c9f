//! A thread that repeats one round of requests, and survives the faults that make a round fail.

use std::fmt;
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, ensure};
use harness::http::{Client, Response};
use harness::{Agent, AgentSpec};
use serde_json::Value;

/// Longer than a server holds a request while it has no leader.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(12);

/// An error that no fault excuses. It ends its worker, and the run.
#[derive(Debug)]
pub(super) struct Violation(pub(super) String);

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for Violation {}

#[derive(Debug, Default, Clone)]
pub(super) struct WorkerProgress {
    pub(super) succeeded: u64,
    pub(super) failed: u64,
    /// The time of all rounds, and that of the failed ones, each with the pause after it.
    pub(super) time: Duration,
    pub(super) failed_time: Duration,
    pub(super) last_error: String,
}

pub(super) struct Worker {
    pub(super) name: String,
    progress: Arc<Mutex<WorkerProgress>>,
    /// The worker stops when this is dropped.
    running: Sender<()>,
    thread: JoinHandle<()>,
}

impl Worker {
    /// Calls `round` with a rising number, once in each `period`. A round that takes longer delays the later ones.
    ///
    /// History keeps the writes of a fixed time, so a rate that followed the machine's speed would look like growth.
    pub(super) fn start(
        name: String,
        period: Duration,
        mut round: impl FnMut(u64) -> Result<()> + Send + 'static,
    ) -> Self {
        let progress = Arc::<Mutex<WorkerProgress>>::default();
        let shared = Arc::clone(&progress);
        let (running, stopped) = channel();
        let thread = std::thread::spawn(move || {
            let (mut number, mut pause) = (0, period);
            while stopped.recv_timeout(pause) == Err(RecvTimeoutError::Timeout) {
                number += 1;
                let start = Instant::now();
                let outcome = round(number);
                let busy = start.elapsed();
                pause = period.saturating_sub(busy);
                let took = busy + pause;
                let mut progress = shared.lock().unwrap_or_else(PoisonError::into_inner);
                progress.time += took;
                let Err(error) = outcome else {
                    progress.succeeded += 1;
                    continue;
                };
                progress.failed += 1;
                progress.failed_time += took;
                progress.last_error = format!("{error:#}");
                if error.is::<Violation>() {
                    return;
                }
            }
        });
        Self { name, progress, running, thread }
    }

    pub(super) fn progress(&self) -> WorkerProgress {
        self.progress.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Fails if the worker has met a [`Violation`].
    pub(super) fn check(&self) -> Result<()> {
        ensure!(!self.thread.is_finished(), "{}: {}", self.name, self.progress().last_error);
        Ok(())
    }

    pub(super) fn stop(self) -> Result<()> {
        self.check()?;
        drop(self.running);
        self.thread.join().map_err(|_| anyhow!("{} has panicked", self.name))
    }
}

/// An HTTP connection to an agent, which is opened again after an error.
pub(super) struct Connection {
    agent: AgentSpec,
    management_token: Option<String>,
    client: Option<Client>,
}

impl Connection {
    pub(super) fn new(agent: &Agent) -> Self {
        Self { agent: agent.spec.clone(), management_token: agent.token.clone(), client: None }
    }

    /// Sends a request with this token, or else with the management token. Any status is a success.
    pub(super) fn send(
        &mut self,
        token: Option<&str>,
        (method, path): (&str, &str),
        body: &[u8],
    ) -> Result<Response> {
        let client = self.client.take().map_or_else(|| self.agent.connect(None), Ok)?;
        let mut client = client.with_token(token.or(self.management_token.as_deref()));
        let response = client.request(method, path, body, REQUEST_TIMEOUT);
        let response = response.with_context(|| format!("{method} {path}"))?;
        self.client = Some(client);
        Ok(response)
    }

    /// Like [`Self::send`], but with a JSON body unless that is null, and only the status 200 is a success.
    pub(super) fn call(
        &mut self,
        token: Option<&str>,
        request: (&str, &str),
        body: &Value,
    ) -> Result<Response> {
        let body = if body.is_null() { String::new() } else { body.to_string() };
        let response = self.send(token, request, body.as_bytes())?;
        ensure!(response.status == 200, "{request:?}: {} {}", response.status, response.text());
        Ok(response)
    }
}
