//! `/v1/operator/`: the Raft configuration and the gossip keyring.

use std::fmt::Write as _;

use http_server::{Response, StatusCode};
use model::{KeyringPool, KeyringVerb, RaftConfiguration, RaftServer, TypedOperation, operation};
use rpc::OperateOptions;

use crate::call::{Call, ResponseFuture, collect_json, decode_body, json};
use crate::endpoints::catalog::fields::refuse_unknown;
use crate::error::{bad_request, cluster_error, internal_error};
use crate::json::{DecodeError, Encode, Reader, decode, object};

pub(crate) mod authority;
pub(crate) mod autopilot;
pub(crate) mod backup;
pub(crate) mod capacity;
pub(crate) mod comparison;
pub(crate) mod generation;
pub(crate) mod kv_replication;
pub(crate) mod lanes;
pub(crate) mod recovery;
pub(crate) mod takeover;
pub(crate) mod top;
pub(crate) mod upgrade;
pub(crate) mod usage;

/// The version of HashiCorp's Raft protocol whose features servers have: ids, learners and autopilot.
const RAFT_PROTOCOL: &str = "3";

/// Returns the id under which a server is shown. One without a known node id has its address.
fn server_id(server: &RaftServer) -> &str {
    if server.node_id.is_empty() { &server.address } else { &server.node_id }
}

/// Returns the Raft configuration.
pub(crate) fn raft_configuration(call: Call<'_>) -> Result<ResponseFuture, Response> {
    let pretty = call.pretty();
    Ok(operate(&call, operation::RaftConfiguration, move |configuration| {
        json(&configuration, pretty)
    }))
}

/// Removes a server from the Raft configuration.
pub(crate) fn raft_remove_peer(call: Call<'_>) -> Result<ResponseFuture, Response> {
    // The leader tells a node id from an address.
    let address = match (call.query.non_empty("address"), call.query.non_empty("id")) {
        (Some(address), Some(id)) if address != id => {
            return Err(bad_request("Must specify only one of ?id or ?address"));
        }
        (Some(address), _) | (None, Some(address)) => address,
        (None, None) => {
            return Err(bad_request("Must specify ?address with IP:port of peer to remove"));
        }
    };
    let address = String::from_utf8_lossy(address).into_owned();
    Ok(operate(&call, operation::RaftRemovePeer(address), |()| Response::new(StatusCode::OK)))
}

/// Transfers leadership, as in Consul after 0.7.1. The optional `?id` is the node id or the `ip:port` of the new leader.
pub(crate) fn raft_transfer_leader(call: Call<'_>) -> Result<ResponseFuture, Response> {
    let address = call.query.non_empty("id");
    let address = address.map(|address| String::from_utf8_lossy(address).into_owned());
    let pretty = call.pretty();
    Ok(operate(&call, operation::TransferLeader(address), move |()| {
        json(&TransferResponse, pretty)
    }))
}

/// The response to a successful leadership transfer.
struct TransferResponse;

/// Returns the gossip keys with the number of members that have each.
pub(crate) fn keys(call: Call<'_>) -> Result<ResponseFuture, Response> {
    check_relay_factor(&call)?;
    let (pretty, verb) = (call.pretty(), KeyringVerb::List);
    let (is_local_only, options, api) = (is_local_only(&call)?, options(&call), call.api.clone());
    Ok(ResponseFuture::new(async move {
        let result = if is_local_only {
            api.cluster.operate(operation::PoolKeyring { wan: false, verb }, options).await
        } else {
            api.cluster.operate(operation::Keyring(verb), options).await
        };
        let pools = result.map_err(|error| cluster_error(&error))?;
        Ok(json(&pools, pretty))
    }))
}

/// Installs a gossip key on all members. They then accept messages that are encrypted with it.
pub(crate) fn install_key(call: Call<'_>) -> Result<ResponseFuture, Response> {
    change_keys(call, KeyringVerb::Install)
}

/// Makes an installed key the primary one, with which all members encrypt.
pub(crate) fn use_key(call: Call<'_>) -> Result<ResponseFuture, Response> {
    change_keys(call, KeyringVerb::Use)
}

/// Removes a gossip key from all members.
pub(crate) fn remove_key(call: Call<'_>) -> Result<ResponseFuture, Response> {
    change_keys(call, KeyringVerb::Remove)
}

fn change_keys(
    call: Call<'_>,
    verb: fn(String) -> KeyringVerb,
) -> Result<ResponseFuture, Response> {
    check_relay_factor(&call)?;
    if is_local_only(&call)? {
        return Err(bad_request("Invalid use of local-only: it can only be set for list requests"));
    }
    let options = options(&call);
    let api = call.api.clone();
    Ok(ResponseFuture::new(async move {
        let body = collect_json(&api, call.body).await?;
        let verb = verb(decode_body(&body, read_key)?);
        let result = api.cluster.operate(operation::Keyring(verb), options).await;
        match pool_errors(&result.map_err(|error| cluster_error(&error))?) {
            Some(text) => Err(internal_error(text)),
            None => Ok(Response::new(StatusCode::OK)),
        }
    }))
}

