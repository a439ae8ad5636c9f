//! Server metrics, under Consul 0.7.1's names.
//!
//! Handles are cached because some are used on every request. Metrics labelled with a service name
//! are looked up each time.

pub(crate) mod acl;

use std::sync::LazyLock;
use std::sync::atomic::{AtomicU32, Ordering};

use metrics::{Counter, Gauge, Histogram, counter, gauge, histogram};
use model::{Command, KvVerb, Lane, ReadRequest, ReadResponse, Text};
use tokio::time::Instant;

pub(crate) use self::acl::{acl_apply_timer, acl_write_timer};

type Count = LazyLock<Counter>;
type Timing = LazyLock<Histogram>;

/// Reads evaluated by this server. A blocking query counts once per evaluation.
pub(crate) static QUERIES: Count = LazyLock::new(|| counter!("consul.rpc.query"));
/// Attempts to forward a request that did not reach a live leader.
pub(crate) static FORWARDS_FAILED: Count = LazyLock::new(|| counter!("consul.rpc.forward_failed"));
/// Writes that were refused because they would grow the state too far.
pub(crate) static REFUSED_FOR_CAPACITY: Count =
    LazyLock::new(|| counter!("consul.capacity.refused"));
/// Time to confirm leadership for a read.
pub(crate) static CONSISTENT: Timing = LazyLock::new(|| histogram!("consul.rpc.consistentRead"));
/// Time to resolve a token, under the names of Consul 0.7.1 and of a current Consul.
pub(crate) static TOKENS: LazyLock<[Histogram; 2]> = LazyLock::new(|| {
    [histogram!("consul.acl.resolveToken"), histogram!("consul.acl.ResolveToken")]
});
/// Tokens that were resolved from cached answers of the ACL datacenter, under both names.
pub(crate) static TOKEN_HITS: LazyLock<[Counter; 2]> =
    LazyLock::new(|| [counter!("consul.acl.cache_hit"), counter!("consul.acl.token.cache_hit")]);
/// Tokens without a usable cached answer, under both names.
pub(crate) static TOKEN_MISSES: LazyLock<[Counter; 2]> =
    LazyLock::new(|| [counter!("consul.acl.cache_miss"), counter!("consul.acl.token.cache_miss")]);
/// Tokens that were resolved from the replica.
pub(crate) static REPLICA_HITS: Count = LazyLock::new(|| counter!("consul.acl.replication_hit"));
/// Time to fetch the ACL datacenter's tokens and update the replica.
pub(crate) static REPLICATE_ACLS: Timing =
    LazyLock::new(|| histogram!("consul.leader.replicateACLs"));
/// Time for a new leader to catch up.
pub(crate) static BARRIER: Timing = LazyLock::new(|| histogram!("consul.leader.barrier"));
/// Catch-ups of a new leader.
pub(crate) static BARRIERS: Count = LazyLock::new(|| counter!("raft.barrier"));
/// Restores of a user's snapshot that have begun.
pub(crate) static RESTORES: Count = LazyLock::new(|| counter!("raft.restore"));
/// Time to replicate and apply a user's snapshot.
pub(crate) static RESTORE: Timing = LazyLock::new(|| histogram!("raft.restoreUserSnapshot"));
/// Time to reconcile all members with the catalog.
pub(crate) static RECONCILE: Timing = LazyLock::new(|| histogram!("consul.leader.reconcile"));
/// Time to reconcile one member.
pub(crate) static MEMBER: Timing = LazyLock::new(|| histogram!("consul.leader.reconcileMember"));
/// Time to reap tombstones.
pub(crate) static REAP: Timing = LazyLock::new(|| histogram!("consul.leader.reapTombstones"));

/// The servers whose state differed in the last comparison; zero on followers.
pub(crate) static MISMATCHES: LazyLock<Gauge> = LazyLock::new(|| gauge!("consul.state.mismatches"));
/// 1 while this server doesn't use its state.
pub(crate) static QUARANTINED: LazyLock<Gauge> =
    LazyLock::new(|| gauge!("consul.state.quarantined"));
/// Completed rebuilds of this server's state.
pub(crate) static REBUILDS: Count = LazyLock::new(|| counter!("consul.state.rebuilds"));

