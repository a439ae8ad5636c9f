//! Raft, autopilot and gossip keys: the methods of `Operator`, and `Internal.KeyringOperation`.

use std::collections::BTreeMap;
use std::time::Duration;

use model::{AutopilotConfig, Error, KeyringPool, KeyringVerb, Text, TextMap};
use rpc::Meta;

use super::{QueryOptions, Time, WriteRequest, non_empty};

/// The names of Serf's statuses, by number.
const SERF_STATUSES: [&str; 5] = ["none", "alive", "leaving", "left", "failed"];

records! {
    /// The response of `Operator.RaftGetConfiguration`.
    RaftConfiguration {
        servers: Vec<RaftServer> = "Servers",
        index: u64 = "Index",
    }

    /// A member of it. The id is its address in releases without node ids.
    RaftServer {
        id: String = "ID",
        node: String = "Node",
        address: String = "Address",
        leader: bool = "Leader",
        voter: bool = "Voter",
        protocol: Text = "ProtocolVersion",
        last_index: u64 = "LastIndex",
    }

    /// The request of `Operator.RaftRemovePeerByAddress` and `Operator.RaftRemovePeerByID`.
    RemovePeerRequest {
        address: String = "Address",
        id: String = "ID",
        ..options: WriteRequest,
    }

    /// The request of `Operator.AutopilotSetConfiguration`, whose response is a bool.
    AutopilotSetRequest {
        config: AutopilotConfig = "Config",
        is_cas: bool = "CAS",
        ..options: WriteRequest,
    }

    /// The response of `Operator.ServerHealth`.
    ClusterHealth {
        healthy: bool = "Healthy",
        failure_tolerance: usize = "FailureTolerance",
        servers: Vec<ServerHealth> = "Servers",
    }

    /// The health of a server. `LastContact` is negative if there was none.
    ServerHealth {
        name: String = "Name",
        serf_status: usize = "SerfStatus",
        version: String = "Version",
        last_contact: i64 = "LastContact",
        last_term: u64 = "LastTerm",
        healthy: bool = "Healthy",
        stable_since: Time = "StableSince",
        ..server: RaftServer,
    }

    /// The response of `Operator.AutopilotState`. Servers are named by their ids.
    AutopilotState {
        healthy: bool = "Healthy",
        failure_tolerance: usize = "FailureTolerance",
        servers: BTreeMap<Text, ServerState> = "Servers",
        leader: Text = "Leader",
        voters: Vec<Text> = "Voters",
    }

    /// A server in it. Each of the three parts has some of the fields of [`ServerHealth`].
    ServerState {
        server: StateServer = "Server",
        role: Text = "State",
        stats: ServerHealth = "Stats",
        health: ServerHealth = "Health",
    }

    /// What such a server is.
    StateServer {
        status: String = "NodeStatus",
        kind: Text = "NodeType",
        is_leader: bool = "IsLeader",
        meta: TextMap = "Meta",
        ..health: ServerHealth,
    }

    /// The request of `Operator.Usage`.
    UsageRequest {
        is_global: bool = "Global",
        ..options: QueryOptions,
    }

    /// Its response, by datacenter.
    UsageReport {
        usage: BTreeMap<Text, Usage> = "Usage",
        ..meta: Meta,
    }

    /// The size of a catalog.
    Usage {
        nodes: usize = "Nodes",
        services: usize = "Services",
        instances: usize = "ServiceInstances",
        billable: usize = "BillableServiceInstances",
    }

    /// The request of `Internal.KeyringOperation`. A forwarded one is for the LAN pool of the receiver.
    KeyringRequest {
        verb: Text = "Operation",
        key: String = "Key",
        forwarded: bool = "Forwarded",
        local_only: bool = "LocalOnly",
        ..options: QueryOptions,
    }

    /// Its response.
    KeyringResponses {
        pools: Vec<KeyringPool> = "Responses",
        ..meta: Meta,
    }
}

objects! {
    AutopilotConfig {
        cleanup_dead_servers = "CleanupDeadServers",
        last_contact_threshold = "LastContactThreshold",
        max_trailing_logs = "MaxTrailingLogs",
        min_quorum = "MinQuorum",
        server_stabilization_time = "ServerStabilizationTime",
        disable_upgrade_migration = "DisableUpgradeMigration",
        create_index = "CreateIndex",
        modify_index = "ModifyIndex",
    }
    KeyringPool {
        wan = "WAN",
        datacenter = "Datacenter",
        messages = "Messages",
        keys = "Keys",
        primary_keys = "PrimaryKeys",
        members = "NumNodes",
        error = "Error",
    }
}

