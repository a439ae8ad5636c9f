//! Error responses, and the status code of each error.

use http_server::{BodyError, Response, StatusCode};
use model::Error;

use crate::json::DecodeError;

/// The response to an error of the cluster.
pub(crate) fn cluster_error(error: &Error) -> Response {
    match error.retry_after() {
        Some(delay) => Response::text(StatusCode::TOO_MANY_REQUESTS, error.kind().to_string())
            .with_header("Retry-After", delay.as_secs()),
        None if matches!(error.kind(), Error::Conflict(_) | Error::Full(_)) => {
            Response::text(status(error), error.kind().to_string())
        }
        None => Response::text(status(error), error.to_string()),
    }
}

/// Like [`cluster_error`], for a report that HashiCorp's servers or those of release 0.7.0 can't make.
/// A status of its own tells that from an outage.
pub(crate) fn report_error(error: &Error) -> Response {
    if error.is_unsupported() {
        Response::text(StatusCode::NOT_IMPLEMENTED, error.kind().to_string())
    } else {
        cluster_error(error)
    }
}

/// The text of the 401 response if ACLs are disabled.
pub(crate) const ACLS_DISABLED: &str = "ACL support disabled";

/// Like [`cluster_error`], for the ACL endpoints that Consul added after 0.7.1.
pub(crate) fn acl_error(error: &Error) -> Response {
    match error.kind() {
        Error::AclsDisabled => Response::text(StatusCode::UNAUTHORIZED, ACLS_DISABLED),
        Error::NotFound(text) => not_found(text),
        Error::PermissionDeniedBecause(text) if text == model::NOT_BOOTSTRAPPED => forbidden(text),
        _ => cluster_error(error),
    }
}

/// Like [`cluster_error`], for the endpoints of history. Consul 0.7.1 lacks them, so no client expects 500 for its own mistake.
pub(crate) fn history_error(error: &Error) -> Response {
    match error.kind() {
        invalid @ Error::Invalid(_) => bad_request(invalid.to_string()),
        _ => cluster_error(error),
    }
}

/// The response to a failed step of a handover.
pub(crate) fn handover_error(error: crate::HandoverError) -> Response {
    match error {
        crate::HandoverError::Invalid(text) => bad_request(text),
        crate::HandoverError::Refused(text) => Response::text(StatusCode::CONFLICT, text),
        crate::HandoverError::Failed(text) => internal_error(text),
    }
}

fn status(error: &Error) -> StatusCode {
    match error.kind() {
        Error::PermissionDenied | Error::PermissionDeniedBecause(_) | Error::AclNotFound => {
            StatusCode::FORBIDDEN
        }
        Error::Conflict(_) => StatusCode::CONFLICT,
        Error::Full(_) => StatusCode::INSUFFICIENT_STORAGE,
        // Consul 0.7.1 responds 500 to every error of its servers, and clients retry after it.
        Error::NoLeader
        | Error::NoServers
        | Error::NoPath
        | Error::NotFound(_)
        | Error::Invalid(_)
        | Error::Unenrolled(_)
        | Error::AclsDisabled
        | Error::Restored
        | Error::NotServing(_)
        | Error::OutcomeUnknown
        | Error::Unavailable(_)
        | Error::Busy(_)
        | Error::Overloaded { .. }
        | Error::Unsupported(_)
        | Error::Internal(_)
        | Error::Remote(_) => StatusCode::INTERNAL_SERVER_ERROR,
    }
}

/// A 400 response: the request is invalid.
pub(crate) fn bad_request(text: impl Into<String>) -> Response {
    Response::text(StatusCode::BAD_REQUEST, text.into())
}

/// A 500 response.
///
/// Consul 0.7.1 also has this status for invalid requests that its servers reject, not its HTTP API.
pub(crate) fn internal_error(text: impl Into<String>) -> Response {
    Response::text(StatusCode::INTERNAL_SERVER_ERROR, text.into())
}

/// A 403 response: the client lacks the permission.
pub(crate) fn forbidden(text: impl Into<String>) -> Response {
    Response::text(StatusCode::FORBIDDEN, text.into())
}

/// A 404 response.
pub(crate) fn not_found(text: impl Into<String>) -> Response {
    Response::text(StatusCode::NOT_FOUND, text.into())
}

/// A 413 response: the request exceeds a limit.
pub(crate) fn too_large(text: impl Into<String>) -> Response {
    Response::text(StatusCode::PAYLOAD_TOO_LARGE, text.into())
}

/// The response to a body that can't be decoded.
pub(crate) fn decode_error(error: &DecodeError) -> Response {
    bad_request(format!("Request decode failed: {error}"))
}

/// The response to a body that can't be read. `too_long` returns the text for one that is too large.
pub(crate) fn body_error(error: BodyError, too_long: impl FnOnce() -> String) -> Response {
    match error {
        BodyError::TooLarge => too_large(too_long()),
        BodyError::TimedOut => Response::text(StatusCode::REQUEST_TIMEOUT, error.to_string()),
        BodyError::Broken => bad_request(error.to_string()),
    }
}