/// Time to renew a session.
pub(crate) static RENEW: Timing = LazyLock::new(|| histogram!("consul.session.renew"));
/// Time to invalidate an expired session.
pub(crate) static EXPIRE: Timing = LazyLock::new(|| histogram!("consul.session_ttl.invalidate"));
/// The number of running session timers; zero on followers.
pub(crate) static TIMERS: LazyLock<Gauge> = LazyLock::new(|| gauge!("consul.session_ttl.active"));

pub(crate) struct LaneMetrics {
    pub(crate) writes: Counter,
    pub(crate) refused: Counter,
    /// The same as `refused`, under the name of a current Consul.
    pub(crate) exceeded: Counter,
    pub(crate) wait: Histogram,
}

/// The metrics of each lane, in the order of [`Lane::ALL`].
pub(crate) static LANES: LazyLock<[LaneMetrics; Lane::ALL.len()]> = LazyLock::new(|| {
    Lane::ALL.map(Lane::name).map(|lane| LaneMetrics {
        writes: counter!("consul.lane.writes", "lane" => lane),
        refused: counter!("consul.lane.refused", "lane" => lane),
        exceeded: counter!("consul.rpc.rate_limit.exceeded", "limit_type" => "global/write", "op" => lane, "mode" => "enforcing"),
        wait: histogram!("consul.lane.wait", "lane" => lane),
    })
});

static KVS: Timing = LazyLock::new(|| histogram!("consul.kvs.apply"));
static TXN: Timing = LazyLock::new(|| histogram!("consul.txn.apply"));
static TXN_READ: Timing = LazyLock::new(|| histogram!("consul.txn.read"));
static SESSION: Timing = LazyLock::new(|| histogram!("consul.session.apply"));
static ACL: Timing = LazyLock::new(|| histogram!("consul.acl.apply"));
static QUERY: Timing = LazyLock::new(|| histogram!("consul.prepared-query.apply"));
static QUERY_EXECUTE: Timing = LazyLock::new(|| histogram!("consul.prepared-query.execute"));
static QUERY_EXECUTE_REMOTE: Timing =
    LazyLock::new(|| histogram!("consul.prepared-query.execute_remote"));
static QUERY_EXPLAIN: Timing = LazyLock::new(|| histogram!("consul.prepared-query.explain"));
static REGISTER: Timing = LazyLock::new(|| histogram!("consul.catalog.register"));
static DEREGISTER: Timing = LazyLock::new(|| histogram!("consul.catalog.deregister"));

static FSM_REGISTER: Timing = LazyLock::new(|| histogram!("consul.fsm.register"));
static FSM_DEREGISTER: Timing = LazyLock::new(|| histogram!("consul.fsm.deregister"));
static FSM_TXN: Timing = LazyLock::new(|| histogram!("consul.fsm.txn"));
static FSM_SET: Timing = LazyLock::new(|| histogram!("consul.fsm.kvs", "op" => "set"));
static FSM_CAS: Timing = LazyLock::new(|| histogram!("consul.fsm.kvs", "op" => "cas"));
static FSM_LOCK: Timing = LazyLock::new(|| histogram!("consul.fsm.kvs", "op" => "lock"));
static FSM_UNLOCK: Timing = LazyLock::new(|| histogram!("consul.fsm.kvs", "op" => "unlock"));
static FSM_DELETE: Timing = LazyLock::new(|| histogram!("consul.fsm.kvs", "op" => "delete"));
static FSM_TREE: Timing = LazyLock::new(|| histogram!("consul.fsm.kvs", "op" => "delete-tree"));
static FSM_DELETE_CAS: Timing =
    LazyLock::new(|| histogram!("consul.fsm.kvs", "op" => "delete-cas"));
static FSM_CREATE: Timing = LazyLock::new(|| histogram!("consul.fsm.session", "op" => "create"));
static FSM_DESTROY: Timing = LazyLock::new(|| histogram!("consul.fsm.session", "op" => "destroy"));
static FSM_DELAYS: Timing = LazyLock::new(|| histogram!("consul.fsm.lock-delay", "op" => "begin"));
static FSM_ACL_SET: Timing = LazyLock::new(|| histogram!("consul.fsm.acl", "op" => "set"));
static FSM_ACL_DELETE: Timing = LazyLock::new(|| histogram!("consul.fsm.acl", "op" => "delete"));
static FSM_ACL_REPLICATE: Timing =
    LazyLock::new(|| histogram!("consul.fsm.acl", "op" => "replicate"));
