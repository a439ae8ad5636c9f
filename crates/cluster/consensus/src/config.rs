//! Configuration of a member.

use std::time::Duration;

use crate::peer::{NodeId, Peer};

/// Raft's timings at a multiplier of 1.
///
/// A follower starts an election after the leader's lease (the maximum election timeout) plus one election timeout,
/// that is after 1 to 1.2 s of silence.
const HEARTBEAT: Duration = Duration::from_millis(100);
const ELECTION_MIN: Duration = Duration::from_millis(400);
const ELECTION_MAX: Duration = Duration::from_millis(600);

/// The longest lease at any multiplier.
///
/// A leader doesn't know its followers' multipliers, and a restart may change them. At the lowest one, every release refuses
/// votes for this long after a message.
const LEASE_MAX: Duration = ELECTION_MAX;

/// The failover without an explicit multiplier. The lease covers the interval of the heartbeats, and the silence a pause of 1.5 s.
const FAST_FAILOVER: FastFailover =
    FastFailover { lease: Duration::from_millis(600), silence: Duration::from_millis(1600) };

/// Settings of one member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Config {
    /// The id for an empty data directory, chosen at random by the caller. An existing directory keeps its own id, which
    /// [`Consensus::id`](crate::Consensus::id) returns.
    pub id: NodeId,
    /// Address of this server for its peers, `ip:port`.
    pub address: String,
    /// Node name of this server, for logs and status.
    pub name: String,
    /// Name of the cluster. Saved in the data directory and compared at each start, so that directories of different
    /// clusters can't be mixed up. At most 255 bytes; default `consul`.
    pub cluster: String,
    /// Interval of the leader's heartbeats. 10 ms to 10 s; default 150 ms.
    pub heartbeat_interval: Duration,
    /// Minimum time without a leader after which a follower stands for election. At least three heartbeat intervals;
    /// default 600 ms.
    pub election_timeout_min: Duration,
    /// Maximum of that time. More than the minimum; default 1.2 s.
    pub election_timeout_max: Duration,
    /// The longest lease of any leader, if the members may have different timeouts: the same on all, and at most their lowest
    /// maximum election timeout. A server doesn't vote for this long after its start, or else for its minimum election
    /// timeout. Default `None`.
    pub lease_max: Option<Duration>,
    /// Lets followers replace a leader before these timeouts. Default `None`.
    pub fast_failover: Option<FastFailover>,
    /// Whether the caller [fences](crate::Consensus::fence) a server that has missed a recovery, after it has checked the
    /// [witness](crate::Consensus::take_recovery_witness). Default: the server stops at once.
    pub defers_fence: bool,
    /// Maximum number of proposals in flight; further ones wait in order of arrival. 1 to 65,536; default 4,096.
    pub proposals_in_flight_max: usize,
    /// Entries after which a new checkpoint is made. 16 to 10 million; default 8,192.
    ///
    /// After a checkpoint of more than 8 MiB on a persistent disk, this limit and the next are minimums: the log must also
    /// have grown in proportion to that checkpoint.
    pub checkpoint_entries: u64,
    /// Bytes of log after which a new checkpoint is made, whatever the number of entries. 64 KiB to 64 GiB; default
    /// 128 MiB.
    pub checkpoint_bytes: u64,
    /// Entries before the checkpoint that are kept for followers that are slightly behind. Default 8,192.
    ///
    /// A single member keeps none for this purpose. On persistent disks the log is always kept from the older of the two
    /// checkpoints on, in case the newer one is damaged.
    pub trailing_entries: u64,
    /// Maximum size of these entries in bytes, accurate to a segment. At most 64 GiB; default 64 MiB.
    pub trailing_bytes: u64,
    /// Size of the first log segment. Small, because the start waits until it is filled with zeros. 8 KiB to 1 GiB; default
    /// 256 KiB.
    pub first_segment_bytes: u64,
    /// Size of later segments, which are preallocated in the background. 8 KiB to 1 GiB; default 16 MiB.
    pub segment_bytes: u64,
    /// Size of the cache of recent entries, from which they are applied and replicated without reading the disk. Entries
    /// that aren't on disk yet are kept beyond this size. Default 4 MiB.
    pub cache_bytes: usize,
    /// Seed of the random generator, for example for election timeouts. Random in production, fixed in simulations.
    pub seed: u64,
}

