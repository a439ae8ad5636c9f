//! `Authorization: Bearer`: an ACL token, or the JSON Web Token of a proxy in front of the agent.

use agent::Authorization;
use http_server::{Request, ServiceResponse};
use model::{Error, Grant, Text};

use crate::call::options::bearer;
use crate::call::query_string::QueryString;
use crate::router::{Router, routes};
use crate::state::Api;

/// Passes a request to `dispatch`, without a bearer value that has the form of a JWT and is no ACL token.
pub(crate) fn without_foreign_jwt(
    router: &Router,
    mut request: Request,
    dispatch: fn(&Router, Request) -> ServiceResponse,
) -> ServiceResponse {
    let Some(jwt) = bearer(&request).filter(|it| is_jwt(it) && needs_bearer(&request)) else {
        return dispatch(router, request);
    };
    let (router, jwt, is_read) = (router.clone(), Text::from(jwt), routes::is_read(&request));
    let response = async move {
        if !is_acl_token(&router.api, jwt).await {
            request.hide_header("Authorization");
        }
        match dispatch(&router, request) {
            ServiceResponse::Ready(response) => response,
            ServiceResponse::Deferred(it) | ServiceResponse::LongPoll(it) => it.await,
        }
    };
    if is_read { ServiceResponse::long_poll(response) } else { ServiceResponse::deferred(response) }
}

/// Whether the request is for the API, and has no token that takes precedence.
fn needs_bearer(request: &Request) -> bool {
    !request.path().starts_with(b"/ui/")
        && request.header("X-Consul-Token").is_none_or(<[u8]>::is_empty)
        && QueryString::parse(request.query()).is_ok_and(|it| it.non_empty("token").is_none())
}

/// Whether the value has the three or five base64url parts of RFC 7519, of which the first encodes a JSON object.
fn is_jwt(value: &[u8]) -> bool {
    // Some load balancers add padding.
    let is_allowed = |byte: &u8| byte.is_ascii_alphanumeric() || b"-_=.".contains(byte);
    // The encodings of `{` with a quote or white space after it.
    (value.starts_with(b"ey") || value.starts_with(b"ew"))
        && value.iter().all(is_allowed)
        && matches!(value.split(|byte| *byte == b'.').count(), 3 | 5)
}

/// Whether this agent or the servers know the value. A caller gains nothing by a failed lookup: it could omit the header.
async fn is_acl_token(api: &Api, value: Text) -> bool {
    let resolved = match api.agent.acl().resolve(&value).await {
        Ok(Authorization::Enforced(it)) => Ok(it.unresolved_error().is_none()),
        Ok(Authorization::Unenforced) => (api.cluster.resolve_token(value).await)
            .map(|it| !matches!(it.grant, Grant::Unknown | Grant::Disabled)),
        Err(error) => Err(error),
    };
    // That is the error for a token with invalid rules.
    resolved.unwrap_or_else(|error| matches!(error.kind(), Error::Invalid(_)))
}

#[cfg(test)]
mod tests {
    #[test]
    fn recognizes_the_form_of_a_jwt() {
        for (value, expected) in [
            ("eyJhbGciOiJIUzI1NiJ9.e30.c2ln", true),
            ("eyJhbGciOiJub25lIn0=.e30=.", true),
            ("eyJh..a-_.b.c", true),
            ("eyJh.e30", false),
            ("my.app.token", false),
            ("eyJh.e 30.c2ln", false),
            ("adf4238a-882b-9ddc-4a9d-5b6758e4159e", false),
        ] {
            assert_eq!(super::is_jwt(value.as_bytes()), expected, "{value}");
        }
    }
}