impl From<model::RaftServer> for RaftServer {
    fn from(server: model::RaftServer) -> Self {
        let model::RaftServer { node, address, leader, voter, node_id, last_index } = server;
        let id = non_empty(node_id).unwrap_or_else(|| address.clone());
        Self { id, node, address, leader, voter, protocol: "3".into(), last_index }
    }
}

impl From<RaftServer> for model::RaftServer {
    fn from(RaftServer { id, node, address, leader, voter, last_index, .. }: RaftServer) -> Self {
        let node_id = if id == address { String::new() } else { id };
        Self { node, address, leader, voter, node_id, last_index }
    }
}

impl From<model::ServerHealth> for ServerHealth {
    fn from(it: model::ServerHealth) -> Self {
        Self {
            name: it.server.node.clone(),
            serf_status: SERF_STATUSES.iter().position(|name| *name == it.serf_status).unwrap_or(0),
            version: it.version,
            last_contact: it
                .last_contact
                .and_then(|it| it.as_nanos().try_into().ok())
                .unwrap_or(-1),
            last_term: it.last_term,
            healthy: it.healthy,
            stable_since: Some(it.stable_since_ms).into(),
            server: RaftServer { last_index: it.last_index, ..it.server.into() },
        }
    }
}

impl From<ServerHealth> for model::ServerHealth {
    fn from(it: ServerHealth) -> Self {
        Self {
            serf_status: (*SERF_STATUSES.get(it.serf_status).unwrap_or(&"none")).to_owned(),
            version: it.version,
            last_contact: it.last_contact.try_into().ok().map(Duration::from_nanos),
            last_term: it.last_term,
            last_index: it.server.last_index,
            healthy: it.healthy,
            stable_since_ms: it.stable_since.ms.unwrap_or_default(),
            meta: Default::default(),
            server: RaftServer { node: it.name, ..it.server }.into(),
        }
    }
}

impl From<model::ClusterHealth> for AutopilotState {
    fn from(cluster: model::ClusterHealth) -> Self {
        let (healthy, failure_tolerance) = (cluster.is_healthy(), cluster.failure_tolerance());
        let mut state = Self { healthy, failure_tolerance, ..Self::default() };
        for server in cluster.servers {
            let (status, meta) = (server.serf_status.clone(), server.meta.clone());
            let health = ServerHealth::from(server);
            let RaftServer { leader, voter, .. } = health.server;
            let id = Text::from(health.server.id.as_str());
            if leader {
                state.leader = id.clone();
            }
            state.voters.extend(voter.then(|| id.clone()));
            let role = match (leader, voter) {
                (true, _) => "leader",
                (false, true) => "voter",
                (false, false) => "non-voter",
            };
            let kind = "voter".into();
            let server =
                StateServer { status, kind, is_leader: leader, meta, health: health.clone() };
            state.servers.insert(
                id,
                ServerState { server, role: role.into(), stats: health.clone(), health },
            );
        }
        state
    }
}

impl From<model::Usage> for Usage {
    fn from(model::Usage { nodes, services, instances, servers }: model::Usage) -> Self {
        Self { nodes, services, instances, billable: instances.saturating_sub(servers) }
    }
}

impl KeyringRequest {
    /// Converts an operation on all pools.
    pub fn new(verb: &KeyringVerb, options: QueryOptions) -> Self {
        let (verb, key) = match verb.clone() {
            KeyringVerb::List => ("list", String::new()),
            KeyringVerb::Install(key) => ("install", key),
            KeyringVerb::Use(key) => ("use", key),
            KeyringVerb::Remove(key) => ("remove", key),
        };
        Self { verb: verb.into(), key, options, ..Self::default() }
    }

    /// Returns the operation.
    ///
    /// # Errors
    /// If it is unknown.
    pub fn to_verb(&self) -> Result<KeyringVerb, Error> {
        match self.verb.as_bytes() {
            b"list" => Ok(KeyringVerb::List),
            b"install" => Ok(KeyringVerb::Install(self.key.clone())),
            b"use" => Ok(KeyringVerb::Use(self.key.clone())),
            b"remove" => Ok(KeyringVerb::Remove(self.key.clone())),
            _ => Err(Error::Invalid(format!("Invalid keyring operation {:?}", self.verb))),
        }
    }
}
