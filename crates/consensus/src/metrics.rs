//! Counters and timings of the log, under the metric names of the original.

use std::sync::LazyLock;

use metrics::{Counter, Histogram, counter, histogram};
use tokio::time::Instant;

use crate::raft::codec::Request;

type Count = LazyLock<Counter>;
type Timing = LazyLock<Histogram>;

/// Commands proposed on this server.
pub(crate) static APPLY: Count = LazyLock::new(|| counter!("raft.apply"));
/// Time from a proposal until it is committed and applied.
pub(crate) static COMMIT: Timing = LazyLock::new(|| histogram!("raft.commitTime"));
/// Read barriers, which verify the leadership of this server.
pub(crate) static VERIFY: Count = LazyLock::new(|| counter!("raft.verify_leader"));
/// Duration of applying a batch of committed entries.
pub(crate) static FSM_APPLY: Timing = LazyLock::new(|| histogram!("raft.fsm.apply"));
/// Duration of taking a view of the state for a checkpoint.
pub(crate) static FSM_SNAPSHOT: Timing = LazyLock::new(|| histogram!("raft.fsm.snapshot"));
/// Duration of replacing the state by a leader's checkpoint.
pub(crate) static FSM_RESTORE: Timing = LazyLock::new(|| histogram!("raft.fsm.restore"));
/// Duration of making a checkpoint as a whole.
pub(crate) static SNAPSHOT: Timing = LazyLock::new(|| histogram!("raft.snapshot.takeSnapshot"));
/// Duration of writing the file of a checkpoint.
pub(crate) static PERSIST: Timing = LazyLock::new(|| histogram!("raft.snapshot.persist"));
/// Duration of dropping the log before a checkpoint.
pub(crate) static COMPACT: Timing = LazyLock::new(|| histogram!("raft.compactLogs"));
/// Duration of writing and syncing a group of entries.
pub(crate) static DISPATCH: Timing = LazyLock::new(|| histogram!("raft.leader.dispatchLog"));
/// Time from a vote request to its response.
pub(crate) static ELECT: Timing = LazyLock::new(|| histogram!("raft.candidate.electSelf"));
/// Elections for which this server was a candidate.
pub(crate) static CANDIDATE: Count = LazyLock::new(|| counter!("raft.state.candidate"));
/// Heartbeat timeouts that started an election.
pub(crate) static HEARTBEAT_TIMEOUT: Count =
    LazyLock::new(|| counter!("raft.transition.heartbeat_timeout"));

static APPEND: Timing = LazyLock::new(|| histogram!("raft.rpc.appendEntries"));
static HEARTBEAT: Timing = LazyLock::new(|| histogram!("raft.rpc.processHeartbeat"));
static VOTE: Timing = LazyLock::new(|| histogram!("raft.rpc.requestVote"));
static INSTALL: Timing = LazyLock::new(|| histogram!("raft.rpc.installSnapshot"));

/// Records the time since `started` in milliseconds, the unit of all timings of the original.
pub(crate) fn record(timing: &Histogram, started: Instant) {
    timing.record(started.elapsed().as_secs_f64() * 1000.0);
}

/// Returns the metric for the handling time of a request; `None` if the original has no such message.
pub(crate) fn request_duration(request: &Request) -> Option<&'static Histogram> {
    Some(match request {
        Request::Append(append) if append.entries.is_empty() => &HEARTBEAT,
        Request::Append(_) => &APPEND,
        Request::Vote(_) | Request::PreVote(_) => &VOTE,
        Request::Snapshot(_) => &INSTALL,
        Request::Transfer(_)
        | Request::Readmit { .. }
        | Request::Introduce(_)
        | Request::Rebuild { .. }
        | Request::Space { .. } => return None,
    })
}

/// Metrics of a leader about one peer.
#[derive(Clone)]
pub(crate) struct PeerMetrics {
    /// Time from a request with entries to its response.
    pub(crate) append: Histogram,
    /// Entries sent.
    pub(crate) entries: Counter,
    /// Time from a heartbeat to its response.
    pub(crate) heartbeat: Histogram,
    /// Duration of sending a checkpoint.
    pub(crate) install: Histogram,
}

impl PeerMetrics {
    pub(crate) fn new(address: &str) -> Self {
        let peer = || address.to_owned();
        Self {
            append: histogram!("raft.replication.appendEntries.rpc", "peer_id" => peer()),
            entries: counter!("raft.replication.appendEntries.logs", "peer_id" => peer()),
            heartbeat: histogram!("raft.replication.heartbeat", "peer_id" => peer()),
            install: histogram!("raft.replication.installSnapshot", "peer_id" => peer()),
        }
    }
}
