//! `/v1/operator/authority` and `/v1/operator/join-token`: the cluster's certificate authority.

use std::time::Duration;

use data_encoding::HEXLOWER;
use http_server::Response;
use model::trust::{
    Enrollment, JoinRole, JoinToken, KeyLaggards, KeyReplacement, NewJoinToken, Root, TrustRequest,
    TrustResponse, TrustRow, TrustStatus,
};
use model::{TimeDetail, operation, parse_uuid};
use rpc::{Cluster, OperateOptions};
use sha2::{Digest as _, Sha256};

use crate::call::{Call, ResponseFuture, collect_json, decode_optional_body, json, json_list};
use crate::endpoints::acl::time;
use crate::error::{bad_request, history_error, internal_error};
use crate::json::{Base64, DecodeError, Encode, Object, Reader, object};

/// The life of a join token without `TTL`.
const TTL_DEFAULT: Duration = Duration::from_secs(3600);

async fn ask(
    cluster: &Cluster,
    request: TrustRequest,
    options: OperateOptions,
) -> Result<TrustResponse, Response> {
    let result = cluster.operate(operation::Trust(Box::new(request)), options).await;
    Ok(*result.map_err(|error| history_error(&error))?)
}

/// Sends a request whose response is the status.
fn with_status(
    call: &Call<'_>,
    request: TrustRequest,
    show: fn(TrustStatus, bool) -> Response,
) -> ResponseFuture {
    let (cluster, options, pretty) =
        (call.api.cluster.clone(), call.leader_options(), call.pretty());
    ResponseFuture::new(async move {
        match ask(&cluster, request, options).await? {
            TrustResponse::Status(status) => Ok(show(status, pretty)),
            _ => Err(internal_error("unexpected response type from the server")),
        }
    })
}

/// Returns the roots, the state of a rotation, and the nodes that have joined.
pub(crate) fn status(call: Call<'_>) -> Result<ResponseFuture, Response> {
    Ok(with_status(&call, TrustRequest::Status, |status, pretty| json(&status, pretty)))
}

/// Starts a rotation.
pub(crate) fn rotate(call: Call<'_>) -> Result<ResponseFuture, Response> {
    Ok(with_status(&call, TrustRequest::Rotate, |status, pretty| json(&status, pretty)))
}

/// Bars a node, and ends the join token that has admitted it.
pub(crate) fn revoke_node(call: Call<'_>) -> Result<ResponseFuture, Response> {
    let name = String::from_utf8_lossy(call.required_path_param("Missing node name")?).into_owned();
    let request = if call.query.is_on("keep-join-token") {
        TrustRequest::RevokeNodeOnly(name)
    } else {
        TrustRequest::RevokeNode(name)
    };
    Ok(with_status(&call, request, |_, pretty| json(&true, pretty)))
}

/// Replaces the first management token, and returns the new secret.
pub(crate) fn replace_admin_token(call: Call<'_>) -> Result<ResponseFuture, Response> {
    Ok(replace_token(&call, TrustRequest::ReplaceAdminToken))
}

/// Replaces the replication token of another datacenter.
pub(crate) fn replace_replication_token(call: Call<'_>) -> Result<ResponseFuture, Response> {
    let name =
        String::from_utf8_lossy(call.required_path_param("Missing datacenter")?).into_owned();
    Ok(replace_token(&call, TrustRequest::ReplaceReplicationToken(name)))
}

fn replace_token(call: &Call<'_>, request: TrustRequest) -> ResponseFuture {
    let (cluster, options, pretty) =
        (call.api.cluster.clone(), call.leader_options(), call.pretty());
    ResponseFuture::new(async move {
        match ask(&cluster, request, options).await? {
            TrustResponse::Token(secret) => Ok(json(&AdminToken(secret), pretty)),
            TrustResponse::Done => Ok(json(&true, pretty)),
            _ => Err(internal_error("unexpected response type from the server")),
        }
    })
}

struct AdminToken(model::TokenId);

impl Encode for AdminToken {
    fn encode(&self, out: &mut Vec<u8>) {
        object(out, |o| {
            o.field("SecretID", &self.0.0);
        });
    }
}

/// Lists the join tokens that have not expired.
pub(crate) fn join_tokens(call: Call<'_>) -> Result<ResponseFuture, Response> {
    Ok(with_status(&call, TrustRequest::Status, |status, pretty| {
        json_list(status.join_tokens, pretty)
    }))
}

/// Deletes a join token.
pub(crate) fn revoke_join_token(call: Call<'_>) -> Result<ResponseFuture, Response> {
    let id = parse_uuid(call.path_param)
        .ok_or_else(|| bad_request("Invalid join token ID: expected a UUID"))?;
    Ok(with_status(&call, TrustRequest::RevokeJoinToken(id), |_, pretty| json(&true, pretty)))
}

/// Creates a join token. Only this response has its text.
pub(crate) fn create_join_token(call: Call<'_>) -> Result<ResponseFuture, Response> {
    let (api, options, pretty) = (call.api.clone(), call.leader_options(), call.pretty());
    Ok(ResponseFuture::new(async move {
        let Wanted(wanted) =
            decode_optional_body(&collect_json(&api, call.body).await?, read_wanted)?;
        match ask(&api.cluster, TrustRequest::CreateJoinToken(wanted), options).await? {
            TrustResponse::JoinToken(token, text) => Ok(json(&Created(token, text), pretty)),
            _ => Err(internal_error("unexpected response type from the server")),
        }
    }))
}

