//! The agent's life cycle: it starts the components, serves until a signal, request or failure, and shuts down.

use std::path::PathBuf;
use std::sync::Arc;

use config::{Arguments, Settings};
use data_dir::{datacenter_file, node_id};
use identity::revocations;
use interop::in_place;
use pools::copies;
use runtime::exit::EXIT_STOPPED;
use runtime::notify::Notifier;
use runtime::pid_file::PidFile;
use runtime::signals::Signals;
use runtime::{event_loop, open_files, watchdog, workers};
use spans::Tracer;
use telemetry::logging::{self, Log, Syslog, print_notice};
use telemetry::metrics::Registry;
use telemetry::traces::Exporter;
use tls::Tls;

use crate::components::Components;
use crate::dns_copies;
use crate::listeners::{self, Listeners};
use crate::main_loop::Running;
use crate::reload::Reload;
use crate::reports::banner;
use crate::watches::{self, Watches};

/// The process-wide facilities that every phase of the life cycle uses.
pub(crate) struct Process<'a> {
    pub(crate) log: &'a Log,
    pub(crate) metrics: &'a Registry,
    pub(crate) tracer: Option<Tracer>,
    pub(crate) signals: Signals,
    pub(crate) notifier: Notifier,
    /// The limit on open file descriptors.
    pub(crate) open_files: usize,
    pub(crate) workers: workers::Workers,
    pub(crate) progress: watchdog::LoopPulse,
}

/// Runs an agent until it stops, and returns the exit status.
///
/// A reload reads the configuration from `arguments` again.
///
/// # Errors
/// If the agent cannot start.
pub fn agent(settings: Settings, arguments: &Arguments) -> anyhow::Result<u8> {
    datacenter_file::check(&settings)?;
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
    scheduler::upkeep::set(runtime::allocator::collect_if_due);
    runtime::allocator::start_purging()?;
    let node = &settings.node;
    let traces =
        Exporter::start(&settings.traces, &node.name, &node.datacenter, crate::release::BUILD)?;
    let tracer = traces.as_ref().map(|traces| traces.tracer.clone());
    let progress = watchdog::start(settings.process.watchdog_timeout)?;
    let status = event_loop::run(progress.clone(), async {
        // Install the handlers first, so that a signal during startup is not lost.
        let signals = Signals::listen(metrics.clone())?;
        let notifier = Notifier::from_environment();
        let workers = workers::Workers::start(&settings)?;
        let mut process = Process {
            log: &log,
            metrics: &metrics,
            tracer,
            signals,
            notifier,
            open_files,
            workers,
            progress,
        };
        Box::pin(run(settings, arguments, &mut process)).await
    })?;
    if let Some(traces) = traces {
        traces.finish();
    }
    metrics.finish();
    log.release();
    status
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

async fn run(
    mut settings: Settings,
    arguments: &Arguments,
    process: &mut Process<'_>,
) -> anyhow::Result<u8> {
    if let Some(facility) = settings.process.syslog {
        let paths = logging::SYSLOG_PATHS.map(PathBuf::from);
        tokio::select! {
            biased;
            () = process.signals.stop() => return Ok(EXIT_STOPPED),
            syslog = Syslog::open(facility, &paths, print_notice) => process.log.set_syslog(syslog?),
        }
    }
    let _data_dir_lock = data_dir::acquire(&settings)?;
    if !in_place::is_due(&settings).await? {
        data_dir::check(&settings)?;
    }
    data_dir::mark(&settings)?;
    let identity = identity::open(&settings)?;
    let tls = Tls::load(settings.tls.clone())?;
    let configured_id = settings.node.id.take();
    let data_dir = settings.node.data_dir.as_deref();
    settings.node.id = Some(node_id::resolve(data_dir, configured_id.as_deref())?);
    let watches = watches::Prepared::new(&settings.watches, &settings, &settings.tls)?;
    let is_id_configured = configured_id.is_some();
    let holder_tag = revocations::holder_tag(&settings, identity.as_ref())?;
    tokio::select! {
        biased;
        () = process.signals.stop() => return Ok(EXIT_STOPPED),
        checked = Box::pin(copies::refuse(&settings, &tls, holder_tag, is_id_configured)) => checked?,
    }
    // Bind before gossip starts, so that other members never see an agent whose port is in use.
    let listeners = Listeners::bind(&settings.network, &tls, process.workers.handle())?;
    let Some(components) = Box::pin(Components::start(&settings, &tls, identity, process)).await?
    else {
        return Ok(EXIT_STOPPED);
    };

    process.progress.started();
    let copied =
        Box::pin(copies::watch(&settings, &tls, &components.node.gossip, is_id_configured));
    let _pid_file = settings.process.pid_file.as_deref().map(PidFile::write).transpose()?;
    banner::print(&settings, &components.node, &tls);
    process.log.release();
    banner::log_warnings(&settings, &components.node);
    if let Some(dir) = settings.node.data_dir.as_deref().filter(|_| settings.server.enabled) {
        datacenter_file::record(dir, &settings.node.datacenter);
    }

    let dns = locks::watch::Sender::new(listeners::dns_config(&settings));
    dns_copies::start(&components.dns_copies, dns.subscribe(), &components.node);
    let servers = listeners.serve(&dns, &components, settings.process.cores());
    let mut reload = Reload {
        current: settings.clone(),
        arguments,
        log: process.log,
        tls: &tls,
        reporter: Arc::clone(&components.node.reporter),
        agent: components.agent.clone(),
        api: components.api.clone(),
        journal: components.node.role.journal(),
        max_state_bytes: components.node.role.max_state_bytes(),
        watches: Watches::default(),
        dns,
    };
    // A reload compares configurations, which lack a generated or stored ID.
    reload.current.node.id = configured_id;
    reload.watches.start(watches);
    Box::pin(Running { components, servers, reload, copied }.run(&settings, process)).await
}
