//! The steps of an agent's start, in their order.
//!
//! The crate `formation` has run before: an agent that founds, joins or rebuilds a cluster has its identity by now.
//! A step gets what it needs as arguments, and calls no earlier one. An interrupted start leaves the same state as a crash.

use std::fs::File;
use std::path::PathBuf;

use anyhow::Result;
use config::{Arguments, Settings};
use data_dir::{datacenter_file, node_id};
use identity::revocations;
use identity::tokens::TokenStore;
use interop::in_place;
use locks::watch;
use pools::copies;
use runtime::exit::EXIT_STOPPED;
use runtime::pid_file::PidFile;
use telemetry::logging::{SYSLOG_PATHS, Syslog, print_notice};
use tls::Tls;

use crate::components::Components;
use crate::listeners::{self, Listeners};
use crate::main_loop::Running;
use crate::node::Node;
use crate::process::Process;
use crate::reload::Reload;
use crate::reports::banner;
use crate::{outage_copies, watches};

/// Starts an agent, and hands it to the main loop. Returns the exit status.
pub(crate) async fn run(
    mut settings: Settings,
    arguments: &Arguments,
    process: &mut Process<'_>,
) -> Result<u8> {
    if let Some(facility) = settings.process.syslog {
        let paths = SYSLOG_PATHS.map(PathBuf::from);
        let opening = Syslog::open(facility, &paths, print_notice);
        let Some(syslog) = process.run_step(opening).await else { return Ok(EXIT_STOPPED) };
        process.log.set_syslog(syslog?);
    }

    // Read who this agent is.
    let _data_dir_lock = open_data_dir(&settings).await?;
    let identity = identity::open(&settings)?;
    let tls = Tls::load(settings.tls.clone())?;
    let configured_id = settings.node.id.take();
    let data_dir = settings.node.data_dir.as_deref();
    settings.node.id = Some(node_id::resolve(data_dir, configured_id.as_deref())?);
    let watches = watches::Prepared::new(&settings.watches, &settings, &settings.tls)?;

    // Make sure that no other agent runs with this identity.
    let is_id_configured = configured_id.is_some();
    let holder_tag = revocations::holder_tag(&settings, identity.as_ref())?;
    let searching = Box::pin(copies::refuse(&settings, &tls, holder_tag, is_id_configured));
    let Some(searched) = process.run_step(searching).await else { return Ok(EXIT_STOPPED) };
    searched?;

    // Bind before gossip starts, so that other members never see an agent whose port is in use.
    let resources = process.resources.clone();
    let listeners = Listeners::bind(&settings.network, &tls, resources.workers.clone())?;

    // Become a member of the cluster.
    let mut tokens = TokenStore::open(&settings.acl, data_dir)?;
    if let Some(node_token) = identity.as_ref().and_then(|identity| identity.node_token()) {
        tokens.attach_node_token(node_token);
    }
    let copies_file = outage_copies::file(&settings, identity.as_ref());
    let starting = Box::pin(Node::start(&settings, &tls, identity, &mut tokens, &resources));
    let Some(node) = process.run_slow_step(starting).await else { return Ok(EXIT_STOPPED) };

    // Register this node's services, and build the API.
    let starting = Components::start(&settings, &tls, node?, tokens, copies_file, process);
    let components = Box::pin(starting).await?;
    let node = &components.node;

    // Record and announce the start.
    process.progress.started();
    let copied = Box::pin(copies::watch(&settings, &tls, &node.network.lan, is_id_configured));
    let _pid_file = settings.process.pid_file.as_deref().map(PidFile::write).transpose()?;
    banner::print(&settings, node, &tls);
    process.log.release();
    banner::log_warnings(&settings, node);
    if let Some(data_dir) = data_dir.filter(|_| settings.server.enabled) {
        datacenter_file::record(data_dir, &settings.node.datacenter);
    }

    // Serve.
    let dns = watch::Sender::new(listeners::dns_config(&settings));
    let servers = listeners.serve(&dns, &components, settings.process.cores());
    let mut reload = Reload::new(&settings, arguments, process.log, &tls, &components, dns);
    // A reload compares configurations, which lack a generated or stored ID.
    reload.current.node.id = configured_id;
    reload.watches.start(watches);
    Box::pin(Running { components, servers, reload, copied }.run(&settings, process)).await
}

/// Like [`data_dir::open`], but accepts the state of HashiCorp's server if a ticket lets this one take its place.
async fn open_data_dir(settings: &Settings) -> Result<Option<File>> {
    let lock = data_dir::acquire(settings)?;
    if !in_place::is_due(settings).await? {
        data_dir::check(settings)?;
    }
    data_dir::mark(settings)?;
    Ok(lock)
}
