//! The errors of calls to HashiCorp's servers, which are texts.

use std::fmt::Display;

use model::{Error, Lacks, OlderServer};
use rpc::{CallError, ServerAddress, ServerError};

/// What each server that forwards a call puts before the error.
const PREFIXES: [&str; 2] = ["rpc error making call: ", "rpc error: "];

/// The longest text that is kept, in characters.
const TEXT_MAX: usize = 4096;

/// Parts of the texts of failures that say nothing about the request. It may have been executed.
const FAILURES: [&str; 14] = [
    "rpc error getting client",
    "failed to get conn",
    "EOF",
    "connection re",
    "broken pipe",
    "stream closed",
    "i/o ",
    "timed out",
    "shutdown",
    "not the leader",
    "leadership transfer",
    "Raft leader not found",
    "Not ready to serve",
    "legacy mode",
];

pub(super) fn failed(error: Error) -> CallError {
    CallError::Server(ServerError::Failed(error))
}

/// Returns the error that the server has sent, unless the call failed on its way.
pub(super) fn kind(error: &CallError) -> Option<&Error> {
    let CallError::Server(ServerError::Failed(error)) = error else { return None };
    Some(error)
}

/// Returns whether the server lacks the method.
pub(super) fn is_unsupported(error: &CallError) -> bool {
    kind(error).is_some_and(Error::is_unsupported)
}

/// Returns the error for a feature, in the plural, that the server lacks.
pub(super) fn unsupported(server: &ServerAddress, feature: &str) -> CallError {
    let name = format!("the HashiCorp server {}", server.node);
    let older = OlderServer { name, lacks: Lacks::Feature(feature.to_owned()), has_reported: true };
    failed(Error::Unsupported(Box::new(older)))
}

/// The request may have been executed.
pub(super) fn invalid_response(reason: impl Display) -> CallError {
    CallError::outcome_unknown(format!("invalid response of a HashiCorp server: {reason}"))
}

/// Turns a text that was not recognized into a failure of the server, for callers that would take it for a verdict on a token.
pub(super) fn without_verdict(error: CallError) -> CallError {
    match kind(&error) {
        Some(Error::Invalid(text) | Error::NotFound(text)) => failed(Error::Internal(text.clone())),
        _ => error,
    }
}

/// Converts the error text of a response.
pub(super) fn from_text(server: &ServerAddress, mut text: &str) -> CallError {
    while let Some(rest) = PREFIXES.iter().find_map(|prefix| text.strip_prefix(prefix)) {
        text = rest;
    }
    let text: String = text.chars().take(TEXT_MAX).collect();
    let missing = ["rpc: can't find method ", "rpc: can't find service "];
    if let Some(method) = missing.iter().find_map(|prefix| text.strip_prefix(prefix)) {
        return unsupported(server, &format!("calls of {method}"));
    }
    let starts = |parts: &[&str]| parts.iter().any(|part| text.starts_with(part));
    let has = |parts: &[&str]| parts.iter().any(|part| text.contains(part));
    failed(match text.strip_prefix("Permission denied: ") {
        Some(reason) => Error::PermissionDeniedBecause(reason.to_owned()),
        None if has(&["Permission denied", "denied by ACLs", "denied due to ACLs"]) => {
            Error::PermissionDenied
        }
        None if starts(&["Query not found", "Cannot find", "cannot find"]) => Error::NotFound(text),
        None if text.ends_with("ACL not found") => Error::AclNotFound,
        None if starts(&["ACL support disabled"]) => Error::AclsDisabled,
        None if starts(&["No cluster leader"]) => Error::NoLeader,
        None if starts(&["No path to datacenter", "Remote DC has no server"]) => Error::NoPath,
        None if has(&["leadership lost while committing log"]) => Error::OutcomeUnknown,
        None if has(&["rate limit exceeded"]) => Error::Busy(text),
        None if has(&FAILURES) => Error::Internal(text),
        None => Error::Invalid(text),
    })
}
