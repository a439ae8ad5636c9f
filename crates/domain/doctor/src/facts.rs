//! What was observed, without any judgement.
//!
//! Servers send a [`Report`] to other agents, so its field names must stay, and new fields need defaults.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};

mod capacity;

pub use capacity::{Capacity, CapacityLimit, Folders, Writer};

/// A fact, or the reason why it could not be collected.
pub type Observed<T> = Result<T, String>;

/// What a running agent has found out about itself and its datacenter.
#[derive(Debug, Clone)]
pub struct Agent {
    /// Its own report if it is a client agent. That of a server is in `servers`.
    pub client: Option<Report>,
    /// The servers that it knows from gossip or Raft.
    pub servers: Vec<Server>,
    /// The catalog, as the leader returned it.
    pub catalog: Observed<Catalog>,
    /// Its load.
    pub load: Observed<Load>,
    /// What its requests have cost, if that was measured.
    pub traffic: Option<Traffic>,
    /// The write lanes of the leader.
    pub lanes: Observed<Vec<LaneLoad>>,
    /// How full the cluster is; `None` with servers that can't tell.
    pub capacity: Option<Observed<Capacity>>,
    /// The servers' verdict on backups.
    pub backup: Observed<Backup>,
    /// Why the leader's last attempt to replicate the ACLs has failed.
    pub acl_replication: Option<String>,
    /// The datacenters that have joined this one with a token, and are not in the WAN pool.
    pub absent_datacenters: Vec<String>,
    /// The client agents that have not returned since a rebuild.
    pub absent_agents: Vec<String>,
    /// The leader's comparison of the servers' states.
    pub states: Observed<Vec<ComparedState>>,
    /// What protects this agent.
    pub security: Security,
    /// What the servers announce about the ways by which new machines join.
    pub joining: Joining,
    /// What gossip tells of a takeover.
    pub hashicorp: Hashicorp,
    /// What the log says of it.
    pub takeover: Observed<TakeoverPhase>,
    /// Where the upgrade stands; `None` with HashiCorp's servers.
    pub upgrade: Option<Observed<Upgrade>>,
    /// The id of each generation that alive servers have, and their names.
    pub generations: Vec<(String, Vec<String>)>,
    /// Whether it is a client agent that has no server to send requests to.
    pub uses_no_server: bool,
    /// Whether it is a client agent whose servers give their reports only to servers.
    pub gets_no_reports: bool,
    /// The copies from which it answers without servers.
    pub copies: Copies,
}

/// What would keep a new machine from joining. The default is nothing.
#[derive(Debug, Clone, Default)]
pub struct Joining {
    /// The servers whose own lasting join token admits no server, each with the cause, such as "has expired".
    pub unusable_tokens: Vec<(String, String)>,
    /// The servers whose own token expires soon, each with the rest of its life.
    pub expiring_tokens: Vec<(String, Duration)>,
    /// The leader, if it finds no server at the addresses that the cluster gives out.
    pub unreachable_from: Option<String>,
}

/// The copies of an agent. The default is that of a healthy day.
#[derive(Debug, Clone, Default)]
pub struct Copies {
    /// The number of reads that DNS has answered from old data in a present outage.
    pub dns_answers: u64,
    /// The same for HTTP.
    pub http_answers: u64,
    /// The time since the first of them.
    pub since: Duration,
    /// The greatest age of their data.
    pub oldest: Duration,
    /// The folders of `offline.key_prefixes` that it doesn't follow.
    pub unfollowed: Vec<(String, FolderCause)>,
}

/// Why an agent doesn't follow a folder.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FolderCause {
    /// Its `acl.down_policy` is `deny`.
    Off,
    /// It has no token that may read there.
    NoToken,
    /// Its folders would exceed so many bytes.
    TooLarge(usize),
    /// The servers keep no subscription for it.
    Declined,
    /// They refuse the listing with this error.
    Refused(String),
}

/// The servers' verdict on backups.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Backup {
    /// They know of none.
    None,
    /// A destination doesn't have the current state yet, and nothing has failed.
    Starting,
    /// Every destination is up to date.
    Ok,
    /// There are problems.
    Failing {
        /// Those of destinations, each with the destination's id.
        destinations: Vec<(String, String)>,
        /// Those of single servers.
        servers: Vec<String>,
    },
}

/// What a cluster does for its clients.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TakeoverPhase {
    /// It waits for the state of HashiCorp's servers.
    Awaiting,
    /// It answers reads and writes, as does every cluster without a takeover.
    Serving,
    /// Its state goes back to HashiCorp's servers.
    HandedBack,
}

