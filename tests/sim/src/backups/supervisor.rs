//! Runs and restarts one snapshot agent, and injects seeded process faults.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::time::Duration;

use backup::{Defaulted, Retention};
use client::{Client, Config};
use rand::RngExt;
use rand_chacha::ChaCha8Rng;
use tokio::sync::oneshot;
use tokio::task::{JoinError, JoinHandle};
use tokio::time::{Instant, sleep, timeout};
use uploader::{AgentError, Clock, Continuous, Destination, Environment, Settings, VerifyMode};

use super::LOCK_KEY;
use super::bucket::{EPOCH, SimStore};
use super::machine::{Host, Loopback};
use super::process::Process;
use super::recorder::Recorder;
use crate::check::Violation;
use crate::history::backups::EventKind;
use crate::world::World;

/// Maximum time for a graceful shutdown.
const SHUTDOWN_MAX: Duration = Duration::from_secs(120);

/// The process faults that are enabled in a run.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ProcessFaults {
    pub(crate) kills: bool,
    pub(crate) shutdowns: bool,
    pub(crate) suspensions: bool,
    pub(crate) hosts: bool,
    pub(crate) clocks: bool,
}

impl ProcessFaults {
    fn any(self) -> bool {
        self.kills || self.shutdowns || self.suspensions || self.hosts || self.clocks
    }
}

/// The settings that all snapshot agents of a run share.
#[derive(Clone, Debug)]
pub(crate) struct AgentSettings {
    pub(crate) interval: Duration,
    pub(crate) stale: bool,
    pub(crate) max_failures: u32,
    pub(crate) retentions: Vec<Retention>,
    pub(crate) continuous: Option<Continuous>,
    pub(crate) token: &'static str,
}

/// The supervisor of one snapshot agent.
pub(crate) struct Supervisor {
    pub(crate) host: Arc<Host>,
    pub(crate) stores: Vec<Arc<SimStore>>,
    pub(crate) settings: AgentSettings,
    pub(crate) process_faults: ProcessFaults,
    /// The longest time between two chances of a fault, in milliseconds.
    pub(crate) quiet_max_ms: u64,
    /// The largest error of the clock, in milliseconds.
    pub(crate) offset_max_ms: i64,
    pub(crate) world: World,
    pub(crate) recorder: Recorder,
    pub(crate) rng: ChaCha8Rng,
    pub(crate) controls: Arc<AgentControls>,
}

/// What a scenario may do to a snapshot agent.
#[derive(Debug, Default)]
pub(crate) struct AgentControls {
    /// Offset of the machine's clock, in milliseconds.
    pub(crate) offset_ms: AtomicI64,
    /// Whether the process is to be shut down and started again.
    pub(crate) wants_restart: AtomicBool,
}

/// A running snapshot agent.
struct Running {
    process: Process,
    task: JoinHandle<Result<(), AgentError>>,
    stop: oneshot::Sender<()>,
}

impl Supervisor {
    /// Keeps the snapshot agent running until the run ends.
    pub(crate) async fn run(mut self) {
        if let Err(violation) = self.restart_loop().await {
            self.world.report_violation(violation);
        }
    }

    async fn restart_loop(&mut self) -> Result<(), Violation> {
        loop {
            let running = self.start()?;
            let Some(pause) = self.supervise(running).await? else {
                return Ok(());
            };
            self.idle(pause).await;
        }
    }

    fn start(&mut self) -> Result<Running, Violation> {
        let process = self.recorder.new_process(self.host.machine.slot);
        let violation = |reason: String| Violation::new("a snapshot agent can start", reason);
        let loopback = Loopback {
            host: Arc::clone(&self.host),
            process: process.clone(),
            recorder: Some(self.recorder.clone()),
        };
        let config = Config { token: self.settings.token.to_owned(), ..Config::default() };
        let client = Client::with_transport(loopback, config);
        let client = client.map_err(|reason| violation(reason.to_string()))?;
        let stores = self.stores.iter().zip(&self.settings.retentions);
        let settings = Settings {
            interval: self.settings.interval,
            stale: self.settings.stale,
            max_failures: self.settings.max_failures,
            continuous: self.settings.continuous,
            lock_key: LOCK_KEY.to_owned(),
            destinations: stores
                .map(|(store, retention)| {
                    Destination::new(
                        store.open(&process),
                        *retention,
                        Defaulted::default(),
                        "STORE".to_owned(),
                    )
                })
                .collect(),
            ..Settings::default()
        };
        let (started_at, controls) = (Instant::now(), Arc::clone(&self.controls));
        let since = Duration::from_nanos(self.recorder.now());
        let clock = Clock::new(move || {
            let now = EPOCH + since + started_at.elapsed();
            let now = u64::try_from(now.as_nanos()).unwrap_or(u64::MAX);
            now.saturating_add_signed(controls.offset_ms.load(Ordering::Relaxed) * 1_000_000)
        });
        let environment =
            Environment { clock, seed: self.rng.random(), verify_mode: VerifyMode::Inline };
        let (stop, stopped) = oneshot::channel();
        let stopped = async {
            // A dropped sender also stops the agent.
            let _ = stopped.await;
        };
        self.recorder.record(&process, EventKind::Started);
        let work = uploader::run(client, settings, environment, stopped);
        let task = tokio::spawn(process.run(work));
        Ok(Running { process, task, stop })
    }

