//! What the handlers for tokens, policies and roles share: ids in paths, reads, writes and their errors.

use std::sync::Arc;

use filter::Schema;
use http_server::Response;
use model::{AclLink, AclOp, Command, CommandResponse, Error, TypedRead, Uuid, parse_uuid};

use super::rows::Bootstrapped;
use crate::call::{Call, ResponseFuture, collect_json, json, with_meta};
use crate::error::{acl_error, bad_request, internal_error, not_found};
use crate::json::Encode;
use crate::percent::{self, Part};

/// Parses an id in a URL. The error doesn't quote it, since it may be a secret that was sent by mistake.
pub(super) fn parse_id(text: &[u8], kind: &str) -> Result<Uuid, Response> {
    if text.is_empty() {
        return Err(bad_request(format!("Missing {kind} ID")));
    }
    parse_uuid(text).ok_or_else(|| bad_request(format!("Invalid {kind} ID: expected a UUID")))
}

/// Parses the path parameter: an id, or `name/` and a name.
pub(super) fn path_link(call: &Call<'_>, kind: &str) -> Result<AclLink, Response> {
    match call.path_param.strip_prefix(b"name/") {
        None => parse_id(call.path_param, kind).map(AclLink::by_id),
        Some([]) => Err(bad_request(format!("Missing {kind} Name"))),
        // The Go client escapes names twice. No valid name has a percent sign.
        Some(name) => {
            Ok(AclLink::by_name(percent::decode(name, Part::Path).as_deref().unwrap_or(name)))
        }
    }
}

/// Returns the id of an update, which the body may repeat.
pub(super) fn same_id(of_path: Uuid, of_body: Uuid) -> Result<Uuid, Response> {
    if of_body.is_nil() || of_body == of_path {
        return Ok(of_path);
    }
    Err(bad_request("ID in URL and payload do not match"))
}

/// Parses the value of a parameter such as `?policy=ID`.
pub(super) fn id_parameter(value: Option<&[u8]>, kind: &str) -> Result<Option<Uuid>, Response> {
    value.map(|text| parse_id(text, kind)).transpose()
}

/// Like [`Call::read`], with the status codes of [`acl_error`]. `show` gets whether to indent.
pub(super) fn read<Q: TypedRead + 'static>(
    call: &Call<'_>,
    request: Q,
    show: impl FnOnce(Q::Response, bool) -> Response + Send + 'static,
) -> Result<ResponseFuture, Response> {
    let (cluster, options, pretty) = (call.read_cluster(), call.read_options()?, call.pretty());
    Ok(ResponseFuture::new(async move {
        let result = cluster.read(request, options).await.map_err(|error| acl_error(&error))?;
        Ok(with_meta(show(result.response, pretty), &result.meta))
    }))
}

/// Like [`read`], for a list to which `?filter` applies.
pub(super) fn read_list<T: Send + Sync + 'static>(
    call: &Call<'_>,
    request: impl TypedRead<Response = Vec<Arc<T>>> + 'static,
    schema: Schema<T>,
    show: impl FnOnce(Vec<Arc<T>>, bool) -> Response + Send + 'static,
) -> Result<ResponseFuture, Response> {
    let list = call.read_selected(request, call.read_options()?, schema, acl_error);
    let pretty = call.pretty();
    Ok(ResponseFuture::new(async move {
        list.await.map(|list| with_meta(show(list.response, pretty), &list.meta))
    }))
}

/// Reads one object.
pub(super) fn read_one<T: Encode, Q: TypedRead<Response = Option<T>> + 'static>(
    call: &Call<'_>,
    request: Q,
    kind: &'static str,
) -> Result<ResponseFuture, Response> {
    read(call, request, move |found, pretty| match found {
        Some(object) => json(&object, pretty),
        None => missing(kind),
    })
}

/// The response for an object that doesn't exist. Clients recognize it by the words `ACL not found`.
pub(super) fn missing(kind: &str) -> Response {
    not_found(format!("Requested {kind} does not exist: ACL not found"))
}

/// Executes the change that `decode` makes of the body, and returns the written object.
pub(super) fn write(
    call: Call<'_>,
    decode: impl FnOnce(&[u8]) -> Result<AclOp, Response> + Send + 'static,
) -> ResponseFuture {
    let (api, options, pretty) = (call.api.clone(), call.write_options(), call.pretty());
    ResponseFuture::new(async move {
        let mut op = Box::new(decode(&collect_json(&api, call.body).await?)?);
        op.merge_identities();
        Box::pin(super::token::check_lifetime(&api, &op, &options.token)).await?;
        let is_bootstrap = op.is_bootstrap();
        match api.cluster.write(Command::Acl(op), options).await {
            Ok(CommandResponse::Acl(model::AclWritten::Token(token))) if is_bootstrap => {
                Ok(json(&Bootstrapped(&token), pretty))
            }
            Ok(CommandResponse::Acl(written)) => Ok(json(&written, pretty)),
            Ok(_) => Err(internal_error("unexpected response type from the server")),
            Err(error) => Err(acl_error(&error)),
        }
    })
}

/// Deletes the object whose id is the path parameter.
pub(super) fn delete(
    call: &Call<'_>,
    op: fn(Uuid) -> AclOp,
    kind: &'static str,
) -> Result<ResponseFuture, Response> {
    Ok(delete_object(call, op(parse_id(call.path_param, kind)?), kind))
}

/// Executes a deletion.
pub(super) fn delete_object(call: &Call<'_>, op: AclOp, kind: &'static str) -> ResponseFuture {
    let command = Command::Acl(Box::new(op));
    let (cluster, options, pretty) =
        (call.api.cluster.clone(), call.write_options(), call.pretty());
    ResponseFuture::new(async move {
        match cluster.write(command, options).await {
            Ok(_) => Ok(json(&true, pretty)),
            // Nomad matches this text when it revokes a token again.
            Err(error) if matches!(error.kind(), Error::NotFound(_)) => {
                Err(not_found(format!("Cannot find {kind} to delete")))
            }
            Err(error) => Err(acl_error(&error)),
        }
    })
}