/// The errors of all pools, each followed by the messages of its members; `None` without errors. The first lines are in
/// the format of Consul 0.7.1. Pools are named if there are several.
fn pool_errors(pools: &[KeyringPool]) -> Option<String> {
    let failed = || pools.iter().filter(|pool| !pool.error.is_empty());
    let count = failed().count();
    if count == 0 {
        return None;
    }
    let mut text = format!("{count} error(s) occurred:\n");
    for pool in failed() {
        let _ = match (pools.len(), pool.wan) {
            (1, _) => write!(text, "\n* {}", pool.error),
            (_, true) => write!(text, "\n* WAN error: {}", pool.error),
            (_, false) => write!(text, "\n* {} (LAN) error: {}", pool.datacenter, pool.error),
        };
        for (member, message) in &pool.messages {
            let _ = write!(text, "\n  {member}: {message}");
        }
    }
    Some(text)
}

/// Whether `?local-only` asks for the LAN pool of one datacenter.
fn is_local_only(call: &Call<'_>) -> Result<bool, Response> {
    let Some(text) = call.query.non_empty("local-only").map(String::from_utf8_lossy) else {
        return Ok(false);
    };
    gocompat::strconv::parse_bool(&text).ok_or_else(|| {
        bad_request(format!("Error parsing local-only: {text:?} is not true or false"))
    })
}

/// Validates `?relay-factor`, which clients of Consul after 0.7.1 send. It has no effect: responses are not relayed.
fn check_relay_factor(call: &Call<'_>) -> Result<(), Response> {
    let Some(text) = call.query.non_empty("relay-factor") else {
        return Ok(());
    };
    let factor = std::str::from_utf8(text).ok().and_then(|text| text.parse::<u8>().ok());
    match factor {
        Some(0..=5) => Ok(()),
        Some(_) => Err(bad_request("Invalid relay factor: Relay factor must be in range: [0, 5]")),
        None => Err(bad_request(format!(
            "Error parsing relay factor: {:?} is not a number from 0 to 5",
            String::from_utf8_lossy(text)
        ))),
    }
}

/// Sends the operation to a server and converts its result with `respond`.
pub(crate) fn operate<O: TypedOperation + 'static>(
    call: &Call<'_>,
    operation: O,
    respond: impl FnOnce(O::Response) -> Response + Send + 'static,
) -> ResponseFuture {
    let options = options(call);
    let cluster = call.api.cluster.clone();
    ResponseFuture::new(async move {
        let result = cluster.operate(operation, options).await;
        Ok(respond(result.map_err(|error| cluster_error(&error))?))
    })
}

fn options(call: &Call<'_>) -> OperateOptions {
    OperateOptions {
        token: call.token(),
        datacenter: call.datacenter(),
        stale: call.query.is_on("stale"),
    }
}

/// Decodes `{"Key":"…"}`.
fn read_key(reader: &mut Reader<'_>) -> Result<String, DecodeError> {
    let mut key = String::new();
    reader.object(|reader, name| {
        match name {
            b"key" => key = reader.text()?.unwrap_or_default().to_string(),
            _ => refuse_unknown(reader, name)?,
        }
        Ok(())
    })?;
    Ok(key)
}

impl Encode for RaftConfiguration {
    fn encode(&self, out: &mut Vec<u8>) {
        object(out, |o| {
            o.field("Servers", &self.servers).field("Index", &self.index);
        });
    }
}

impl Encode for TransferResponse {
    fn encode(&self, out: &mut Vec<u8>) {
        object(out, |o| {
            o.field("Success", &true);
        });
    }
}

impl Encode for RaftServer {
    fn encode(&self, out: &mut Vec<u8>) {
        object(out, |o| {
            o.field("ID", server_id(self))
                .field("Node", &self.node)
                .field("Address", &self.address)
                .field("Leader", &self.leader)
                .field("Voter", &self.voter)
                .field("ProtocolVersion", RAFT_PROTOCOL)
                .field("LastIndex", &self.last_index);
        });
    }
}

impl Encode for KeyringPool {
    fn encode(&self, out: &mut Vec<u8>) {
        object(out, |o| {
            o.field("WAN", &self.wan).field("Datacenter", &self.datacenter);
            if !self.messages.is_empty() {
                o.field("Messages", &self.messages);
            }
            o.field("Keys", &self.keys)
                .field("NumNodes", &self.members)
                .field("Segment", "")
                .field("PrimaryKeys", &self.primary_keys);
            if !self.error.is_empty() {
                o.field("Error", &self.error);
            }
        });
    }
}

pub(crate) fn fuzz(bytes: &[u8]) {
    let _ = decode(bytes, read_key);
}