static FSM_REAP: Timing = LazyLock::new(|| histogram!("consul.fsm.tombstone", "op" => "reap"));
static FSM_COORDINATES: Timing = LazyLock::new(|| histogram!("consul.fsm.coordinate.batch-update"));
static FSM_QUERY_CREATE: Timing =
    LazyLock::new(|| histogram!("consul.fsm.prepared-query", "op" => "create"));
static FSM_QUERY_UPDATE: Timing =
    LazyLock::new(|| histogram!("consul.fsm.prepared-query", "op" => "update"));
static FSM_QUERY_DELETE: Timing =
    LazyLock::new(|| histogram!("consul.fsm.prepared-query", "op" => "delete"));
static FSM_KV_REPLICATION: Timing = LazyLock::new(|| histogram!("consul.fsm.kv_replication"));
static FSM_AUTOPILOT: Timing = LazyLock::new(|| histogram!("consul.fsm.autopilot"));
static FSM_LIMITS: Timing = LazyLock::new(|| histogram!("consul.fsm.limits"));
static FSM_HISTORY: Timing = LazyLock::new(|| histogram!("consul.fsm.history"));
static FSM_RESTORE: Timing = LazyLock::new(|| histogram!("consul.fsm.restore"));

/// Records the time since `started` in milliseconds, the unit of Consul 0.7.1's timers.
pub(crate) fn record(timing: &Histogram, started: Instant) {
    timing.record(started.elapsed().as_secs_f64() * 1000.0);
}

/// Counts a request to a server of another datacenter, which must be a known one.
pub(crate) fn count_cross_datacenter(datacenter: &Text) {
    counter!("consul.rpc.cross-dc", "datacenter" => name(datacenter)).increment(1);
}

pub(crate) static WAITING_QUERIES: AtomicU32 = AtomicU32::new(0);

/// Counts as a blocking query that waits, until it is dropped. It has no size, so the query's future doesn't grow.
pub(crate) struct WaitingQuery(());

impl WaitingQuery {
    pub(crate) fn begin() -> Self {
        WAITING_QUERIES.fetch_add(1, Ordering::Relaxed);
        Self(())
    }
}

impl Drop for WaitingQuery {
    fn drop(&mut self) {
        WAITING_QUERIES.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Returns the timer for a command from its arrival at the leader until it is applied, if
/// Consul 0.7.1 has one.
pub(crate) fn write_timer(command: &Command) -> Option<&'static Histogram> {
    Some(match command {
        Command::KeepUnchanged(command) => return write_timer(command),
        Command::Kv(_) => &KVS,
        Command::Txn(_) | Command::CatalogTxn(_) => &TXN,
        Command::SessionCreate(_) | Command::SessionDestroy(_) => &SESSION,
        Command::Acl(_) | Command::AclSet(_) | Command::AclDelete(_) => &ACL,
        Command::QuerySet(_) | Command::QueryDelete(_) => &QUERY,
        Command::Register(_) => &REGISTER,
        Command::Deregister(_) => &DEREGISTER,
        Command::Coordinates(_)
        | Command::SessionExpire { .. }
        | Command::LockDelaysBegin(_)
        | Command::AclReplicate(_)
        | Command::Trust(_)
        | Command::TombstoneReap(_)
        | Command::KvReplication(_)
        | Command::AutopilotSet(_)
        | Command::LimitsSet(_)
        | Command::Takeover(_)
        | Command::FinishUpgrade(_)
        | Command::BackupSet(_)
        | Command::BackupRows(_)
        | Command::History(_)
        | Command::RestoreBegin(_)
        | Command::RestoreChunk(_)
        | Command::RestoreCommit(_) => return None,
    })
}

/// Returns the timer for applying a command to the state machine.
pub(crate) fn apply_timer(command: &Command) -> &'static Histogram {
    match command {
        Command::Register(_) => &FSM_REGISTER,
        Command::Deregister(_) => &FSM_DEREGISTER,
        Command::KeepUnchanged(command) => apply_timer(command),
        Command::Kv(op) => match op.verb {
            KvVerb::Set => &FSM_SET,
            KvVerb::Cas(_) => &FSM_CAS,
            KvVerb::Lock(_) => &FSM_LOCK,
            KvVerb::Unlock(_) => &FSM_UNLOCK,
            KvVerb::Delete => &FSM_DELETE,
            KvVerb::DeleteTree => &FSM_TREE,
            KvVerb::DeleteCas(_) => &FSM_DELETE_CAS,
            // These verbs occur only in transactions.
            KvVerb::Get
            | KvVerb::GetTree
            | KvVerb::CheckIndex(_)
            | KvVerb::CheckSession(_)
            | KvVerb::GetOrEmpty
            | KvVerb::CheckNotExists => &FSM_TXN,
        },
        Command::Txn(_) | Command::CatalogTxn(_) => &FSM_TXN,
        Command::AutopilotSet(_) => &FSM_AUTOPILOT,
        Command::LimitsSet(_) => &FSM_LIMITS,
        Command::History(_)
        | Command::BackupSet(_)
        | Command::BackupRows(_)
        | Command::Takeover(_)
        | Command::FinishUpgrade(_) => &FSM_HISTORY,
        Command::KvReplication(_) => &FSM_KV_REPLICATION,
        Command::SessionCreate(_) => &FSM_CREATE,
        Command::SessionDestroy(_) | Command::SessionExpire { .. } => &FSM_DESTROY,
        Command::LockDelaysBegin(_) => &FSM_DELAYS,
        Command::Acl(_) | Command::AclSet(_) | Command::Trust(_) => &FSM_ACL_SET,
        Command::AclDelete(_) => &FSM_ACL_DELETE,
        Command::AclReplicate(_) => &FSM_ACL_REPLICATE,
        Command::QuerySet(set) if set.create => &FSM_QUERY_CREATE,
        Command::QuerySet(_) => &FSM_QUERY_UPDATE,
        Command::QueryDelete(_) => &FSM_QUERY_DELETE,
        Command::Coordinates(_) => &FSM_COORDINATES,
        Command::TombstoneReap(_) => &FSM_REAP,
        Command::RestoreBegin(_) | Command::RestoreChunk(_) | Command::RestoreCommit(_) => {
            &FSM_RESTORE
        }
    }
}

