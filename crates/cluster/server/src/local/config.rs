//! Server configuration.

mod backup;
mod capacity;
mod trust;

use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use consensus::Peer;
use journal::HistoryConfig;
use model::AutopilotConfig;
use protocol::FeatureLevel;
use specs::Acl;

pub use self::backup::{BackupConfig, BackupFounding, CheckSetting, InvalidSetting};
pub use self::capacity::{CapacityConfig, MaxStateBytes, MemoryProbe};
pub use self::trust::TrustConfig;

/// Settings of a server.
#[derive(Clone)]
pub struct Config {
    /// The datacenter it serves, in lower case.
    pub datacenter: String,
    /// Its node's name in the catalog.
    pub node_name: String,
    /// Where other members reach it.
    pub advertise_address: IpAddr,
    /// Where members of other datacenters reach it.
    pub advertise_address_wan: IpAddr,
    /// The port for requests between servers, as registered with the `consul` service.
    pub server_port: u16,
    /// ACL settings.
    pub acl: Acl,
    /// Its own part of the capacity.
    pub capacity: CapacityConfig,
    /// Settings of history.
    pub history: HistoryConfig,
    /// The settings of the cluster's certificate authority.
    pub trust: TrustConfig,
    /// This server's own part of the settings of backups.
    pub backup: BackupConfig,
    /// The keys that the leader copies from other datacenters.
    pub kv_replication: Vec<specs::KvReplication>,
    /// The rules of autopilot while this server leads, until an operator writes others.
    pub autopilot: AutopilotConfig,
    /// Whether the files set `cleanup_dead_servers`. As a default, true removes a voter only late, and false still replaces one.
    pub is_cleanup_explicit: bool,
    /// How many servers are to vote; `None` for all.
    pub voters: Option<usize>,
    /// Its zone; empty for none.
    pub zone: String,
    /// The plan of a takeover, as JSON, that this server awaits while the log has no entry of one.
    pub awaited_takeover: Option<String>,
    /// The shortest TTL that a session may have; default 10 s.
    pub session_ttl_min: Duration,
    /// How long a request is held while there is no leader; default 7 s.
    pub rpc_hold_timeout: Duration,
    /// The directory in which uploaded snapshots are verified. Its files are unlinked, so they
    /// vanish with the process.
    pub scratch_dir: PathBuf,
    /// How many threads compress a snapshot at the same time; 1 to 64, default as many as there are cores, at most 2.
    pub compress_threads: usize,
    /// What it knows from its ticket, if it has taken the place of one of HashiCorp's servers.
    pub in_place: Option<InPlace>,
    /// Whether it runs with `-dev`, and so restores any snapshot.
    pub is_dev: bool,
    /// How snapshots are verified and written.
    pub snapshot_execution: SnapshotExecution,
    /// The most rows that a read, or a slice of log entries, may visit on the event loop; default
    /// [`Config::STEP_ROWS_MAX`]. Longer work is offloaded.
    pub step_rows_max: usize,
    /// The level that it announces. Only a simulation of the previous release has another than the newest.
    pub level: FeatureLevel,
    /// Makes ids predictable, for simulations. Secrets of tokens are ids too, so production has none.
    pub seed: Option<u64>,
}

/// How a server with an empty log gets its first Raft configuration. Ignored if it has a log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum BootstrapMode {
    /// Wait until the leader of an existing cluster adds this server.
    #[default]
    Join,
    /// Bootstrap a cluster with this server as its only member.
    Bootstrap,
    /// Like `Bootstrap`, but first look for other servers for this long, and join if one has a
    /// cluster. Used when join addresses are configured: the server may be a former member that
    /// lost its disk.
    BootstrapUnlessFound(Duration),
    /// Wait for this many servers with the same `-bootstrap-expect`, then bootstrap with them.
    Expect(usize),
}

/// What a server knows from the ticket of its takeover.
#[derive(Debug, Clone, Default)]
pub struct InPlace {
    /// The voters of the old cluster, with their ids in this one.
    pub voters: Vec<Peer>,
    /// Whether its log has never had members. Later, an empty log is one that was lost.
    pub is_first_start: bool,
    /// The SHA-256 of the token that manages the server until the restore.
    pub token_sha256: Option<[u8; 32]>,
}

/// How snapshots are verified and written.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum SnapshotExecution {
    /// Streamed on a blocking thread.
    #[default]
    OnAThread,
    /// In memory on the calling task. For the simulator, which must not depend on threads.
    InPlace,
}

impl std::fmt::Debug for Config {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Config")
            .field("datacenter", &self.datacenter)
            .field("node_name", &self.node_name)
            .field("advertise_address", &self.advertise_address)
            .field("server_port", &self.server_port)
            .field("acl", &self.acl)
            .finish_non_exhaustive()
    }
}

impl Config {
    /// The rows that take up to a millisecond when each of them misses the processor's caches.
    pub const STEP_ROWS_MAX: usize = 1024;

    /// How long Consul 0.7.1 holds requests.
    pub const RPC_HOLD_TIMEOUT: Duration = Duration::from_secs(7);

    /// Whether this server is in the ACL datacenter.
    pub fn is_acl_datacenter(&self) -> bool {
        self.acl.is_enabled() && self.acl.datacenter == self.datacenter
    }

    /// Whether ACLs are enabled and another datacenter manages them.
    pub(crate) fn is_acl_secondary(&self) -> bool {
        self.acl.is_enabled() && !self.is_acl_datacenter()
    }

    /// This server's address in the Raft configuration, as `ip:port`.
    pub fn raft_address(&self) -> String {
        std::net::SocketAddr::new(self.advertise_address, self.server_port).to_string()
    }
}
