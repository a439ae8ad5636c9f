//! Calls for operators: `/v1/operator/`.

use std::collections::BTreeMap;

use bodies::generation::GenerationChoice;
use reqwest::Method;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::request::ApiRequest;
use crate::{Client, Consistency, Error, QueryOptions, WriteOptions};

/// The Raft configuration: the servers that take part in consensus.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct RaftConfiguration {
    /// The servers.
    #[serde(deserialize_with = "crate::null_is_default")]
    pub servers: Vec<RaftServer>,
    /// The log index of this configuration.
    pub index: u64,
}

/// A server of the Raft configuration.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RaftServer {
    /// Its Raft id, which equals its address.
    #[serde(rename = "ID")]
    pub id: String,
    /// The name of its node, or `(unknown)`.
    #[serde(rename = "Node")]
    pub node: String,
    /// Its `ip:port`.
    #[serde(rename = "Address")]
    pub address: String,
    /// Whether it is the leader.
    #[serde(rename = "Leader")]
    pub leader: bool,
    /// Whether it has a vote.
    #[serde(rename = "Voter")]
    pub voter: bool,
}

/// The gossip encryption keys of the members of one pool.
#[derive(Clone, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default)]
pub struct Keyring {
    /// Whether it is the WAN pool.
    #[serde(rename = "WAN")]
    pub wan: bool,
    /// The datacenter of the server that queried the pool.
    #[serde(rename = "Datacenter")]
    pub datacenter: String,
    /// Errors by member.
    #[serde(rename = "Messages", deserialize_with = "crate::null_is_default")]
    pub messages: BTreeMap<String, String>,
    /// The keys in base64, with the number of members that have each.
    #[serde(rename = "Keys", deserialize_with = "crate::null_is_default")]
    pub keys: BTreeMap<String, u64>,
    /// The number of members.
    #[serde(rename = "NumNodes")]
    pub members: u64,
    /// An error of the whole query; empty if there is none.
    #[serde(rename = "Error")]
    pub error: String,
}

impl std::fmt::Debug for Keyring {
    /// Without the keys.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Keyring")
            .field("wan", &self.wan)
            .field("datacenter", &self.datacenter)
            .field("messages", &self.messages)
            .field("members", &self.members)
            .field("error", &self.error)
            .finish_non_exhaustive()
    }
}

/// A change of the gossip encryption keys.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum KeyChange {
    /// Install a key: members can decrypt with it.
    Install,
    /// Make a key primary: members encrypt with it.
    Use,
    /// Remove a key.
    Remove,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct KeyBody<'a> {
    key: &'a str,
}

/// Creates the request of a read that doesn't block.
pub(crate) fn read_request(path: &'static str, options: &QueryOptions) -> ApiRequest {
    let mut request = ApiRequest::new(Method::GET, path)
        .parameters(datacenter_parameter(&options.datacenter))
        .token(&options.token);
    if options.consistency == Consistency::Stale {
        request = request.parameter("stale", "");
    }
    request
}

impl Client {
    /// Returns the Raft configuration.
    ///
    /// # Errors
    /// If the request fails, or the response is not the expected one.
    pub async fn raft_configuration(
        &self,
        options: &QueryOptions,
    ) -> Result<RaftConfiguration, Error> {
        self.operator_read("/v1/operator/raft/configuration", options).await
    }

    /// Reads from an endpoint that doesn't block.
    pub(crate) async fn operator_read<T: DeserializeOwned>(
        &self,
        path: &'static str,
        options: &QueryOptions,
    ) -> Result<T, Error> {
        let request = read_request(path, options);
        let response = self.send_ok(request).await?;
        self.json(response).await
    }

    /// Removes the server with this `ip:port` from the Raft configuration.
    ///
    /// # Errors
    /// If the request fails, or the server is unknown.
    pub async fn raft_remove_peer(
        &self,
        address: &str,
        options: &WriteOptions,
    ) -> Result<(), Error> {
        let request = ApiRequest::new(Method::DELETE, "/v1/operator/raft/peer")
            .parameter("address", address)
            .parameters(datacenter_parameter(&options.datacenter))
            .token(&options.token);
        self.send_ok(request).await.map(drop)
    }

    /// Returns the Raft address of the leader, which is empty if there is none.
    ///
    /// # Errors
    /// If the request fails, or the response is not the expected one.
    pub async fn status_leader(&self) -> Result<String, Error> {
        let response = self.send_ok(ApiRequest::new(Method::GET, "/v1/status/leader")).await?;
        self.json(response).await
    }

    /// Transfers leadership to the server with this id, or to the most suitable one if it is empty.
    ///
    /// # Errors
    /// If the request fails, or no such server can take over.
    pub async fn raft_transfer_leader(
        &self,
        id: &str,
        options: &WriteOptions,
    ) -> Result<(), Error> {
        let mut request = ApiRequest::new(Method::POST, "/v1/operator/raft/transfer-leader")
            .parameters(datacenter_parameter(&options.datacenter))
            .token(&options.token);
        if !id.is_empty() {
            request = request.parameter("id", id);
        }
        self.send_ok(request).await.map(drop)
    }

    /// Keeps the generation of the server that this client calls, and returns the servers that give up their history.
    ///
    /// # Errors
    /// If the request fails, or the agent is not a server with this generation and a leader.
    pub async fn keep_generation(
        &self,
        id: &str,
        options: &WriteOptions,
    ) -> Result<Vec<String>, Error> {
        let request = ApiRequest::new(Method::PUT, "/v1/operator/generation/keep")
            .parameter("id", id)
            .token(&options.token);
        let choice: GenerationChoice = self.json(self.send_ok(request).await?).await?;
        Ok(choice.fenced)
    }

    /// Returns the gossip encryption keys of each pool.
    ///
    /// # Errors
    /// If the request fails, or the response is not the expected one.
    pub async fn keyring(&self) -> Result<Vec<Keyring>, Error> {
        let request = ApiRequest::new(Method::GET, "/v1/operator/keyring");
        let response = self.send_ok(request).await?;
        let pools = self.json::<Option<Vec<Keyring>>>(response).await?;
        Ok(pools.unwrap_or_default())
    }

    /// Changes the gossip encryption keys of all pools.
    ///
    /// # Errors
    /// If the request fails, or a member did not apply the change.
    pub async fn change_key(&self, change: KeyChange, key: &str) -> Result<(), Error> {
        let method = match change {
            KeyChange::Install => Method::POST,
            KeyChange::Use => Method::PUT,
            KeyChange::Remove => Method::DELETE,
        };
        let body = serde_json::to_vec(&KeyBody { key })
            .map_err(|error| Error::Decode(error.to_string()))?;
        let request = ApiRequest::new(method, "/v1/operator/keyring").body(body);
        self.send_ok(request).await.map(drop)
    }
}

pub(crate) fn datacenter_parameter(name: &str) -> Vec<(&'static str, String)> {
    if name.is_empty() { Vec::new() } else { vec![("dc", name.to_owned())] }
}
