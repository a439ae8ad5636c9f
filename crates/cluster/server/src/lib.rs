//! The Consul server: serves reads and writes on the replicated state.
//!
//! This is the only crate that sees both the state (`state`) and Raft (`consensus`). It knows neither HTTP nor DNS.
//! Start with [`Server`], then read `requests/write.rs` and `requests/read.rs`.
//!
//! A folder imports only from those below it in this table, which `cargo xtask tidy` reads. Only the first two take `Core`,
//! which has all parts. The others hold or take the parts that they need.
//!
//! | folder | job |
//! | --- | --- |
//! | `server` | the start and the stop, the state machine, the background task, the order of the leader's duties |
//! | `requests` | the pipelines of reads, writes, operations and saves |
//! | `reads` | executes authorized reads; pages and subscriptions |
//! | `history` | reads of the journal, undo and revert |
//! | `restore` | restores, their dry runs, rebuilds, and the entry of a takeover |
//! | `backups` | the settings, the destinations and the verdict |
//! | `membership` | bootstrap, recovery, autopilot, upgrades, the comparison of states, the members in the catalog |
//! | `catalog` | registrations, node ids, external checks |
//! | `expiry` | the ends of sessions, lock-delays, tokens and tombstones |
//! | `acl` | changes of tokens, policies and roles; logins; their replication |
//! | `trust` | the certificate authority, revocations, gossip keys |
//! | `access` | resolves a token to its permissions |
//! | `datacenters` | the WAN pool, calls to other datacenters, the replication of keys |
//! | `proposer` | the only way into the log: lanes, stamps, the capacity, disk space |
//! | `traffic` | counts requests for the samples of `consul operator top` |
//! | `generation` | keeps one history after a recovery or a rebuild |
//! | `leadership` | who leads, the way to the leader, the consistency of reads |
//! | `local` | this server's settings, and its handles to the log, the state and gossip |
//! | `metrics` | the handles of metrics |
//! | `earlier` | readers of what releases up to 0.7.0 have stored |

mod access;
mod acl;
mod backups;
mod catalog;
mod datacenters;
mod earlier;
mod expiry;
mod generation;
mod history;
mod leadership;
mod local;
mod membership;
mod metrics;
mod proposer;
mod reads;
mod requests;
mod restore;
mod server;
mod traffic;
mod trust;

pub use backups::{BackupAssignment, Backups, RecordsAssignment, RemovedStore, recorded_backup};
pub use catalog::presence::Unserved;
pub use generation::{KeepError, generations_in, judge_statements};
pub use journal::{HistoryConfig, Journal, Limits as JournalLimits};
pub use local::clock::{SystemClock, WallClock};
pub use local::config::{
    BackupConfig, BackupFounding, BootstrapMode, CapacityConfig, CheckSetting, Config, InPlace,
    InvalidSetting, MaxStateBytes, MemoryProbe, SnapshotExecution, TrustConfig,
};
pub use local::directory::RAFT as RAFT_ID_TAG;
pub use local::gate::ServingGate;
pub use local::no_peers::NoPeers;
pub use local::replication_token::ReplicationToken;
pub use local::transport::PoolTransport;
pub use membership::readiness::NotReady;
pub use membership::recovery::{
    GossipContext, PeersError, RecoveryError, read_peers_file, recover, recover_with_gossip,
};
pub use restore::rebuild::{RebuildOptions, RebuildSource, Rebuilt};
pub use restore::survivor::{ReplayError, Survivor, replay};
pub use server::machine::Observer;
pub use server::{Dependencies, Server, ServerStatus, StartError};
pub use specs::{Acl, KvReplication};
pub use state::{Digest as StateDigest, TrustTable, View};
pub use trust::gossip_keys::{keys_of, replace_keys};
pub use trust::recoveries::Recoveries;
