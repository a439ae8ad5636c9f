//! The responses to requests that history can't serve: 409, 410, and 404 for an index without a record.

use bodies::history::RefusalBody;
use http_server::{Response, StatusCode};
use model::history::Refusal;

use crate::call::json;
use crate::json::Serialized;

/// Returns the response to a refusal.
pub(super) fn response(refusal: &Refusal, pretty: bool) -> Response {
    let body = RefusalBody::from(refusal);
    let mut response = json(&Serialized(&body), pretty);
    response.status = match body {
        RefusalBody::Missing(_) => StatusCode::GONE,
        RefusalBody::NoRecord(_) => StatusCode::NOT_FOUND,
        RefusalBody::Conflict(_) => StatusCode::CONFLICT,
    };
    response
}
