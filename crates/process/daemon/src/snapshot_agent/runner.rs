//! Runs the snapshot agent, and handles its signals and reloads.

use std::io::Write;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow};
use backup::location::store_arguments;
use backup::stores::{Store, StoreSettings, Timeouts, process_env};
use client::{Client, Tls};
use config::reload::Reload;
use runtime::signals::{Signal, Signals};
use telemetry::logging::{self, Log, Syslog};
use telemetry::metrics::{Registry, Telemetry};
use tokio::sync::oneshot;
use tokio::time::timeout;
use uploader::{AgentError, Destination, Environment};

use super::banner::banner;
use super::settings::{Arguments, RawSettings, Settings, ensure_writable};

/// The exit statuses.
const OK: u8 = 0;
const FAILED: u8 = 1;

/// Maximum time to release the lock and deregister the service. Few service managers wait longer before they kill.
const STOP_MAX: Duration = Duration::from_secs(20);

/// A snapshot agent that is ready to run: its HTTP client and its opened stores.
struct PreparedAgent {
    client: Client,
    agent: uploader::Settings,
    /// Whether it saves one snapshot and exits.
    is_one_shot: bool,
}

/// Reasons for the end of the agent's task.
enum Exit {
    /// It ended by itself, which happens only with invalid settings.
    Finished(Result<(), AgentError>),
    Stopped,
    /// The configuration has changed; contains the next agent.
    Reloaded(Box<(RawSettings, Settings, PreparedAgent)>),
}

impl PreparedAgent {
    /// Creates the client and opens the stores, without any network connection.
    fn new(settings: &Settings) -> Result<Self> {
        let client = settings.token_origin.attach(Client::new(settings.client.clone())?);
        let mut destinations = Vec::new();
        for storage in &settings.destinations {
            if let StoreSettings::Local(dir) = &storage.destination {
                ensure_writable("local_storage.path", dir)?;
            }
            let once = Store::open(&storage.destination, &process_env, Timeouts::default());
            let once = once.map_err(|error| anyhow!("{error}"))?;
            let store = settings.interval.map_or(once, |_| Store::lasting(&storage.destination));
            let arguments = store_arguments(&storage.destination);
            let mut destination =
                Destination::new(Arc::new(store), storage.retention, storage.defaulted, arguments);
            for folder in backup::enclosing(&storage.destination) {
                destination.enclosing.push(Arc::new(Store::lasting(&folder)));
            }
            destinations.push(destination);
        }
        let agent = uploader::Settings {
            interval: settings.interval.unwrap_or_default(),
            stale: settings.stale,
            datacenter: settings.datacenter.clone(),
            service: settings.service.clone(),
            deregister_after: settings.deregister_after,
            lock_key: settings.lock_key.clone(),
            max_failures: settings.max_failures,
            server: None,
            recipients: settings.recipients.clone(),
            adopts_keys: !settings.is_unencrypted,
            predecessors: None,
            destinations,
            continuous: settings.continuous,
            monitor: settings.monitor.clone(),
        };
        Ok(Self { client, agent, is_one_shot: settings.interval.is_none() })
    }

    fn locations(&self) -> Vec<String> {
        let destinations = self.agent.destinations.iter();
        destinations.map(|destination| destination.store.describe().name()).collect()
    }
}

/// Reads and validates the settings, and prepares an agent with them.
fn load(
    arguments: &Arguments<'_>,
    stderr: &mut dyn Write,
) -> Result<(RawSettings, Settings, PreparedAgent)> {
    let raw = RawSettings::read(arguments)?;
    let settings = raw.resolve(stderr)?;
    let prepared = PreparedAgent::new(&settings)?;
    Ok((raw, settings, prepared))
}

/// Runs the snapshot agent until it has finished or is stopped by a signal, and returns the exit status.
///
/// The banner goes to `stdout`, and warnings about environment variables to `stderr`.
///
/// # Errors
/// If the settings are invalid, or the agent can't start.
pub fn run(
    arguments: &Arguments<'_>,
    stdout: &mut dyn Write,
    stderr: &mut dyn Write,
) -> Result<u8> {
    let (raw, settings, prepared) = load(arguments, stderr)?;
    logging::queue_streams();
    start(arguments, raw, settings, prepared, stdout, stderr)
        .context("Error starting snapshot agent")
}

/// Sets up the log, the metrics and the runtime, and runs the agent in them.
fn start(
    arguments: &Arguments<'_>,
    raw: RawSettings,
    settings: Settings,
    prepared: PreparedAgent,
    stdout: &mut dyn Write,
    stderr: &mut dyn Write,
) -> Result<u8> {
    let log = Log::start_standalone(settings.log_level)?;
    // The metrics aren't sent anywhere; SIGUSR1 prints them.
    let metrics = Registry::start(&Telemetry::default())?;
    metrics.install()?;
    runtime::allocator::start_purging()?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let status = runtime.block_on(async {
        // Install the signal handlers first, so that no signal is lost.
        let signals = Signals::listen(metrics.clone())?;
        let mut runner = Runner { arguments, log: &log, signals, stdout, stderr };
        runner.run(raw, settings, prepared).await
    });
    // Threads that still verify a snapshot end by themselves, since their channel is closed.
    runtime.shutdown_background();
    metrics.finish();
    log.release();
    status
}

struct Runner<'a> {
    arguments: &'a Arguments<'a>,
    log: &'a Log,
    signals: Signals,
    stdout: &'a mut dyn Write,
    stderr: &'a mut dyn Write,
}