/// What a server knows of the upgrade to its release.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Upgrade {
    /// That release.
    pub release: String,
    /// Whether the last step was taken.
    pub is_finished: bool,
    /// The names of the servers that are too old to take part.
    pub refused: Vec<String>,
}

/// The state of a takeover from HashiCorp's servers. The default is that there is none.
#[derive(Debug, Clone, Default)]
pub struct Hashicorp {
    /// The names of its servers that are alive in this datacenter.
    pub servers: Vec<String>,
    /// Whether a server refuses the calls of its agents until a restore.
    pub is_held: bool,
}

/// What an agent leaves unprotected. The default is nothing.
#[derive(Debug, Clone, Default)]
pub struct Security {
    /// The gaps in its settings.
    pub gaps: Vec<SecurityGap>,
    /// The addresses other than loopback on which it serves HTTP without TLS.
    pub plain_http: Vec<String>,
    /// The addresses other than loopback on which it serves DNS, whose queries have no token.
    pub open_dns: Vec<String>,
    /// The origin of its token for DNS, if the servers don't know that token.
    pub unknown_dns_token: Option<TokenOrigin>,
}

/// Who has given an agent one of its tokens, and so has to replace it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TokenOrigin {
    /// The cluster, when the node joined. The agent fetches a new one by itself.
    Cluster,
    /// A person, in the settings or over HTTP.
    Operator,
}

/// A protection that is off, or a token that is missing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SecurityGap {
    /// Gossip is not encrypted.
    PlainGossip,
    /// Calls to servers are not encrypted.
    PlainCalls,
    /// This server accepts members without a certificate.
    UnverifiedMembers,
    /// Any certificate of the authority passes for a server's.
    UnverifiedServers,
    /// Requests without a token may write everything.
    OpenAccess,
    /// The token for DNS may not read all nodes and services.
    BlindDns,
    /// The agent's token may not write its node.
    NoAgentToken,
    /// The agent's token is that from joining, and no longer exists.
    DeletedNodeToken,
}

/// A server's result in the comparison of states.
#[derive(Debug, Clone)]
pub struct ComparedState {
    /// Its node name.
    pub server: String,
    /// How its state relates to the others.
    pub status: StateStatus,
    /// The tables in which it differs.
    pub tables: Vec<String>,
}

/// How a server's state relates to those of the others.
#[derive(Debug, Clone, Copy)]
pub enum StateStatus {
    /// It is equal.
    Equal,
    /// It differs from the majority, and is not used until it is rebuilt.
    InRepair,
    /// It differs from the majority within an hour of a rebuild.
    DiffersAgain,
    /// States differ, and no majority of the voters has the same.
    NoMajority,
    /// It was not compared, for this reason.
    NotCompared(&'static str),
}

/// A server as the examining agent sees it.
#[derive(Debug, Clone)]
pub struct Server {
    /// Its identity. The id is 0 if it is unknown.
    pub peer: Peer,
    /// Its `bootstrap_expect`; 1 in bootstrap mode.
    pub expect: Option<usize>,
    /// Its settings for votes; `None` if gossip doesn't have them.
    pub voting: Option<Voting>,
    /// Its Raft configuration, which all releases return. An error means that it did not respond.
    pub membership: Observed<Membership>,
    /// Its report.
    pub report: Observed<Report>,
    /// What it knows of recoveries; `None` if its release can't tell.
    pub recovery: Option<Observed<Recovery>>,
    /// When the report was requested and received, by the examining agent's clock, in milliseconds since 1970.
    pub round_trip_ms: (i64, i64),
}

/// The settings of a server that decide about its vote.
#[derive(Debug, Clone, Default)]
pub struct Voting {
    /// Its `voters`.
    pub voters: Option<usize>,
    /// Its zone; empty for none.
    pub zone: String,
}

/// What a server knows of past recoveries, and of its own next one.
#[derive(Debug, Clone, Default)]
pub struct Recovery {
    /// The index of the last log entry that it has applied.
    pub applied_index: u64,
    /// The recoveries that nobody has acknowledged, oldest first.
    pub unacknowledged: Vec<PastRecovery>,
    /// Why it waits, or why its `recovery` would fail.
    pub problems: Vec<String>,
}

/// A recovery that has happened.
#[derive(Debug, Clone)]
pub struct PastRecovery {
    /// Its time, in RFC 3339.
    pub time: String,
    /// The server that has carried it out.
    pub node: String,
    /// The surviving server or the store from which the data came.
    pub source: String,
}

/// The identity of a server.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Peer {
    /// The Raft id, which belongs to the data directory.
    pub id: u64,
    /// The node name.
    pub name: String,
    /// The RPC address.
    pub address: String,
}