pub(crate) struct Wanted(NewJoinToken);

impl Default for Wanted {
    fn default() -> Self {
        Self(NewJoinToken { ttl: TTL_DEFAULT, ..NewJoinToken::default() })
    }
}

/// An unknown field is an error, because a misspelled one would widen the token.
pub(crate) fn read_wanted(reader: &mut Reader<'_>) -> Result<Wanted, DecodeError> {
    let (Wanted(mut it), mut is_server) = (Wanted::default(), false);
    reader.object(|reader, name| {
        match name {
            b"server" => is_server = reader.bool()?.unwrap_or(false),
            b"newdatacenter" => {
                it.role = reader
                    .string()?
                    .filter(|it| !it.is_empty())
                    .map_or(JoinRole::Client, |it| JoinRole::Datacenter(it.into_owned()))
            }
            b"node" => it.node = reader.string()?.unwrap_or_default().into_owned(),
            b"ttl" => it.ttl = reader.duration()?.map_or(TTL_DEFAULT, gocompat::GoDuration::to_std),
            b"uses" => it.uses = reader.u64()?.map(|uses| u32::try_from(uses).unwrap_or(u32::MAX)),
            b"addresses" => {
                it.addresses = reader.texts()?.iter().flatten().map(ToString::to_string).collect()
            }
            _ => {
                return Err(DecodeError::Value(
                    "expected Server, NewDatacenter, Node, TTL, Uses or Addresses".to_owned(),
                ));
            }
        }
        Ok(())
    })?;
    if is_server && it.role == JoinRole::Client {
        it.role = JoinRole::Server;
        // Each server gets all secrets of the cluster.
        it.uses = it.uses.or(Some(1));
    }
    Ok(Wanted(it))
}

fn timestamp(ms: u64) -> String {
    time::format(Some(ms), TimeDetail::default())
}

struct Created(JoinToken, model::Secret);

impl Encode for Created {
    fn encode(&self, out: &mut Vec<u8>) {
        object(out, |o| token_fields(o.field("Token", &self.1.0), &self.0));
    }
}

impl Encode for JoinToken {
    fn encode(&self, out: &mut Vec<u8>) {
        object(out, |o| token_fields(o, self));
    }
}

fn token_fields(o: &mut Object<'_>, token: &JoinToken) {
    let datacenter = if let JoinRole::Datacenter(name) = &token.role { name } else { "" };
    o.field("ID", &token.id).field("Role", token.role.name()).field("NewDatacenter", datacenter);
    o.field("Node", &token.node).field("ExpirationTime", &timestamp(token.expires_ms));
    o.field("UsesLeft", &token.uses_left.map(u64::from));
}

impl Encode for TrustStatus {
    fn encode(&self, out: &mut Vec<u8>) {
        object(out, |o| {
            o.field("Roots", self.roots.trusted()).field("Rotating", &self.roots.is_rotating());
            o.field("WaitsFor", &self.waits_for).field("Nodes", &self.nodes);
            if let Some(replacement) = &self.gossip_key {
                o.field("GossipKey", replacement);
            }
            if let Some(first) = self.roots.all.first() {
                o.field("FirstRoot", &hash_of(first));
            }
        });
    }
}

impl Encode for KeyReplacement {
    fn encode(&self, out: &mut Vec<u8>) {
        object(out, |o| {
            o.field("Replacing", &self.is_running).field("WaitsFor", &self.waits_for);
        });
    }
}

impl Encode for KeyLaggards {
    fn encode(&self, out: &mut Vec<u8>) {
        object(out, |o| {
            o.field("Datacenter", &self.datacenter).field("Unconfirmed", &self.is_unconfirmed);
            o.field("Members", &self.members).field("MemberCount", &self.member_count);
            o.field("Backups", &self.backups);
        });
    }
}

fn hash_of(root: &Root) -> String {
    HEXLOWER.encode(&Sha256::digest(&root.certificate))
}

impl Encode for Root {
    fn encode(&self, out: &mut Vec<u8>) {
        object(out, |o| {
            o.field("SHA256", &hash_of(self)).field("Certificate", &Base64(&self.certificate));
        });
    }
}

impl Encode for Enrollment {
    fn encode(&self, out: &mut Vec<u8>) {
        object(out, |o| {
            o.field("Node", &self.node).field("Server", &self.is_server);
            o.field("JoinToken", &self.join_token).field("JoinTime", &timestamp(self.enrolled_ms));
        });
    }
}

/// The form in history, which has no secret.
impl Encode for TrustRow {
    fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Self::Authority(it) => object(out, |o| {
                o.field("Roots", it.roots.trusted());
            }),
            Self::Cluster(it) => object(out, |o| {
                o.field("Datacenter", &it.datacenter).field("Servers", &it.servers);
            }),
            Self::JoinToken(it) => it.encode(out),
            Self::Node(it) | Self::Revoked(it) => it.encode(out),
            Self::BarredGossipKey(it) => {
                let (node, enrolled_ms) =
                    (model::trust::BarredGossipKey::HOLDER.into(), it.barred_ms);
                Enrollment { node, enrolled_ms, ..Enrollment::default() }.encode(out);
            }
        }
    }
}
