//! The settings of a server and its log, and the way in which it finds its first peers.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use agent::join::{JoinAddress, JoinHost};
use config::Settings;
use config::settings::GossipConfig;
use consensus::Disk;
use data_dir::kept_files;
use data_dir::layout::HISTORY_DIR;
use runtime::memory;
use server::BootstrapMode;

/// How long a new server in bootstrap mode looks for an existing cluster at its join addresses before it creates one.
const BOOTSTRAP_DELAY: Duration = Duration::from_secs(5);

/// Whether the configuration names other agents to join. A join list that all agents share also names this one.
fn has_join_targets(settings: &Settings) -> bool {
    let GossipConfig { lan, discovery, .. } = &settings.gossip;
    let me = JoinAddress { host: JoinHost::Ip(lan.advertise.ip()), port: lan.advertise.port() };
    lan.retry_join.iter().any(|address| *address != me) || discovery.is_some()
}

/// Returns the settings of a server, without those of its backup.
pub fn server_config(
    settings: &Settings,
    scratch_dir: PathBuf,
    enrolled: Option<&authority::directory::Identity>,
) -> server::Config {
    server::Config {
        trust: server::TrustConfig {
            is_enrolled: settings.identity.is_enrolled,
            auto_encrypt: settings.identity.allows_auto_encrypt,
            domain: settings.dns.domain.clone(),
            certificate_ttl: settings.identity.certificate_ttl,
            founding: enrolled.and_then(|identity| identity.founding.clone()),
            saved_roots: enrolled.map(|identity| identity.roots.clone()).unwrap_or_default(),
            departed_token_ttl: server::TrustConfig::DEPARTED_TOKEN_TTL,
        },
        backup: server::BackupConfig::default(),
        datacenter: settings.node.datacenter.clone(),
        node_name: settings.node.name.clone(),
        advertise_address: settings.gossip.lan.advertise.ip(),
        advertise_address_wan: settings.network.advertise_addr_wan,
        server_port: settings.network.rpc_advertise.port(),
        acl: settings.acl.server.clone(),
        capacity: server::CapacityConfig {
            memory: Some(Arc::new(memory::usable_bytes)),
            used_memory: Some(Arc::new(|| {
                memory::status_field("RssAnon:").map(|bytes| bytes as u64)
            })),
            max_state_bytes: server::MaxStateBytes::new(settings.server.max_state_bytes),
        },
        history: settings.server.history,
        session_ttl_min: settings.server.session_ttl_min,
        rpc_hold_timeout: server::Config::RPC_HOLD_TIMEOUT,
        scratch_dir,
        kv_replication: settings.server.kv_replication.clone(),
        autopilot: settings.server.autopilot,
        compress_threads: settings.process.cores().min(2),
        in_place: None,
        is_dev: settings.node.dev,
        is_cleanup_explicit: settings.server.is_cleanup_explicit,
        voters: settings.server.voters,
        zone: settings.node.zone.clone(),
        awaited_takeover: None,
        snapshot_execution: server::SnapshotExecution::OnAThread,
        step_rows_max: server::Config::STEP_ROWS_MAX,
        level: rpc::FeatureLevel::NEWEST,
        seed: None,
    }
}

/// Returns the settings of its log, with the id that a new log gets.
pub fn raft_config(settings: &Settings, config: &server::Config) -> consensus::Config {
    consensus::Config {
        id: rand::random(),
        address: config.raft_address(),
        name: settings.node.name.clone(),
        seed: rand::random(),
        ..raft_timing(settings)
    }
}

/// Returns the timeouts of the log.
pub fn raft_timing(settings: &Settings) -> consensus::Config {
    consensus::Config::timed(settings.server.raft_multiplier, settings.server.fast_failover)
}

/// Returns how a server with an empty log comes to its first configuration.
pub fn bootstrap_mode(settings: &Settings) -> BootstrapMode {
    if settings.server.bootstrap && !settings.identity.is_enrolled && has_join_targets(settings) {
        return BootstrapMode::BootstrapUnlessFound(BOOTSTRAP_DELAY);
    }
    if settings.server.bootstrap || settings.node.dev {
        return BootstrapMode::Bootstrap;
    }
    match settings.server.bootstrap_expect {
        Some(expected) => BootstrapMode::Expect(usize::try_from(expected).unwrap_or(usize::MAX)),
        None => BootstrapMode::Join,
    }
}

/// Opens the directory of the journal. A server starts without it, since history must not prevent writes.
pub fn open_history(data_dir: &Path, settings: &Settings) -> Option<Arc<dyn Disk>> {
    let path = data_dir.join(HISTORY_DIR);
    match kept_files::open_history(data_dir, settings.server.history.limits.max_bytes) {
        Ok(disk) => Some(Arc::new(disk)),
        Err(error) => {
            let path = path.display();
            tracing::error!(
                "cannot open {path}: {error}; history is kept in memory until a restart"
            );
            None
        }
    }
}
