//! Requests that concern the whole process, such as leaving the cluster.

use model::TokenId;
use tokio::sync::oneshot;

use crate::TokenKind;

/// A request with the channel for its result.
#[derive(Debug)]
pub enum ControlRequest {
    /// Leave the cluster, then shut down.
    Leave(oneshot::Sender<Result<(), String>>),
    /// Replace one of the agent's own tokens.
    SetToken(TokenKind, TokenId, oneshot::Sender<Result<(), String>>),
    /// Reload the configuration.
    Reload(oneshot::Sender<Result<(), String>>),
}