    /// Injects faults until one ends the process. Returns the restart delay, or `None` at the end
    /// of the run.
    async fn supervise(&mut self, running: Running) -> Result<Option<Duration>, Violation> {
        let Running { process, mut task, stop } = running;
        loop {
            let quiet = self.rng.random_range(1_000..self.quiet_max_ms);
            let end = Instant::now() + Duration::from_millis(quiet);
            while Instant::now() < end && !self.world.is_stopping() {
                if self.controls.wants_restart.swap(false, Ordering::Relaxed) {
                    self.end(&process, task, stop).await?;
                    return Ok(Some(Duration::ZERO));
                }
                tokio::select! {
                    biased;
                    ended = &mut task => return self.exited(&process, ended).map(Some),
                    () = sleep(Duration::from_millis(500)) => {}
                }
            }
            if self.world.is_stopping() {
                self.end(&process, task, stop).await?;
                return Ok(None);
            }
            // Faults hit the lock holder more often.
            let is_spared = !self.recorder.leads(&process) && self.rng.random_bool(0.7);
            if is_spared
                || !self.process_faults.any()
                || self.world.with(|state| state.faults_are_over)
            {
                continue;
            }
            let from = self.recorder.now();
            match self.rng.random_range(0..8) {
                0..=2 if self.process_faults.kills => {
                    process.kill();
                    task.abort();
                    // Wait until the cancelled task has dropped its resources.
                    let _ = task.await;
                    self.recorder.record(&process, EventKind::Ended);
                    let pause = self.rng.random_range(100..60_000);
                    return Ok(Some(Duration::from_millis(pause)));
                }
                3 if self.process_faults.shutdowns => {
                    self.end(&process, task, stop).await?;
                    let pause = self.rng.random_range(100..20_000);
                    return Ok(Some(Duration::from_millis(pause)));
                }
                4 if self.process_faults.suspensions => {
                    let length = self.rng.random_range(200..90_000);
                    process.suspend();
                    self.idle(Duration::from_millis(length)).await;
                    process.resume();
                    self.recorder.record_suspension(&process, from);
                }
                5 if self.process_faults.hosts => {
                    self.host.kill();
                    let length = self.rng.random_range(200..30_000);
                    self.idle(Duration::from_millis(length)).await;
                    self.host.start(&mut self.rng).await?;
                    self.recorder.record_fault(from);
                }
                6 | 7 if self.process_faults.clocks => {
                    let offset = self.rng.random_range(-self.offset_max_ms..self.offset_max_ms);
                    self.controls.offset_ms.store(offset, Ordering::Relaxed);
                }
                _ => {}
            }
        }
    }

    async fn end(
        &self,
        process: &Process,
        task: JoinHandle<Result<(), AgentError>>,
        stop: oneshot::Sender<()>,
    ) -> Result<(), Violation> {
        let from = self.recorder.now();
        // The process may have exited already; the task's result shows that.
        let _ = stop.send(());
        let property = "a snapshot agent shuts down on request";
        let number = process.number;
        let ended = match timeout(SHUTDOWN_MAX, task).await {
            Ok(Ok(Ok(()))) => Ok(()),
            Ok(Ok(Err(reason))) => {
                Err(Violation::new(property, format!("process {number}: {reason}")))
            }
            Ok(Err(reason)) => Err(Violation::new(property, format!("process {number}: {reason}"))),
            Err(_) => Err(Violation::new(
                property,
                format!(
                    "process {number} is still running {SHUTDOWN_MAX:?} after the request at {from}"
                ),
            )),
        };
        process.kill();
        self.recorder.record(process, EventKind::Ended);
        ended
    }

    /// Returns the restart delay if a process may end by itself: a continuous backup refuses to start without history.
    fn exited(
        &self,
        process: &Process,
        ended: Result<Result<(), AgentError>, JoinError>,
    ) -> Result<Duration, Violation> {
        self.recorder.record(process, EventKind::Ended);
        if self.settings.continuous.is_some() && matches!(ended, Ok(Err(AgentError::Settings(_)))) {
            return Ok(Duration::from_secs(1));
        }
        let what = format!("process {} has ended: {ended:?}", process.number);
        Err(Violation::new("a snapshot agent keeps running", what))
    }

    /// Sleeps for `length`, or until the faults are over.
    async fn idle(&self, length: Duration) {
        let end = Instant::now() + length;
        while Instant::now() < end
            && !self.world.with(|state| state.faults_are_over || state.is_stopping)
        {
            let left = end - Instant::now();
            sleep(left.min(Duration::from_millis(500))).await;
        }
    }
}