/// Records the timers and per-service counters of a completed read.
pub(crate) fn record_read(request: &ReadRequest, response: &ReadResponse, started: Instant) {
    match (request, response) {
        (ReadRequest::TxnRead(_) | ReadRequest::CatalogTxnRead(_), _) => record(&TXN_READ, started),
        (ReadRequest::QueryExecute(_), _) => record(&QUERY_EXECUTE, started),
        (ReadRequest::QueryExecuteRemote(_), _) => record(&QUERY_EXECUTE_REMOTE, started),
        (ReadRequest::QueryExplain(_), _) => record(&QUERY_EXPLAIN, started),
        (ReadRequest::ServiceLookup(query), ReadResponse::ServiceLookup(found)) => {
            count_health_query(&query.service, query.tag.as_ref(), !found.has_healthy);
        }
        (_, ReadResponse::CatalogService(found) | ReadResponse::HealthService(found)) => {
            count_query(request, found.is_empty());
        }
        _ => {}
    }
}

/// Counts a request for the instances of a service; no other.
pub(crate) fn count_query(request: &ReadRequest, is_missing: bool) {
    match request {
        ReadRequest::CatalogService(query) => {
            let service = || name(&query.service);
            counter!("consul.catalog.service.query", "service" => service()).increment(1);
            if let Some(tag) = &query.tag {
                counter!("consul.catalog.service.query-tag", "service" => service(), "tag" => name(tag)).increment(1);
                counter!("consul.catalog.service.query-tags", "service" => service(), "tag" => name(tag)).increment(1);
            }
            if is_missing {
                counter!("consul.catalog.service.not-found", "service" => service()).increment(1);
            }
        }
        ReadRequest::HealthService(query) => {
            count_health_query(&query.service, query.tag.as_ref(), is_missing);
        }
        _ => {}
    }
}

/// Counts a health query for a service.
fn count_health_query(service: &Text, tag: Option<&Text>, is_missing: bool) {
    counter!("consul.health.service.query", "service" => name(service)).increment(1);
    if let Some(tag) = tag {
        counter!("consul.health.service.query-tag", "service" => name(service), "tag" => name(tag))
            .increment(1);
        counter!("consul.health.service.query-tags", "service" => name(service), "tag" => name(tag))
            .increment(1);
    }
    if is_missing {
        counter!("consul.health.service.not-found", "service" => name(service)).increment(1);
    }
}

fn name(text: &Text) -> String {
    text.to_str_lossy().into_owned()
}