/// One server's Raft configuration.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Membership {
    /// Whether that server leads.
    pub is_leader: bool,
    /// The voters; none before the bootstrap.
    pub voters: Vec<Peer>,
    /// The ids of the members without a vote.
    pub learners: Vec<u64>,
}

/// What an agent reports about itself.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Report {
    /// Its node name.
    pub node: String,
    /// When it began and finished the report, by its own clock, in milliseconds since 1970.
    pub collected_ms: (i64, i64),
    /// Its Raft state, on a server.
    pub raft: Option<Raft>,
    /// Its attempts to open new connections to the servers.
    pub probes: Vec<Probe>,
    /// Its disk and certificates.
    pub host: Host,
    /// Its pings of the servers.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub pings: Vec<Probe>,
    /// A server's probes of client agents.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub clients: Option<Clients>,
    /// A server's probes of other datacenters.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub remote_servers: Vec<RemoteServer>,
    /// What keeps it, or others, out of its gossip pools.
    #[serde(default, skip_serializing_if = "Pools::is_empty")]
    pub pools: Pools,
    /// A server's journal of history; `None` until the server has the cluster's state.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub history: Option<History>,
    /// A server's `acl.default_policy`, or `off` without ACLs; `None` on a client agent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub default_policy: Option<String>,
}

/// What a server has of history.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct History {
    /// Whether history is enabled in its state.
    pub is_enabled: bool,
    /// The first and last index of the ranges that its journal lacks, newest first.
    pub gaps: Vec<(u64, u64)>,
    /// The warning and its remedy, if size and not age ends the history.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cut_short: Option<(String, String)>,
    /// What restores have lost, each with its remedy.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub losses: Vec<(String, String)>,
    /// The same for the losses that are older than a day, and whose states are kept since nobody has acknowledged them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub old_losses: Vec<(String, String)>,
}

/// An agent's problems with gossip.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Pools {
    /// The members of the LAN pool that it has failed to join, and that are still missing.
    pub lan_joins: Vec<FailedJoin>,
    /// The same for `retry_join_wan`.
    pub wan_joins: Vec<FailedJoin>,
    /// The names that two running agents use.
    pub name_conflicts: Vec<NameConflict>,
    /// The address of its gossip socket, if that differs from the advertised one.
    pub unadvertised_bind: Option<String>,
}

/// A failed attempt to join a member.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailedJoin {
    /// The address or host name, and the error.
    pub reason: String,
    /// The age of the attempt, in seconds.
    pub age: u64,
    /// Whether the attempt has reached another member.
    pub is_partial: bool,
}

/// Two running agents with one node name.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct NameConflict {
    /// The name.
    pub name: String,
    /// Their gossip addresses, in order.
    pub addresses: [String; 2],
}

/// The probes of a sample of client agents.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Clients {
    /// The number of all client agents that are alive.
    pub alive: usize,
    /// The probes.
    pub probes: Vec<Probe>,
    /// The first of those that the leader finds without a server.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unserved: Vec<String>,
    /// The number of all such agents.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub unserved_count: usize,
}

/// A server of another datacenter.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RemoteServer {
    /// Its datacenter.
    pub datacenter: String,
    /// Whether it has responded and named a leader.
    pub has_leader: bool,
    /// The probes of its RPC and WAN gossip ports.
    pub probes: Vec<Probe>,
}

/// The Raft state of a server.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Raft {
    /// Its id.
    pub id: u64,
    /// Its configuration.
    pub membership: Membership,
    /// Its current term.
    pub term: u64,
    /// The server that it voted for, or accepted as leader, in that term.
    pub voted_for: Option<u64>,
    /// The name of a leader that it has heard from within an election timeout.
    pub follows: Option<String>,
    /// Term and index of its last entry. The greater log is ahead (Raft paper, section 5.4.1).
    pub last_entry: (u64, u64),
    /// Index of the last entry that it has applied, if that is known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub applied: Option<u64>,
    /// The age of its oldest unfinished write, in milliseconds.
    pub stalled_ms: u64,
    /// Whether it refuses to vote because the tail of its log was lost.
    pub tail_lost: bool,
    /// Its lack of disk space, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub shortage: Option<Shortage>,
    /// Why it can't write its files again, if they have vanished. Its `shortage` is then [`Shortage::Full`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lost_files: Option<String>,
}

