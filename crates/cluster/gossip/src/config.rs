//! Configuration of a member, and the timing of its pool.

use std::collections::BTreeMap;
use std::fmt;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use crate::keyring::Keyring;
use crate::member::{Member, Versions};
use crate::member_file::Storage;
use crate::network::NetworkFuture;

/// The longest name of a member, in bytes.
pub const NAME_LENGTH_MAX: usize = 255;

/// The longest label of a pool, in bytes.
pub const LABEL_LENGTH_MAX: usize = 255;

/// The maximum size of a member's tags on the wire, in bytes.
pub const TAGS_SIZE_MAX: usize = 512;

/// The tag with which a member replaces the others' [`Config::reconnect_timeout`] for itself, as one of Go's durations.
pub const RECONNECT_TIMEOUT_TAG: &str = "rc_tm";

/// Checks whether a member may join this pool. The error text is sent to the member that tried to
/// join.
pub type Admit = Arc<dyn Fn(&Member) -> Result<(), String> + Send + Sync>;

/// Decides whether this member may make itself known to a pool with HashiCorp's agents. The error is the reason for the other side or the caller.
pub type Gate = Arc<dyn Fn(Encounter) -> NetworkFuture<'static, Result<(), String>> + Send + Sync>;

/// A pool with agents of HashiCorp that this member doesn't know yet.
#[derive(Debug, Clone)]
pub struct Encounter {
    /// Its members.
    pub members: Vec<Member>,
    /// Its Lamport clock of user events; 1 if it has never had one.
    pub event_time: u64,
}

/// Configuration of a member of a pool.
#[derive(Clone)]
pub struct Config {
    /// The member's name, unique in the pool. 1 to [`NAME_LENGTH_MAX`] bytes without control
    /// characters.
    pub name: String,
    /// The address that other members use. Port 0 stands for the port that the network listens on.
    pub advertise: SocketAddr,
    /// The member's tags; at most [`TAGS_SIZE_MAX`] bytes in all.
    pub tags: BTreeMap<String, String>,
    /// The tag whose value identifies a member across restarts. With the same name and value, a member may move to another
    /// address without having failed. Default: none.
    pub identity_tag: Option<&'static str>,
    /// What is added to this member's running time in its [seniority](crate::Listing::seniority). Default: nothing.
    pub head_start: Duration,
    /// The label of the pool, such as `lan`. Our members with another label are refused; HashiCorp's have none.
    pub label: String,
    /// Timing of the pool. Default: [`Timing::lan`].
    pub timing: Timing,
    /// How long a failed member is kept and retried before it is reaped. Default: 72 hours.
    pub reconnect_timeout: Duration,
    /// How long a member that left is kept before it is reaped. Default: 24 hours.
    pub tombstone_timeout: Duration,
    /// Whether a restarted member rejoins its previous pool even if it had left it. Default: no.
    pub rejoin_after_leave: bool,
    /// Storage of the member file, from which a restarted member finds its pool again; usually a
    /// [`FileStorage`](crate::member_file::FileStorage). `None`: nothing is saved.
    pub member_file: Option<Arc<dyn Storage>>,
    /// Whether failed members stay in the member file, so that a partition heals even if both sides
    /// restart during it. Default: no.
    pub save_failed: bool,
    /// The encryption keys. `None`: gossip is not encrypted.
    pub keyring: Option<Keyring>,
    /// Whether a member with keys rejects what is not encrypted. Default: yes.
    pub verify_incoming: bool,
    /// Whether a member with keys encrypts what it sends. Default: yes.
    pub verify_outgoing: bool,
    /// Whether network coordinates are computed. Default: yes.
    pub coordinates: bool,
    /// The gossip protocol versions that this member advertises. Default: 1 to 5, speaking 2.
    pub protocol: Versions,
    /// The delegate (Serf) protocol versions that this member advertises. Default: 2 to 4, speaking
    /// 4.
    pub delegate: Versions,
    /// Admission check for other members. Default: all are admitted.
    pub admit: Admit,
    /// With a gate, a member looks at a pool before it joins. Default: none.
    pub gate: Option<Gate>,
    /// The label of its metrics. Default: LAN.
    pub kind: PoolKind,
    /// Seed of all random generators.
    pub seed: u64,
}

/// Which of an agent's pools a member is in.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PoolKind {
    /// That of its datacenter.
    Lan,
    /// That of the servers of all datacenters.
    Wan,
}

impl PoolKind {
    /// Returns the value of the label `network` of its metrics.
    pub fn name(self) -> &'static str {
        match self {
            Self::Lan => "lan",
            Self::Wan => "wan",
        }
    }
}

impl Config {
    /// Returns the defaults of a pool within one datacenter.
    pub fn new(name: impl Into<String>, advertise: SocketAddr, label: impl Into<String>) -> Self {
        const HOUR: Duration = Duration::from_secs(3600);
        Self {
            name: name.into(),
            advertise,
            tags: BTreeMap::new(),
            identity_tag: None,
            head_start: Duration::ZERO,
            label: label.into(),
            timing: Timing::lan(),
            reconnect_timeout: 72 * HOUR,
            tombstone_timeout: 24 * HOUR,
            rejoin_after_leave: false,
            member_file: None,
            save_failed: false,
            keyring: None,
            verify_incoming: true,
            verify_outgoing: true,
            gate: None,
            coordinates: true,
            protocol: Versions::PROTOCOL,
            delegate: Versions::DELEGATE,
            admit: Arc::new(|_| Ok(())),
            kind: PoolKind::Lan,
            seed: 0,
        }
    }

