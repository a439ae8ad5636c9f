//! The names in a data directory that several crates use; `docs/internals/data-directory.md` has all.

pub use config::LAN_KEYRING_FILE;
pub use consensus::disk::RESERVE_FILE;

/// The file in which an operator lists the remaining servers after a permanent loss of quorum.
pub const PEERS_FILE: &str = "raft/peers.json";

/// The file with a server's promise to an attempt at founding or recovering its cluster.
pub const PROMISE_FILE: &str = "promise.json";

/// The file with the generation of the servers that a client agent uses.
pub const GENERATION_FILE: &str = "serf/generation";

/// The directory of the Raft log and checkpoints, within the data directory.
pub const LOG_DIR: &str = "raft";

/// The directory of the journal of history, within the data directory.
pub const HISTORY_DIR: &str = "history";

/// The keys of the WAN pool, named as in Consul 0.7.1.
pub const WAN_KEYRING_FILE: &str = "serf/remote.keyring";
