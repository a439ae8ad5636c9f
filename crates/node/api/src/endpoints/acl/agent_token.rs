//! `/v1/agent/token/`: replaces the tokens that the agent uses itself.

use agent::{Authorization, TokenKind};
use http_server::{Response, StatusCode};
use model::{Access, Error, Resource, Text, TokenId};

use crate::call::{Call, ResponseFuture, collect_json, decode_body};
use crate::endpoints::catalog::fields::refuse_unknown;
use crate::error::{bad_request, cluster_error, internal_error, not_found};
use crate::json::{Decode, DecodeError, Reader};
use crate::state::Api;

/// The longest token. The agent sends it with each of its requests.
const TOKEN_BYTES_MAX: usize = 4096;

/// Sets the token that the path names.
pub(crate) fn set(call: Call<'_>) -> Result<ResponseFuture, Response> {
    let name = String::from_utf8_lossy(call.path_param);
    let kind = TokenKind::parse(&name).ok_or_else(|| {
        let known = TokenKind::ALL.map(TokenKind::as_str).join(", ");
        not_found(format!("Token {name:?} is unknown; expected one of {known}"))
    })?;
    let (api, caller) = (call.api.clone(), call.token());
    Ok(ResponseFuture::new(async move {
        authorize(&api, caller).await.map_err(|error| cluster_error(&error))?;
        let token = decode_body(&collect_json(&api, call.body).await?, read_token)?;
        if token.len() > TOKEN_BYTES_MAX {
            return Err(bad_request(format!("Token exceeds {TOKEN_BYTES_MAX} bytes")));
        }
        api.agent
            .set_token(kind, TokenId(token))
            .await
            .map_err(|error| internal_error(error.to_string()))?;
        Ok(Response::new(StatusCode::OK))
    }))
}

/// Requires `agent` write even without `acl_enforce_version_8`, since these tokens decide what other callers may do.
async fn authorize(api: &Api, caller: Text) -> Result<(), Error> {
    let permissions = match api.agent.acl().resolve(&caller).await? {
        Authorization::Enforced(permissions) => permissions,
        Authorization::Unenforced => {
            let grant = api.cluster.resolve_token(caller).await?.grant;
            // Tokens change rarely, so this log needs no shared rate limit.
            acl::DenialLog::default().observe(grant.permissions(true)?)
        }
    };
    permissions.require(Resource::Agent, api.agent.node().as_bytes(), Access::Write)
}

pub(super) fn read_token(reader: &mut Reader<'_>) -> Result<Text, DecodeError> {
    let mut token = Text::default();
    reader.object(|reader, name| match name {
        b"token" => token.decode(reader),
        _ => refuse_unknown(reader, name),
    })?;
    Ok(token)
}