/// How far a server's disk is full.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Shortage {
    /// It uses the space that it had reserved.
    UsesReserve,
    /// It stores no writes.
    Full,
}

/// An attempt to reach an agent.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Probe {
    /// The agent's name in gossip.
    pub to: String,
    /// The kind of port.
    pub port: Port,
    /// The address that was dialled.
    pub address: String,
    /// Why the attempt failed, if it did.
    pub error: Option<String>,
}

/// A port of an agent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Port {
    /// Requests and Raft.
    Rpc,
    /// Gossip over TCP.
    Gossip,
    /// Gossip over UDP.
    GossipUdp,
}

/// The disk and the certificates of an agent.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Host {
    /// The disk of the data directory, if there is one.
    pub disk: Option<Observed<Disk>>,
    /// The TLS files, if the configuration is known.
    pub tls: Option<Observed<Tls>>,
    /// Set if a server's data directory belongs to another datacenter.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub datacenter_mismatch: Option<DatacenterMismatch>,
}

/// Two different names of a server's datacenter.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DatacenterMismatch {
    /// The name in its data directory.
    pub recorded: String,
    /// The name in its settings.
    pub configured: String,
}

/// Measurements of a disk.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Disk {
    /// The space that unprivileged users may take.
    pub free_bytes: u64,
    /// The median duration of a synced write in microseconds, or the timeout if it did not finish.
    pub sync_us: Observed<u64>,
}

/// The state of the TLS files.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tls {
    /// Why the files cannot be loaded, or peers will reject the agent's certificate.
    pub errors: Vec<String>,
    /// Problems of authorities, which may be unused, and of renewals.
    pub warnings: Vec<String>,
    /// The certificates.
    pub certificates: Vec<Certificate>,
}

/// The validity of a certificate.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Certificate {
    /// Its subject and file.
    pub name: String,
    /// The length of its validity period, in seconds.
    pub lifetime: u64,
    /// The seconds until it expires; 0 if it has.
    pub remaining: u64,
}

/// Where the catalog differs from what the agents have.
#[derive(Debug, Clone, Default)]
pub struct Catalog {
    /// Nodes whose agent has failed, with the ids of their services.
    pub failed: Vec<(String, Vec<String>)>,
    /// The number of further failed nodes.
    pub failed_omitted: usize,
    /// Services on the examining agent's node that the agent does not have.
    pub disowned: Vec<String>,
    /// The examining agent's node, services and checks that the servers have rejected, by error.
    pub rejected: BTreeMap<String, Vec<String>>,
    /// The nodes that are not members of the LAN pool.
    pub without_agent: Vec<String>,
    /// Their checks that nothing runs; `None` without such nodes.
    pub unattended: Option<Observed<UnattendedChecks>>,
}

/// The checks of nodes without an agent that have a definition, and that no agent runs.
#[derive(Debug, Clone, Default)]
pub struct UnattendedChecks {
    /// Those that an agent with `external_checks.enabled` would run.
    pub without_runner: CheckNames,
    /// Those of other kinds than HTTP, TCP and gRPC.
    pub unsupported: CheckNames,
}

/// The first checks of a list.
#[derive(Debug, Clone, Default)]
pub struct CheckNames {
    /// The id and the node of each.
    pub first: Vec<String>,
    /// The length of the whole list.
    pub total: usize,
}

/// The load on an agent.
#[derive(Debug, Clone, Default)]
pub struct Load {
    /// The use of limited resources.
    pub limits: Vec<Limit>,
    /// HTTP connections by client address.
    pub clients: Vec<(String, u64)>,
    /// HTTP requests by endpoint, in the last interval of the metrics.
    pub endpoints: Vec<(String, u64)>,
}

/// What requests have cost an agent during a sample.
#[derive(Debug, Clone, Default)]
pub struct Traffic {
    /// The length of the sample.
    pub duration: Duration,
    /// The blocking queries with the most CPU time, in that order.
    pub watches: Vec<Consumer>,
    /// The clients with the most CPU time, in that order.
    pub clients: Vec<Consumer>,
    /// The number of requests that are in neither, because there were too many different ones.
    pub omitted: u64,
}

