//! Raft, autopilot and gossip keys: the methods of `Operator`, and `Internal.KeyringOperation`.

use std::time::Duration;

use model::{AutopilotConfig, Error, KeyringPool, KeyringVerb, Text};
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
