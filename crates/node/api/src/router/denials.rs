//! Logs the requests that the agent denies itself. The servers log the others.

use std::sync::Arc;

use futures::FutureExt as _;
use http_server::{Response, ResponseBody, StatusCode};

use crate::call::{Call, ResponseFuture};

/// The beginnings of the paths whose handlers check the token.
const PATHS: [&str; 5] = [
    "/v1/agent/",
    "/v1/acl/templated-polic",
    "/v1/event/list",
    "/v1/internal/ui/yaml",
    "/v1/operator/generation/",
];

/// Returns whether the handler of the route with this path checks the token.
pub(super) const fn are_made_at(path: &str) -> bool {
    let mut index = 0;
    while index < PATHS.len() {
        let prefix = PATHS[index].as_bytes();
        if let Some((start, _)) = path.as_bytes().split_at_checked(prefix.len())
            && start.eq_ignore_ascii_case(prefix)
        {
            return true;
        }
        index += 1;
    }
    false
}

/// Calls a handler, and logs its denial. The line has the path of the route, since that of the request may have a secret.
pub(super) fn logged(
    call: Call<'_>,
    path: &'static str,
    handler: impl FnOnce(Call<'_>) -> Result<ResponseFuture, Response>,
) -> ResponseFuture {
    let (api, token, source) = (Arc::clone(call.api), call.token(), rpc::current_source());
    let log = move |response: Response| {
        if response.status == StatusCode::FORBIDDEN
            && let ResponseBody::Full(reason) = &response.body
        {
            let machine = source.map(|source| source.to_string()).unwrap_or_default();
            api.agent.acl().log_denial(path, &token, &machine, &String::from_utf8_lossy(reason));
        }
        response
    };
    match handler(call) {
        Ok(ResponseFuture::Pending(response)) => ResponseFuture::Pending(response.map(log).boxed()),
        Ok(ResponseFuture::Ready(response)) | Err(response) => log(response).into(),
    }
}