/// The requests of one watch or client.
#[derive(Debug, Clone, Default)]
pub struct Consumer {
    /// What is watched, or the client's address.
    pub name: String,
    /// The senders of the requests.
    pub clients: BTreeSet<String>,
    /// Their number.
    pub requests: u64,
    /// Their CPU time.
    pub cpu: Duration,
}

/// The use of a write lane.
#[derive(Debug, Clone)]
pub struct LaneLoad {
    /// Its name.
    pub name: &'static str,
    /// The permitted writes per second; 0 for no limit.
    pub budget: u64,
    /// The current writes per second.
    pub rate: u64,
    /// Writes per second by recent source.
    pub writers: Vec<(String, u64)>,
    /// Refused requests by recent source.
    pub refused: Vec<(String, u64)>,
}

/// The use of a limited resource.
#[derive(Debug, Clone)]
pub struct Limit {
    /// The resource, in the plural.
    pub resource: &'static str,
    /// What raises the limit.
    pub setting: &'static str,
    /// The amount in use.
    pub used: u64,
    /// The limit.
    pub max: u64,
}

/// What a server would find in its data directory at a start.
#[derive(Debug, Clone, Default)]
pub struct DataDir {
    /// Whether an agent holds its lock, so that nothing else is known.
    pub is_in_use: bool,
    /// Why it would refuse to start.
    pub refusal: Option<String>,
    /// Damage from which it would recover.
    pub repairs: Vec<String>,
    /// The Raft id of the directory.
    pub id: u64,
    /// The members in its log.
    pub members: Vec<Peer>,
    /// Term and index of its last entry.
    pub last_entry: (u64, u64),
    /// Why the server was fenced off, if it was.
    pub fenced: Option<String>,
    /// Why it has lost the end of its log, if an earlier start found that.
    pub lost_tail: Option<String>,
    /// Describes the entries that it has lost, if no state can be loaded without them.
    pub gap: Option<String>,
    /// Whether `raft/peers.json` waits for the next start.
    pub has_peers_file: bool,
}

/// What a stopped agent would find outside of its data directory at a start.
#[derive(Debug, Clone, Default)]
pub struct Startup {
    /// The sockets that cannot be bound.
    pub sockets: Vec<Obstacle>,
    /// The files and directories that cannot be written.
    pub paths: Vec<Obstacle>,
    /// The stored keyring, if it lacks the key in `encrypt`.
    pub other_keyring: Option<String>,
}

/// A socket or path that is not available.
#[derive(Debug, Clone)]
pub struct Obstacle {
    /// What it is for: a protocol or a setting.
    pub purpose: &'static str,
    /// The address or path.
    pub location: String,
    /// The kind of error.
    pub kind: std::io::ErrorKind,
    /// The text of the error.
    pub error: String,
}

impl Pools {
    fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

impl Agent {
    pub(crate) fn reports(&self) -> impl Iterator<Item = &Report> {
        self.client.iter().chain(self.servers.iter().filter_map(|it| it.report.as_ref().ok()))
    }

    /// Returns whether the server's process answers pings although no agent reaches its RPC port.
    pub(crate) fn refuses_rpc(&self, server: &Server) -> bool {
        !self.is_up(server)
            && self.reports().any(|it| it.reaches(&server.peer.name, Port::GossipUdp))
    }

    /// Returns whether any agent has reached the server's RPC port.
    pub(crate) fn is_up(&self, server: &Server) -> bool {
        server.membership.is_ok()
            || self.reports().any(|it| it.reaches(&server.peer.name, Port::Rpc))
    }
}

impl Server {
    pub(crate) fn raft(&self) -> Option<&Raft> {
        self.report.as_ref().ok()?.raft.as_ref()
    }

    pub(crate) fn leads(&self) -> bool {
        self.membership.as_ref().is_ok_and(|it| it.is_leader)
    }

    pub(crate) fn voters(&self) -> &[Peer] {
        self.membership.as_ref().map(|it| it.voters.as_slice()).unwrap_or_default()
    }
}

impl Report {
    pub(crate) fn client_probes(&self) -> impl Iterator<Item = &Probe> {
        self.clients.iter().flat_map(|it| &it.probes)
    }

    pub(crate) fn reaches(&self, node: &str, port: Port) -> bool {
        let mut probes = self.probes.iter().chain(&self.pings).chain(self.client_probes());
        probes.any(|it| it.to == node && it.port == port && it.error.is_none())
    }
}

fn is_zero(count: &usize) -> bool {
    *count == 0
}