/// The timing of a failover that doesn't wait for an election timeout.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FastFailover {
    /// The lease that this server states as leader. More than a heartbeat interval, and at most the minimum election
    /// timeout.
    pub lease: Duration,
    /// The shortest silence after the end of a lease for which a follower suspects the leader.
    pub silence: Duration,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            id: 1,
            address: String::from("127.0.0.1:8300"),
            name: String::new(),
            cluster: String::from("consul"),
            heartbeat_interval: Duration::from_millis(150),
            election_timeout_min: Duration::from_millis(600),
            election_timeout_max: Duration::from_millis(1200),
            lease_max: None,
            fast_failover: None,
            defers_fence: false,
            proposals_in_flight_max: 4096,
            checkpoint_entries: 8192,
            checkpoint_bytes: 128 << 20,
            trailing_entries: 8192,
            trailing_bytes: 64 << 20,
            first_segment_bytes: 256 << 10,
            segment_bytes: 16 << 20,
            cache_bytes: 4 << 20,
            seed: 0,
        }
    }
}

/// A setting that is out of range.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{setting} must be {bounds}")]
pub struct ConfigError {
    /// The field of [`Config`].
    pub setting: &'static str,
    /// The valid range.
    pub bounds: &'static str,
}

impl Config {
    /// Returns the defaults with the timing of an agent that has this `raft_multiplier`.
    pub fn timed(multiplier: u32, has_fast_failover: bool) -> Self {
        Self {
            heartbeat_interval: HEARTBEAT * multiplier,
            election_timeout_min: ELECTION_MIN * multiplier,
            election_timeout_max: ELECTION_MAX * multiplier,
            lease_max: Some(LEASE_MAX),
            fast_failover: has_fast_failover.then_some(FAST_FAILOVER),
            ..Self::default()
        }
    }

    /// Returns this server as a peer with this id.
    pub fn peer(&self, id: NodeId) -> Peer {
        Peer { id, address: self.address.clone(), name: self.name.clone() }
    }

    pub(crate) fn validate(&self) -> Result<(), ConfigError> {
        let checks = [
            (self.cluster.len() <= 255, "cluster", "at most 255 bytes"),
            (self.address.len() <= crate::peer::PEER_TEXT_MAX, "address", "at most 1024 bytes"),
            (self.name.len() <= crate::peer::PEER_TEXT_MAX, "name", "at most 1024 bytes"),
            (
                (Duration::from_millis(10)..=Duration::from_secs(10))
                    .contains(&self.heartbeat_interval),
                "heartbeat_interval",
                "10 ms to 10 s",
            ),
            (
                self.election_timeout_min >= self.heartbeat_interval * 3,
                "election_timeout_min",
                "at least three heartbeat intervals",
            ),
            (
                self.election_timeout_max > self.election_timeout_min
                    && self.election_timeout_max <= Duration::from_secs(600),
                "election_timeout_max",
                "more than election_timeout_min and at most 10 minutes",
            ),
            (
                self.fast_failover.is_none_or(|FastFailover { lease, .. }| {
                    self.heartbeat_interval < lease && lease <= self.election_timeout_min
                }),
                "fast_failover.lease",
                "more than heartbeat_interval and at most election_timeout_min",
            ),
            (
                (1..=65_536).contains(&self.proposals_in_flight_max),
                "proposals_in_flight_max",
                "1 to 65,536",
            ),
            (
                (16..=10_000_000).contains(&self.checkpoint_entries),
                "checkpoint_entries",
                "16 to 10,000,000",
            ),
            (
                (64 << 10..=64 << 30).contains(&self.checkpoint_bytes),
                "checkpoint_bytes",
                "64 KiB to 64 GiB",
            ),
            (self.trailing_bytes <= 64 << 30, "trailing_bytes", "at most 64 GiB"),
            (
                (8 << 10..=1 << 30).contains(&self.first_segment_bytes),
                "first_segment_bytes",
                "8 KiB to 1 GiB",
            ),
            ((8 << 10..=1 << 30).contains(&self.segment_bytes), "segment_bytes", "8 KiB to 1 GiB"),
        ];
        for (holds, setting, bounds) in checks {
            if !holds {
                return Err(ConfigError { setting, bounds });
            }
        }
        Ok(())
    }
}
