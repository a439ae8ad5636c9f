//! The messages of autopilot.

use std::time::Duration;

use model::{AutopilotConfig, ClusterHealth, RaftServer, ServerHealth};

pub(super) const CONFIG: AutopilotConfig = AutopilotConfig {
    cleanup_dead_servers: true,
    last_contact_threshold: Duration::from_secs(1),
    max_trailing_logs: 2,
    min_quorum: 3,
    server_stabilization_time: Duration::from_secs(4),
    create_index: 5,
    modify_index: 6,
    disable_upgrade_migration: false,
    is_cleanup_default: false,
};

pub(super) fn health() -> ClusterHealth {
    let server = ServerHealth {
        server: RaftServer::default(),
        serf_status: "alive".to_owned(),
        version: "1.8.0".to_owned(),
        last_contact: Some(Duration::from_secs(1)),
        last_term: 2,
        last_index: 3,
        healthy: true,
        stable_since_ms: 4,
        ..ServerHealth::default()
    };
    ClusterHealth { servers: vec![server] }
}
