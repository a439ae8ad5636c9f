//! `/v1/operator/authority`, `/v1/operator/join-token` and `/v1/operator/join-addresses`: the cluster's certificate authority.

use std::time::Duration;

use bodies::Period;
use bodies::authority::{
    AdminToken, Authority, AuthorityRoot, CreatedJoinToken, JoinAddresses, JoinAddressesInput,
    JoinToken, JoinTokenInput, JoinedNode,
};
use bodies::recovery::RecordedRecovery;
use http_server::Response;
use model::trust::{
    Enrollment, JoinRole, NewJoinToken, TrustRequest, TrustResponse, TrustRow, TrustStatus,
};
use model::{operation, parse_uuid};
use rpc::{Cluster, OperateOptions};

use crate::call::{
    Call, ResponseFuture, collect_json, decode_body, decode_optional_body, json, json_list,
};
use crate::error::{bad_request, history_error, internal_error};
use crate::json::{Encode, Serialized, decode, deserialize, object};

/// The life of a join token without `TTL`, unless it is lasting.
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

fn authority_json(status: TrustStatus, pretty: bool) -> Response {
    json(&Serialized(Authority::from(&status)), pretty)
}

/// Returns the roots, the state of a rotation, and the nodes that have joined.
pub(crate) fn status(call: Call<'_>) -> Result<ResponseFuture, Response> {
    Ok(with_status(&call, TrustRequest::Status, authority_json))
}

/// Starts a rotation.
pub(crate) fn rotate(call: Call<'_>) -> Result<ResponseFuture, Response> {
    Ok(with_status(&call, TrustRequest::Rotate, authority_json))
}

/// Bars a node, and ends the join token that has admitted it. A lasting one needs a choice.
pub(crate) fn revoke_node(call: Call<'_>) -> Result<ResponseFuture, Response> {
    let name = String::from_utf8_lossy(call.required_path_param("Missing node name")?).into_owned();
    let request = match (call.query.is_on("keep-join-token"), call.query.is_on("revoke-join-token"))
    {
        (false, false) => TrustRequest::RevokeNode(name),
        (true, false) => TrustRequest::RevokeNodeOnly(name),
        (false, true) => TrustRequest::RevokeNodeAndToken(name),
        (true, true) => {
            return Err(bad_request("Cannot specify both ?keep-join-token and ?revoke-join-token"));
        }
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
            TrustResponse::Token(secret) => {
                Ok(json(&Serialized(AdminToken::from(&secret)), pretty))
            }
            TrustResponse::Done => Ok(json(&true, pretty)),
            _ => Err(internal_error("unexpected response type from the server")),
        }
    })
}

/// Lists the join tokens that have not expired.
pub(crate) fn join_tokens(call: Call<'_>) -> Result<ResponseFuture, Response> {
    Ok(with_status(&call, TrustRequest::Status, |status, pretty| {
        let tokens = status.join_tokens.iter().map(JoinToken::from);
        json_list(tokens.map(Serialized).collect(), pretty)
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
        let body: JoinTokenInput =
            decode_optional_body(&collect_json(&api, call.body).await?, deserialize)?;
        check_providers(&body.addresses)?;
        match ask(&api.cluster, TrustRequest::CreateJoinToken(wanted(body)), options).await? {
            TrustResponse::JoinToken(token, text) => {
                Ok(json(&Serialized(CreatedJoinToken::new(&token, &text)), pretty))
            }
            _ => Err(internal_error("unexpected response type from the server")),
        }
    }))
}

/// Returns the token that a request asks for.
fn wanted(body: JoinTokenInput) -> NewJoinToken {
    let mut uses = body.uses.map(|uses| u32::try_from(uses).unwrap_or(u32::MAX));
    let role = if !body.new_datacenter.is_empty() {
        JoinRole::Datacenter(body.new_datacenter)
    } else if body.server {
        // Each server gets all secrets of the cluster.
        if !body.lasting {
            uses = uses.or(Some(1));
        }
        JoinRole::Server
    } else {
        JoinRole::Client
    };
    let ttl = match body.ttl {
        Some(Period(ttl)) => ttl,
        None if body.lasting => NewJoinToken::UNLIMITED,
        None => TTL_DEFAULT,
    };
    NewJoinToken {
        role,
        node: body.node,
        ttl,
        uses,
        addresses: body.addresses,
        is_lasting: body.lasting,
    }
}

/// Refuses a provider string that agents couldn't use. The servers check the other addresses.
fn check_providers(addresses: &[String]) -> Result<(), Response> {
    agent::join::check_providers(addresses)
        .map_err(|error| bad_request(format!("Invalid address: {error}")))
}

/// Returns the addresses that the cluster gives out.
pub(crate) fn join_addresses(call: Call<'_>) -> Result<ResponseFuture, Response> {
    let (cluster, options, pretty) =
        (call.api.cluster.clone(), call.leader_options(), call.pretty());
    Ok(ResponseFuture::new(async move {
        addresses_json(ask(&cluster, TrustRequest::JoinAddresses, options).await?, pretty)
    }))
}

/// Replaces the addresses that the cluster gives out.
pub(crate) fn set_join_addresses(call: Call<'_>) -> Result<ResponseFuture, Response> {
    let (api, options, pretty) = (call.api.clone(), call.leader_options(), call.pretty());
    Ok(ResponseFuture::new(async move {
        let body: JoinAddressesInput =
            decode_body(&collect_json(&api, call.body).await?, deserialize)?;
        check_providers(&body.addresses)?;
        let request = TrustRequest::SetJoinAddresses(body.addresses);
        addresses_json(ask(&api.cluster, request, options).await?, pretty)
    }))
}

fn addresses_json(response: TrustResponse, pretty: bool) -> Result<Response, Response> {
    let TrustResponse::JoinAddresses(addresses) = response else {
        return Err(internal_error("unexpected response type from the server"));
    };
    Ok(json(&Serialized(JoinAddresses::from(addresses)), pretty))
}

pub(crate) fn fuzz(bytes: &[u8]) {
    let _ = decode(bytes, deserialize).map(wanted);
}

/// The form in history, which has no secret.
impl Encode for TrustRow {
    fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Self::Authority(authority) => object(out, |o| {
                let roots = authority.roots.trusted().iter().map(AuthorityRoot::from);
                o.field("Roots", &Serialized(Vec::from_iter(roots)));
            }),
            Self::Cluster(cluster) => object(out, |o| {
                o.field("Datacenter", &cluster.datacenter).field("Servers", &cluster.servers);
                if !cluster.addresses.is_empty() {
                    o.field("Addresses", &cluster.addresses);
                }
                if !cluster.recoveries.is_empty() {
                    let recoveries = cluster.recoveries.iter().map(RecordedRecovery::from);
                    o.field("Recoveries", &Serialized(Vec::from_iter(recoveries)));
                }
            }),
            Self::JoinToken(token) => Serialized(JoinToken::from(token)).encode(out),
            Self::Node(node) | Self::Revoked(node) => {
                Serialized(JoinedNode::from(node)).encode(out)
            }
            Self::BarredGossipKey(key) => {
                let holder = Enrollment {
                    node: model::trust::BarredGossipKey::HOLDER.into(),
                    enrolled_ms: key.barred_ms,
                    ..Enrollment::default()
                };
                Serialized(JoinedNode::from(&holder)).encode(out);
            }
        }
    }
}
