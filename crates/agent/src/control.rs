//! Requests that concern the whole process, such as leaving the cluster.

use tokio::sync::oneshot;

/// A request with the channel for its result.
#[derive(Debug)]
pub enum ControlRequest {
    /// Leave the cluster, then shut down.
    Leave(oneshot::Sender<Result<(), String>>),
    /// Reload the configuration.
    Reload(oneshot::Sender<Result<(), String>>),
}
