//! Starts the part of a node that only a server has: its log and state, the tasks that follow them, and its RPC port.

use std::path::PathBuf;
use std::sync::Arc;

use agent::callers::Callers;
use agent::checks::Fetcher;
use anyhow::{Context as _, Result};
use authority::directory::Identity;
use config::Settings;
use consensus::{Disk, MemoryDisk, Transport};
use data_dir::kept_files;
use data_dir::layout::LOG_DIR;
use formation::server_config::{bootstrap_mode, open_history, raft_config, server_config};
use formation::{PromiseFile, peers_file};
use identity::secured;
use interop::calls;
use interop::guards::Guards;
use interop::in_place::Place;
use pools::key_proof;
use rpc::Listener;
use runtime::tasks::Tasks;
use server::{
    BootstrapMode, Dependencies, GossipContext, PoolTransport, Server, StartError, SystemClock,
};
use tokio::runtime::Handle;

use super::leadership;
use super::network::Network;
use super::rpc_handler::CountingHandler;
use crate::describe;

/// Starts a server, which answers no other member until [`serve`]. `place` is that of a takeover in place.
pub(super) async fn start(
    settings: &Settings,
    identity: Option<&Identity>,
    place: Option<Place>,
    promise: Option<&PromiseFile>,
    network: &Network,
    workers: &Handle,
    tasks: &Tasks,
) -> Result<Arc<Server>> {
    let server = Arc::new(open(settings, identity, place.as_ref(), promise, network).await?);
    if let Err(error) = accept_state(settings, place.as_ref(), &server, network).await {
        server.shutdown().await;
        return Err(error);
    }
    if let Some(requiring) = key_proof::require(settings, network.proof.as_ref(), &server) {
        tasks.spawn(requiring);
    }
    if let Some(place) = place {
        tasks.spawn(place.record_service(Arc::clone(&server)));
    }
    identity::follow_server(settings, identity, &network.tls, &server, tasks);
    tasks.spawn(kept_files::wake_journal(Arc::clone(&server)));
    let fetcher = Fetcher::new(settings.local.enable_link_local_checks, workers.clone());
    server.set_fetcher(Arc::new(fetcher));
    Ok(server)
}

/// Opens the log, after a recovery if the operator has asked for one, and builds the state.
async fn open(
    settings: &Settings,
    identity: Option<&Identity>,
    place: Option<&Place>,
    promise: Option<&PromiseFile>,
    network: &Network,
) -> Result<Server> {
    let data_dir = settings.node.data_dir.as_deref();
    let (disk, scratch_dir) = open_disk(settings)?;
    let mut config = server_config(settings, scratch_dir, identity);
    config.backup = server_backup::server_config(settings)?;
    config.acl.bootstrap_reset_file = data_dir.map(|dir| dir.join("acl-bootstrap-reset"));
    if settings.network.rpc_advertise.ip() != config.advertise_address {
        tracing::warn!(
            "advertise_addrs.rpc changes only the port: other members reach this server at its gossip IP address, {}",
            config.raft_address()
        );
    }
    let mut log = raft_config(settings, &config);
    let mut mode = bootstrap_mode(settings);
    if let Some(place) = place {
        log.id = place.configure(&mut config).unwrap_or(log.id);
        // The ticket names the first voters, whatever `bootstrap_expect` says.
        mode = BootstrapMode::Join;
    }

    let mut transport: Arc<dyn Transport> =
        Arc::new(PoolTransport::new(network.connections.clone()));
    if let Some(promise) = promise {
        transport = promise.gate(transport);
    }
    let context = GossipContext {
        gossip: &network.lan,
        config: &config,
        start: mode,
        transport: &*transport,
    };
    peers_file::recover(settings, &log, Arc::clone(&disk), context).await?;

    let dependencies = Dependencies {
        disk,
        history_disk: data_dir.and_then(|dir| open_history(dir, settings)),
        transport,
        calls: Arc::new(network.calls.clone()),
        clock: Arc::new(SystemClock),
        gossip: Some(network.lan.clone()),
        wan: network.wan.clone(),
    };
    let started = Server::start(config, log, dependencies, mode).await;
    started.map_err(|error| explain(error, settings))
}

/// Returns the disk of the log, and the directory for temporary files.
fn open_disk(settings: &Settings) -> Result<(Arc<dyn Disk>, PathBuf)> {
    let Some(data_dir) = &settings.node.data_dir else {
        return Ok((Arc::new(MemoryDisk::new()), std::env::temp_dir()));
    };
    let disk = kept_files::open_log(data_dir)
        .with_context(|| format!("opening {}", data_dir.join(LOG_DIR).display()))?;
    Ok((Arc::new(disk), data_dir.join("scratch")))
}

/// Adds the path to an I/O error, such as a full disk, and the stores to an error that advises to restore the backup.
fn explain(error: StartError, settings: &Settings) -> anyhow::Error {
    use consensus::StartError::{Damaged, Io, Missing};
    let stores = &settings.backup.stores;
    match (error, &settings.node.data_dir) {
        (StartError::Log(Io(reason)), Some(data_dir)) => {
            let log_dir = data_dir.join(LOG_DIR);
            anyhow::Error::from(reason).context(format!("opening {}", log_dir.display()))
        }
        (error @ StartError::Log(Damaged { .. } | Missing { .. }), _) if !stores.is_empty() => {
            anyhow::anyhow!("{error}. The setting backup.stores names {}", stores.join(" and "))
        }
        (error, _) => error.into(),
    }
}

/// Records beside the log what later starts must know. Fails if the state needs an identity that this server lacks.
async fn accept_state(
    settings: &Settings,
    place: Option<&Place>,
    server: &Server,
    network: &Network,
) -> Result<()> {
    if let Some(place) = place {
        place.record_start()?;
    }
    if let Some(data_dir) = &settings.node.data_dir {
        secured::check_state(data_dir, settings.identity.is_enrolled, server, &network.lan).await?;
    }
    Ok(())
}

/// Returns the server of the RPC port, which answers our members through `handler`, and HashiCorp's unless the guards refuse.
pub(super) fn serve(
    settings: &Settings,
    listener: Listener,
    handler: CountingHandler,
    server: &Server,
    guards: Arc<Guards>,
    network: &Network,
    tasks: &Tasks,
) -> impl Future<Output = ()> + Send + use<> {
    let callers = Callers::default();
    for pool in network.pools() {
        tasks.spawn(callers.clone().track(pool.clone()));
    }
    let is_held = Arc::new(move || guards.is_held());
    let limits = describe::api_limits(settings);
    let hashicorp = calls::handler(settings, &limits, &network.tls, server, callers, is_held);
    let listener = listener.with_hashicorp(hashicorp).with_proof(network.proof.clone());
    listener.serve(Arc::new(handler), Some(network.tls.clone()), tasks.stopped())
}

/// Starts the tasks that report on a server: on HashiCorp's agents beside it, on its leader, and in its metrics.
pub(super) fn watch(server: &Arc<Server>, guards: Arc<Guards>, tasks: &Tasks) {
    tasks.spawn(guards.watch(Arc::downgrade(server)));
    tasks.spawn(leadership::watch(Arc::clone(server)));
    let server = Arc::clone(server);
    tasks.spawn(async move { server.sample_metrics().await });
}
