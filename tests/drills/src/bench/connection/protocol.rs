//! The operations on keys that all compared programs have, each in the program's own protocol.

use anyhow::Result;
use base64_simd::STANDARD;

use super::{Response, authorize, etcd, grpc, request, zookeeper};

#[derive(Debug, Clone, Copy)]
pub(crate) enum Operation<'a> {
    /// Sets keys to values, several in one transaction. ZooKeeper must be told whether the keys are new.
    Write { pairs: &'a [(String, Vec<u8>)], are_new: bool },
    /// A stale read asks only the connected server. ZooKeeper has no other.
    Read { key: &'a str, is_stale: bool },
    /// Asks the connected server for the key's next change. The first on a connection is answered at once. Each response
    /// must be followed by another, which sends no request while the server still watches.
    Watch { key: &'a str, index: u64 },
}

/// The client's side of a connection.
#[derive(Debug, Clone)]
pub(crate) enum Protocol {
    Http { token: Option<String> },
    Etcd(grpc::Client),
    ZooKeeper(zookeeper::Client),
}

impl Protocol {
    /// Returns what a new connection sends first. The server responds to it.
    pub(super) fn greeting(&self) -> Option<Vec<u8>> {
        match self {
            Self::Http { .. } => None,
            Self::Etcd(_) => Some(grpc::greeting()),
            Self::ZooKeeper(_) => Some(zookeeper::greeting()),
        }
    }

    /// Replaces `out` with the request.
    pub(super) fn encode(&mut self, operation: Operation<'_>, out: &mut Vec<u8>) {
        out.clear();
        match self {
            Self::Http { token } => {
                encode_for_consul(operation, out);
                if let Some(token) = token {
                    authorize(out, token);
                }
            }
            Self::Etcd(client) => etcd::encode(client, operation, out),
            Self::ZooKeeper(client) => client.encode(operation, out),
        }
    }

    /// Adds received bytes, and returns whether the response is complete. Outside of HTTP, a refusal is an error.
    pub(super) fn decode(&mut self, bytes: &[u8], response: &mut Response) -> Result<bool> {
        let body = match self {
            Self::Http { .. } => return response.push(bytes),
            Self::Etcd(client) => client.decode(bytes)?,
            Self::ZooKeeper(client) => client.decode(bytes)?,
        };
        let Some(bytes) = body else { return Ok(false) };
        *response = Response { bytes, status: 200, ..Response::default() };
        Ok(true)
    }

    /// Returns a value as it stands in a response.
    pub(crate) fn in_response(&self, value: &[u8]) -> Vec<u8> {
        match self {
            Self::Http { .. } => STANDARD.encode_to_string(value).into_bytes(),
            Self::Etcd(_) | Self::ZooKeeper(_) => value.to_vec(),
        }
    }
}

fn encode_for_consul(operation: Operation<'_>, out: &mut Vec<u8>) {
    match operation {
        Operation::Write { pairs: [(key, value)], .. } => {
            request(out, "PUT", &format!("/v1/kv/{key}"), value);
        }
        Operation::Write { pairs, .. } => {
            let set = |(key, value): &(String, Vec<u8>)| {
                let value = STANDARD.encode_to_string(value);
                format!(r#"{{"KV":{{"Verb":"set","Key":"{key}","Value":"{value}"}}}}"#)
            };
            let sets = Vec::from_iter(pairs.iter().map(set)).join(",");
            request(out, "PUT", "/v1/txn", format!("[{sets}]").as_bytes());
        }
        Operation::Read { key, is_stale } => {
            let query = if is_stale { "?stale" } else { "" };
            request(out, "GET", &format!("/v1/kv/{key}{query}"), b"");
        }
        Operation::Watch { key, index } => {
            request(out, "GET", &format!("/v1/kv/{key}?stale&wait=10m&index={index}"), b"");
        }
    }
}
