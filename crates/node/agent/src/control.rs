//! Requests that concern the whole process, such as leaving the cluster.

use model::TokenId;
use tokio::sync::oneshot;

use crate::TokenKind;

/// The channel for the result of a request. The error is a text for the operator, since its causes are above this crate.
pub type ControlReply = oneshot::Sender<Result<(), String>>;

/// Why a request was not carried out.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ControlError {
    /// The process takes no more requests.
    #[error("the agent is shutting down")]
    Stopping,
    /// The process tried, and reports this.
    #[error("{0}")]
    Failed(String),
}

/// A request with the channel for its result.
#[derive(Debug)]
pub enum ControlRequest {
    /// Leave the cluster, then shut down.
    Leave(ControlReply),
    /// Replace one of the agent's own tokens.
    SetToken(TokenKind, TokenId, ControlReply),
    /// Reload the configuration.
    Reload(ControlReply),
}
