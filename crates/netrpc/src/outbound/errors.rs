//! The errors of calls to HashiCorp's servers, which are texts.

use std::fmt::Display;

use model::{Error, Lacks, OlderServer};
use rpc::{CallError, ServerAddress, ServerError};

pub(super) fn failed(error: Error) -> CallError {
    CallError::Server(ServerError::Failed(error))
}

/// Returns the error for a feature, in the plural, that only our servers have.
pub(super) fn unsupported(server: &ServerAddress, feature: &str) -> CallError {
    let name = format!("{} runs HashiCorp's Consul and", server.node);
    let older = OlderServer { name, lacks: Lacks::Feature(feature.to_owned()), has_reported: true };
    failed(Error::ServerTooOld(Box::new(older)))
}

/// The request may have been executed.
pub(super) fn invalid_response(reason: impl Display) -> CallError {
    CallError::outcome_unknown(format!("invalid response of a HashiCorp server: {reason}"))
}

pub(super) fn from_text(text: &str) -> CallError {
    failed(if text.contains("No cluster leader") {
        Error::NoLeader
    } else if text.contains("Permission denied") {
        Error::PermissionDenied
    } else {
        Error::Internal(text.to_owned())
    })
}