impl Runner<'_> {
    async fn run(
        &mut self,
        mut raw: RawSettings,
        mut settings: Settings,
        mut prepared: PreparedAgent,
    ) -> Result<u8> {
        if let Some(facility) = settings.syslog {
            let paths = logging::SYSLOG_PATHS.map(PathBuf::from);
            tokio::select! {
                biased;
                () = self.signals.stop() => return Ok(FAILED),
                syslog = Syslog::open(facility, &paths, logging::print_notice) => self.log.set_syslog(syslog?),
            }
        }
        let _ = writeln!(self.stdout, "{}", banner(&settings, &prepared.locations()));
        self.stdout.flush()?;
        self.log.release();
        log_warnings(&settings);
        if prepared.is_one_shot {
            let client = prepared.client.clone();
            let status = self.run_once(prepared).await;
            log_out(&client).await;
            return Ok(status);
        }
        loop {
            let client = prepared.client.clone();
            let exit = self.run_daemon(&raw, &settings, prepared).await;
            log_out(&client).await;
            match exit {
                Exit::Stopped => return Ok(OK),
                Exit::Finished(Ok(())) => return Ok(FAILED),
                Exit::Finished(Err(reason)) => {
                    tracing::error!("{reason}");
                    return Ok(FAILED);
                }
                Exit::Reloaded(next) => {
                    (raw, settings, prepared) = *next;
                    log_warnings(&settings);
                }
            }
        }
    }

    /// Saves one snapshot and returns the exit status.
    async fn run_once(&mut self, prepared: PreparedAgent) -> u8 {
        let (stop, stopped) = oneshot::channel();
        // Boxed, since the future contains large buffers.
        let saving =
            uploader::once(prepared.client, prepared.agent, environment(), dropped(stopped));
        let mut saving = Box::pin(saving);
        let saved = tokio::select! {
            biased;
            () = self.signals.stop() => {
                drop(stop);
                tokio::select! {
                    biased;
                    // Wait until the partial snapshot is deleted.
                    saved = timeout(STOP_MAX, &mut saving) => saved.unwrap_or(Err(AgentError::Stopped)),
                    () = self.signals.stop() => Err(AgentError::Stopped),
                }
            }
            saved = &mut saving => saved,
        };
        match saved {
            Ok(_) => OK,
            Err(error) => {
                tracing::error!("{error}");
                FAILED
            }
        }
    }

    /// Runs the agent as a daemon, until it ends, is stopped or needs to restart with another configuration.
    async fn run_daemon(
        &mut self,
        raw: &RawSettings,
        settings: &Settings,
        prepared: PreparedAgent,
    ) -> Exit {
        let (stop, stopped) = oneshot::channel();
        let running =
            uploader::run(prepared.client, prepared.agent, environment(), dropped(stopped));
        let mut running = Box::pin(running);
        let end = loop {
            let event = tokio::select! {
                biased;
                event = self.signals.next() => event,
                ended = &mut running => return Exit::Finished(ended),
            };
            match event {
                Signal::Stop(_) => break Exit::Stopped,
                Signal::Reload => {
                    if let Some(next) = self.reload(raw, settings) {
                        break Exit::Reloaded(Box::new(next));
                    }
                }
            }
        };
        drop(stop);
        tokio::select! {
            biased;
            ended = timeout(STOP_MAX, &mut running) => match ended {
                Ok(Ok(())) => end,
                Ok(Err(reason)) => Exit::Finished(Err(reason)),
                Err(_) => {
                    tracing::warn!("timeout while releasing the lock and deregistering the service; both will expire");
                    end
                }
            },
            // A second signal stops the agent at once.
            () = self.signals.stop() => Exit::Stopped,
        }
    }

    /// Reloads the configuration. Returns the next agent if the running one needs to be replaced.
    fn reload(
        &mut self,
        raw: &RawSettings,
        settings: &Settings,
    ) -> Option<(RawSettings, Settings, PreparedAgent)> {
        let next = match load(self.arguments, self.stderr) {
            Ok((_, _, prepared)) if prepared.is_one_shot => {
                tracing::error!(
                    "failed to reload the configuration: snapshot.interval can't change to 0 at runtime"
                );
                return None;
            }
            Ok(next) => next,
            Err(error) => {
                tracing::error!("failed to reload the configuration: {error:#}");
                return None;
            }
        };
        self.log.set_level(next.1.log_level);
        let changed = next.0.differences(raw);
        if changed.iter().any(|(_, reload)| matches!(reload, Reload::Startup))
            && next.1.syslog != settings.syslog
        {
            tracing::warn!("changes of the syslog settings require a restart");
        }
        let changed = changed.into_iter().filter(|(_, reload)| matches!(reload, Reload::Rebuild));
        let changed: Vec<_> = changed.map(|(path, _)| path).collect();
        // With TLS files, their content may have changed.
        if changed.is_empty() && next.1.client.tls == Tls::default() {
            tracing::info!("configuration reloaded; no restart needed");
            return None;
        }
        tracing::info!(
            "configuration reloaded; restarting the agent to apply: {}",
            match changed.as_slice() {
                [] => "certificates".to_owned(),
                changed => changed.join(", "),
            }
        );
        Some(next)
    }
}

async fn log_out(client: &Client) {
    if let Err(error) = client.close_token_source().await {
        tracing::warn!("Cannot log out, so the token stays until it expires: {error}");
    }
}

fn log_warnings(settings: &Settings) {
    for warning in &settings.warnings {
        tracing::warn!("{warning}");
    }
}

fn environment() -> Environment {
    Environment::system(rand::random())
}

/// Waits until the sender is dropped.
async fn dropped(stopped: oneshot::Receiver<()>) {
    let _ = stopped.await;
}
