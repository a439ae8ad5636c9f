//! `/v1/agent/takeover`: a server leaves its data directory to HashiCorp's program. It needs no leader for that.

use std::net::SocketAddr;
use std::sync::Arc;

use bodies::takeover::TakeoverDirectories;
use futures::future::BoxFuture;
use http_server::{Response, StatusCode};
use rpc::{ByteStream, byte_stream};

use crate::call::{Call, ResponseFuture, json};
use crate::endpoints::snapshot::forward_body;
use crate::error::{bad_request, cluster_error, handover_error};
use crate::json::Serialized;

/// The most servers in a staged directory.
const SERVERS_MAX: usize = 64;

/// A server's work on its Raft directories.
pub trait Handover: Send + Sync {
    /// Returns the directories that can take the place of its own.
    fn directories(&self) -> Result<Directories, HandoverError>;

    /// Writes a directory with a snapshot in HashiCorp's format. `servers` are the ids and addresses of the voters.
    fn stage(
        &self,
        term: u64,
        servers: Vec<(String, SocketAddr)>,
        archive: ByteStream,
    ) -> BoxFuture<'_, Result<(), HandoverError>>;

    /// Stops the server, and puts a directory in place of its own.
    fn release(&self, successor: Successor) -> BoxFuture<'_, Result<(), HandoverError>>;
}

/// The directory that a server leaves to HashiCorp's program.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Successor {
    /// The one that was staged with this term.
    Staged(u64),
    /// The one from before the takeover.
    Kept,
}

/// The directories that can take the place of a server's own.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Directories {
    /// The id of the takeover in which it has replaced one of HashiCorp's servers.
    pub ticket: Option<String>,
    /// Whether it still has that server's directory.
    pub has_kept: bool,
    /// The term and the index of the staged directory.
    pub staged: Option<(u64, u64)>,
}

/// Why a step of a handover has failed, with the text for the operator.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum HandoverError {
    /// The snapshot is unusable.
    Invalid(String),
    /// The server's state forbids the step.
    Refused(String),
    /// The disk has failed, or the agent is stopping.
    Failed(String),
}

/// Returns the server's handover, if the token is a management token. Unlike the agent's other rules, that holds without
/// `acl_enforce_version_8` too.
fn authorize(
    call: &Call<'_>,
) -> impl Future<Output = Result<Arc<dyn Handover>, Response>> + Send + use<> {
    let (cluster, token) = (call.api.cluster.clone(), call.token());
    let handover = call.api.config.handover.clone();
    async move {
        let resolved = cluster.resolve_token(token).await;
        let permitted = resolved.and_then(|it| it.grant.permissions(true)?.require_management());
        permitted.map_err(|error| cluster_error(&error))?;
        handover.ok_or_else(|| bad_request("This agent is not a server with a data directory"))
    }
}

pub(crate) fn directories(call: Call<'_>) -> Result<ResponseFuture, Response> {
    let (handover, pretty) = (authorize(&call), call.pretty());
    Ok(ResponseFuture::new(async move {
        let Directories { ticket, has_kept, staged } =
            handover.await?.directories().map_err(handover_error)?;
        let ticket = ticket.unwrap_or_default();
        let (staged_term, staged_index) = staged.unwrap_or_default();
        let body = TakeoverDirectories { ticket, has_kept, staged_term, staged_index };
        Ok(json(&Serialized(body), pretty))
    }))
}

pub(crate) fn stage(call: Call<'_>) -> Result<ResponseFuture, Response> {
    let term = term(&call)?;
    let servers: Option<Vec<_>> = call.query.all("server").map(parse_server).collect();
    let servers = servers.filter(|it| (1..=SERVERS_MAX).contains(&it.len())).ok_or_else(|| {
        bad_request(format!("Name 1 to {SERVERS_MAX} servers, each as id@ip:port or ip:port"))
    })?;
    let (handover, body) = (authorize(&call), call.body);
    Ok(ResponseFuture::new(async move {
        let handover = handover.await?;
        let (sender, archive) = byte_stream();
        let staging = handover.stage(term, servers, archive);
        // The upload ends when the staging drops the stream.
        let (staged, ()) = futures::future::join(staging, forward_body(body, sender)).await;
        staged.map_err(handover_error)?;
        Ok(Response::new(StatusCode::OK))
    }))
}

pub(crate) fn release(call: Call<'_>) -> Result<ResponseFuture, Response> {
    let successor = match (call.query.has("term"), call.query.is_on("kept")) {
        (true, false) => Successor::Staged(term(&call)?),
        (false, true) => Successor::Kept,
        _ => return Err(bad_request("Name the directory with either term or kept")),
    };
    let handover = authorize(&call);
    Ok(ResponseFuture::new(async move {
        let handover = handover.await?;
        handover.release(successor).await.map_err(handover_error)?;
        Ok(Response::new(StatusCode::OK))
    }))
}

fn term(call: &Call<'_>) -> Result<u64, Response> {
    let term = call.query.get("term").and_then(|it| str::from_utf8(it).ok()?.parse::<u64>().ok());
    term.filter(|it| *it > 0).ok_or_else(|| bad_request("The term must be a number above 0"))
}

/// Below Raft protocol 3, the id of a server is its address.
fn parse_server(text: &[u8]) -> Option<(String, SocketAddr)> {
    let text = str::from_utf8(text).ok()?;
    let (id, address) = text.split_once('@').unwrap_or((text, text));
    let is_id = id == address || model::parse_uuid(id.as_bytes()).is_some();
    is_id.then_some((id.to_owned(), address.parse().ok()?))
}