    /// Returns the defaults of the pool between datacenters.
    pub fn wan(name: impl Into<String>, advertise: SocketAddr) -> Self {
        Self {
            timing: Timing::wan(),
            save_failed: true,
            kind: PoolKind::Wan,
            ..Self::new(name, advertise, "wan")
        }
    }
}

impl fmt::Debug for Config {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter
            .debug_struct("Config")
            .field("name", &self.name)
            .field("advertise", &self.advertise)
            .field("label", &self.label)
            .finish_non_exhaustive()
    }
}

/// Timing of a pool.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Timing {
    /// Timeout of a request over TCP, connecting included.
    pub stream_timeout: Duration,
    /// Number of members that are asked for an indirect probe when a member doesn't respond.
    pub indirect_probes: usize,
    /// Each broadcast is sent this many times the logarithm of the pool's size.
    pub retransmit_factor: u32,
    /// The minimum suspicion timeout is this many probe intervals times the logarithm of the pool's
    /// size.
    pub suspicion_factor: u32,
    /// The timeout of a suspicion without confirmations is this many times the minimum.
    pub suspicion_factor_max: u32,
    /// Interval of full state syncs with a random member. Stretched in pools of more than 32
    /// members.
    pub sync_interval: Duration,
    /// Interval of attempts to reach a failed member, or one that only the member file names.
    pub reconnect_interval: Duration,
    /// Interval between two probes.
    pub probe_interval: Duration,
    /// Time without an ack after which indirect probes begin.
    pub probe_timeout: Duration,
    /// In a pool with fewer members than this probes run at double speed.
    pub small_pool: usize,
    /// Interval at which queued broadcasts are sent.
    pub gossip_interval: Duration,
    /// Number of members that each round of broadcasts goes to.
    pub gossip_fan_out: usize,
    /// How long a member that was declared down is still notified, so that it can refute that.
    pub gossip_to_dead: Duration,
    /// Upper bound (exclusive) of the local health score.
    pub awareness_max: u32,
}

impl Timing {
    /// Returns the timing within a datacenter.
    pub const fn lan() -> Self {
        Self {
            stream_timeout: Duration::from_secs(10),
            indirect_probes: 3,
            retransmit_factor: 4,
            suspicion_factor: 4,
            suspicion_factor_max: 6,
            sync_interval: Duration::from_secs(30),
            reconnect_interval: Duration::from_secs(30),
            probe_interval: Duration::from_secs(1),
            probe_timeout: Duration::from_millis(500),
            small_pool: 16,
            gossip_interval: Duration::from_millis(200),
            gossip_fan_out: 3,
            gossip_to_dead: Duration::from_secs(30),
            awareness_max: 8,
        }
    }

    /// Returns the timing between datacenters. It allows for round trips of 750 ms, and lets 500
    /// members agree on a failure within 30 s.
    pub const fn wan() -> Self {
        Self {
            suspicion_factor: 3,
            reconnect_interval: Duration::from_secs(3),
            probe_interval: Duration::from_millis(1500),
            probe_timeout: Duration::from_millis(750),
            small_pool: 0,
            gossip_interval: Duration::from_millis(250),
            gossip_fan_out: 4,
            gossip_to_dead: Duration::from_secs(60),
            ..Self::lan()
        }
    }

    /// Returns this timing, with nothing shorter than HashiCorp's agents expect (`memberlist/config.go`).
    pub(crate) fn with_hashicorp(self, kind: PoolKind) -> Self {
        let (interval, timeout, factor, sync) = match kind {
            PoolKind::Lan => (1000, 500, 4, 30),
            PoolKind::Wan => (5000, 3000, 6, 60),
        };
        Self {
            probe_interval: self.probe_interval.max(Duration::from_millis(interval)),
            probe_timeout: self.probe_timeout.max(Duration::from_millis(timeout)),
            suspicion_factor: self.suspicion_factor.max(factor),
            sync_interval: self.sync_interval.max(Duration::from_secs(sync)),
            small_pool: 0,
            ..self
        }
    }

    /// Returns the timing of tests on one machine.
    pub const fn local() -> Self {
        Self {
            stream_timeout: Duration::from_secs(1),
            indirect_probes: 1,
            retransmit_factor: 2,
            suspicion_factor: 3,
            sync_interval: Duration::from_secs(15),
            probe_timeout: Duration::from_millis(200),
            gossip_interval: Duration::from_millis(100),
            gossip_to_dead: Duration::from_secs(15),
            ..Self::lan()
        }
    }
}

/// Error of [`Gossip::start`](crate::Gossip::start).
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The name is empty, longer than [`NAME_LENGTH_MAX`], or has control characters.
    #[error("member name must have 1 to {NAME_LENGTH_MAX} bytes and no control characters, {0:?} has {len} bytes", len = .0.len())]
    Name(String),
    /// The label is longer than [`LABEL_LENGTH_MAX`].
    #[error("pool label must have at most {LABEL_LENGTH_MAX} bytes, it has {0}")]
    Label(usize),
    /// The tags are too large.
    #[error(transparent)]
    Tags(#[from] TagsError),
    /// The member file can't be read.
    #[error("cannot read the member file: {0}")]
    MemberFile(#[source] io::Error),
}

/// Error: the tags exceed [`TAGS_SIZE_MAX`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("tags take {size} bytes, more than {TAGS_SIZE_MAX}")]
pub struct TagsError {
    /// Their size on the wire, in bytes.
    pub size: usize,
}
