//! The series that Prometheus gets before their first value, as from a current Consul (`getPrometheusDefs` there).
//!
//! Without them a rate would miss the first event, and an alert on an absent series would fire. They have no labels.
//! Gauges that agents sample from their start aren't listed.

use super::instrument::Kind;

const COUNTERS: &[&str] = &[
    "consul.acl.blocked.check.deregistration",
    "consul.acl.blocked.check.registration",
    "consul.acl.blocked.node.registration",
    "consul.acl.blocked.service.deregistration",
    "consul.acl.blocked.service.registration",
    "consul.acl.token.cache_hit",
    "consul.acl.token.cache_miss",
    "consul.catalog.service.not-found",
    "consul.catalog.service.query",
    "consul.catalog.service.query-tag",
    "consul.catalog.service.query-tags",
    "consul.client.rpc",
    "consul.client.rpc.exceeded",
    "consul.client.rpc.failed",
    "consul.rpc.accept_conn",
    "consul.rpc.cross-dc",
    "consul.rpc.query",
    "consul.rpc.raft_handoff",
    "consul.rpc.rate_limit.exceeded",
    "consul.rpc.request",
    "consul.rpc.request_error",
    "raft.apply",
    "raft.state.candidate",
    "raft.state.leader",
];

const SERVER_COUNTERS: &[&str] = &[
    "raft.wal.head_truncations",
    "raft.wal.log_appends",
    "raft.wal.log_entries_read",
    "raft.wal.log_entries_written",
    "raft.wal.log_entry_bytes_read",
    "raft.wal.log_entry_bytes_written",
    "raft.wal.segment_rotations",
    "raft.wal.stable_sets",
    "raft.wal.tail_truncations",
];

/// The endpoints that have the counters of [`OUTCOMES`].
const ENDPOINTS: &[&str] = &[
    "catalog_datacenters",
    "catalog_deregister",
    "catalog_node_service_list",
    "catalog_node_services",
    "catalog_nodes",
    "catalog_register",
    "catalog_service_nodes",
    "catalog_services",
];

const OUTCOMES: [&str; 3] = ["api", "api.success", "rpc.error"];

const SAMPLES: &[&str] = &[
    "consul.acl.ResolveToken",
    "consul.acl.policy.delete",
    "consul.acl.policy.upsert",
    "consul.acl.role.delete",
    "consul.acl.role.upsert",
    "consul.acl.token.clone",
    "consul.acl.token.delete",
    "consul.acl.token.upsert",
    "consul.api.http",
    "consul.catalog.deregister",
    "consul.catalog.register",
    "consul.fsm.acl",
    "consul.fsm.acl.policy",
    "consul.fsm.acl.role",
    "consul.fsm.acl.token",
    "consul.fsm.autopilot",
    "consul.fsm.coordinate.batch-update",
    "consul.fsm.deregister",
    "consul.fsm.kvs",
    "consul.fsm.persist",
    "consul.fsm.prepared-query",
    "consul.fsm.register",
    "consul.fsm.session",
    "consul.fsm.tombstone",
    "consul.fsm.txn",
    "consul.kvs.apply",
    "consul.leader.barrier",
    "consul.leader.reapTombstones",
    "consul.leader.reconcile",
    "consul.leader.reconcileMember",
    "consul.prepared-query.apply",
    "consul.prepared-query.execute",
    "consul.prepared-query.execute_remote",
    "consul.prepared-query.explain",
    "consul.rpc.consistentRead",
    "consul.session.apply",
    "consul.session.renew",
    "consul.session_ttl.invalidate",
    "consul.txn.apply",
    "consul.txn.read",
    "raft.commitTime",
    "raft.leader.lastContact",
    "raft.rpc.installSnapshot",
    "raft.snapshot.persist",
];

/// The gauges that are 0 until they are set.
const GAUGES: &[&str] =
    &["consul.rpc.queries_blocking", "consul.server.isLeader", "consul.session_ttl.active"];

/// The gauges of which 0 would be a false statement. They are NaN until they are set.
const UNKNOWN_GAUGES: &[&str] = &["consul.agent.tls.cert.expiry"];

const UNKNOWN_SERVER_GAUGES: &[&str] = &[
    "consul.leader.replication.acl-policies.index",
    "consul.leader.replication.acl-policies.status",
    "consul.leader.replication.acl-roles.index",
    "consul.leader.replication.acl-roles.status",
    "consul.leader.replication.acl-tokens.index",
    "consul.leader.replication.acl-tokens.status",
    "raft.fsm.lastRestoreDuration",
    "raft.wal.last_segment_age_seconds",
];

/// Returns the kind, the name and the first value of each series.
pub(super) fn all(is_server: bool) -> impl Iterator<Item = (Kind, String, f64)> {
    let lists = [
        (Kind::Counter, COUNTERS, 0.0, true),
        (Kind::Counter, SERVER_COUNTERS, 0.0, is_server),
        (Kind::Sample, SAMPLES, 0.0, true),
        (Kind::Gauge, GAUGES, 0.0, true),
        (Kind::Gauge, UNKNOWN_GAUGES, f64::NAN, true),
        (Kind::Gauge, UNKNOWN_SERVER_GAUGES, f64::NAN, is_server),
    ];
    let listed = lists.into_iter().filter(|list| list.3).flat_map(|(kind, names, value, _)| {
        names.iter().map(move |name| (kind, (*name).to_owned(), value))
    });
    let counters =
        |name| OUTCOMES.map(|it| (Kind::Counter, format!("consul.client.{it}.{name}"), 0.0));
    listed.chain(ENDPOINTS.iter().flat_map(counters))
}
