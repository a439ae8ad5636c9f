//! Sets the process up for an agent: its limits, log, metrics, threads and signals. `start.rs` goes on from there.

use config::{Arguments, Settings};
use data_dir::datacenter_file;
use pools::copies;
use runtime::notify::Notifier;
use runtime::pid_file::PidFile;
use runtime::signals::Signals;
use runtime::workers::Workers;
use runtime::{allocator, event_loop, open_files, watchdog};
use telemetry::logging::{Log, print_notice};
use telemetry::metrics::Registry;
use telemetry::traces::Exporter;
use tls::Tls;

use crate::process::{Process, Resources};
use crate::{release, start, watches};

/// Runs an agent until it stops, and returns the exit status.
///
/// A reload reads the configuration from `arguments` again.
///
/// # Errors
/// If the agent cannot start.
pub fn agent(settings: Settings, arguments: &Arguments) -> anyhow::Result<u8> {
    datacenter_file::check(&settings)?;
    if let Some(path) = &settings.process.pid_file {
        PidFile::check(path)?;
    }
    let raised = open_files::raise_limit();
    open_files::grow_table();
    let log = Log::start(settings.process.log_level)?;
    log.configure(settings.process.log_json, settings.process.log_file.as_ref())?;
    let metrics = Registry::start(&settings.telemetry)?;
    metrics.install()?;
    metrics.predefine(settings.server.enabled);
    for warning in &settings.diagnostics.warnings {
        print_notice(&format!("==> WARNING: {warning}"));
    }
    print_notice("==> Starting Consul agent...");
    if let Err(error) = raised {
        tracing::warn!("cannot raise the limit of open files: {error}");
    }
    let open_files = open_files::limit();
    scheduler::enable_threads();
    scheduler::upkeep::set(allocator::collect_if_due);
    allocator::start_purging()?;
    let node = &settings.node;
    let traces = Exporter::start(&settings.traces, &node.name, &node.datacenter, release::BUILD)?;
    let tracer = traces.as_ref().map(|traces| traces.tracer.clone());
    let progress = watchdog::start(settings.process.watchdog_timeout)?;
    let mut restart = None;
    let status = event_loop::run(progress.clone(), async {
        // Install the handlers first, so that a signal during startup is not lost.
        let signals = Signals::listen(metrics.clone())?;
        let notifier = Notifier::from_environment();
        let workers = Workers::start(&settings)?;
        let resources = Resources { open_files, workers: workers.handle(), tracer };
        let mut process = Process {
            log: &log,
            metrics: &metrics,
            signals,
            notifier,
            progress,
            resources,
            restart: None,
        };
        let status = Box::pin(start::run(settings, arguments, &mut process)).await;
        restart = process.restart;
        status
    })?;
    if let Some(traces) = traces {
        traces.finish();
    }
    metrics.finish();
    log.release();
    match restart {
        Some(restart) if status.is_ok() => restart.execute()?,
        Some(_) | None => status,
    }
}

/// Validates the TLS files, the watches, the protections and the data directory as [`agent()`] does, without starting anything.
///
/// # Errors
/// The reason why the agent would not start.
pub fn check(settings: &Settings) -> anyhow::Result<()> {
    data_dir::refuse_unsafe(settings)?;
    datacenter_file::check(settings)?;
    copies::refuse_marked(settings)?;
    if let Some(path) = &settings.process.pid_file {
        PidFile::check(path)?;
    }
    let mut tls = settings.tls.clone();
    if settings.identity.auto_encrypt && tls.cert_file.is_none() {
        // It gets that certificate at its start.
        (tls.https, tls.https_override) = (false, None);
    }
    Tls::load(tls.clone())?;
    watches::Prepared::new(&settings.watches, settings, &tls).map(drop)
}

/// Returns whether an error of [`config::load`] or [`check`] may pass without a change of the configuration.
pub fn is_transient(error: &anyhow::Error) -> bool {
    // Another service may still be writing the certificates.
    let lacks_file = matches!(error.downcast_ref(), Some(tls::TlsError::File { .. }));
    lacks_file || error.downcast_ref().is_some_and(config::ConfigError::is_transient)
}
