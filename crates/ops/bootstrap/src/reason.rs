//! Why a server waits, in the words of its log, its status and `/v1/agent/ready`.

use std::time::Duration;

/// The command with which a person decides.
const COMMAND: &str = "'consul operator recover'";

/// Why a server neither founds nor recovers a cluster now.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs, reason = "the texts say it")]
pub enum Reason {
    #[error(
        "a server is running at {0}, and tells nothing: it is starting, has another join token, or has an earlier version"
    )]
    Stranger(String),
    #[error("the cluster is running, since {store} has a new heartbeat{}", from(.node.as_deref()))]
    HeartbeatMoves { store: String, node: Option<String> },
    #[error("the cluster may be running, since the agent {node} had a leader {} s ago", .ago.as_secs())]
    AgentHasLeader { node: String, ago: Duration },
    #[error("{store} can't be read: {cause}")]
    Unreadable { store: String, cause: String },
    #[error("{0} is empty, although the cluster had a backup there; is it mounted?")]
    Vanished(String),
    #[error("{0} has the backup of another cluster; correct backup.stores or the join token")]
    ForeignStore(String),
    #[error(
        "the stores conflict; 'consul snapshot list -timelines' shows how, and 'consul setup restore -timeline' chooses"
    )]
    Conflict,
    #[error(
        "the agent {0} knows a later generation than any source has; {COMMAND} goes on without it"
    )]
    LaterGeneration(String),
    #[error(
        "the agent {0} knows a later authority than any source has; {COMMAND} goes on without it"
    )]
    LaterAuthority(String),
    #[error(
        "the agent {node} had a leader {} s after the last heartbeat, so writes may be missing; {COMMAND} goes on without them",
        .lead.as_secs()
    )]
    LaterLeader { node: String, lead: Duration },
    #[error("{0} has the backup of a cluster")]
    HasBackup(String),
    #[error("the cluster is lost, and the setting recovery is off; {COMMAND} brings it back")]
    RecoveryIsOff,
    #[error(
        "no store has a heartbeat, so the cluster may still be running; if it is lost, run {COMMAND}"
    )]
    NoHeartbeat,
    #[error(
        "{0} has no conditional create, so two recoveries could run at once; if the cluster is lost, run {COMMAND}"
    )]
    NoArbiter(String),
    #[error("the backup can't be used: {0}; mend that, or run {COMMAND}")]
    Unusable(String),
    #[error(
        "the join token is revoked or has expired, so it recovers nothing; replace it, or run {COMMAND}"
    )]
    TokenRevoked,
    #[error("the setting voters is missing, so this server only joins a running cluster")]
    NoVoters,
    #[error("{node} has voters = {theirs}, and this server has {own}; give all servers the same")]
    OtherVoters { node: String, theirs: usize, own: usize },
    #[error("{0} is creating or recovering the cluster")]
    Claimed(String),
    #[error(
        "this server has promised itself to an attempt of {0}, which doesn't respond; if that server is gone, \
         run {COMMAND}, or empty the data directories of new servers"
    )]
    Promised(String),
    #[error("the cluster is recovered when it has shown no sign of life for {} s", .0.as_secs())]
    NotQuiet(Duration),
    #[error("the next heartbeat of the cluster may still come")]
    HeartbeatIsDue,
    #[error("client agents may still report a cluster")]
    Listening,
    #[error("{met} of {voters} servers have met, and a new cluster needs them all")]
    TooFewToFound { met: usize, voters: usize },
    #[error(
        "{met} of {voters} servers have met, of which {empty} are empty; a recovery needs them all and a replacement \
         among them, or {COMMAND}"
    )]
    TooFewToRecover { met: usize, empty: usize, voters: usize },
    #[error("{node} can't take part: {obstacle}")]
    Blocked { node: String, obstacle: String },
    #[error("{0} has the longest log, and has not yet compared it with the stores")]
    Uncompared(String),
    #[error("{0} has the cluster's log, so run this command there")]
    HasSurvivor(String),
    #[error(
        "the agent {0} has known a cluster, but no store has its backup; mount the store, or name the right one in backup.stores"
    )]
    KnownCluster(String),
    #[error(
        "{0} was removed from the cluster's backup, and has no successor; 'consul setup restore' can still read it"
    )]
    NoSuccessor(String),
    #[error(
        "no store has a backup, and the join token may not create a cluster (any more); mount the store, or for a new \
         cluster run 'consul setup secrets' again"
    )]
    MayNotFound,
    #[error("no server has a log, and no store has a backup")]
    NoSource,
    #[error("the attempt was given up: {0}")]
    GivenUp(String),
}

fn from(node: Option<&str>) -> String {
    node.map(|node| format!(" from {node}")).unwrap_or_default()
}

impl Reason {
    /// Returns whether it lies in this server's own settings or stores, so that the others must do without it.
    pub(crate) fn is_obstacle(&self) -> bool {
        matches!(
            self,
            Self::Unreadable { .. }
                | Self::Vanished(_)
                | Self::ForeignStore(_)
                | Self::Conflict
                | Self::RecoveryIsOff
                | Self::NoHeartbeat
                | Self::Unusable(_)
                | Self::NoVoters
                | Self::MayNotFound
        )
    }

    /// Returns whether it ends by itself within seconds, so that a person's command waits for that.
    pub fn is_passing(&self) -> bool {
        matches!(self, Self::HeartbeatIsDue | Self::Uncompared(_) | Self::AgentHasLeader { .. })
    }
}
