//! The caller's side of the handshake on a connection for requests.

use std::sync::Arc;

use futures::FutureExt as _;
use futures::future::{BoxFuture, Shared};
use model::Error;
use protocol::{FeatureLevel, handshake};
use tokio::time::Instant;

use crate::outbound::{CallKind, Connection, SendError};
use crate::{CallError, PoolConfig};

/// The level of the server at the other end of a connection, or why no call can be sent on it.
///
/// Every call waits for it, and whichever is polled continues the handshake, so none has to stay until its end.
pub(crate) type Agreement = Shared<BoxFuture<'static, Result<FeatureLevel, Error>>>;

/// Returns the agreement of a new connection. A handshake that fails closes the connection.
pub(crate) fn start(connection: Arc<Connection>, config: &PoolConfig) -> Agreement {
    let (own, timeout) = (config.level, config.response_timeout);
    let agreed = async move {
        let agreed = shake_hands(&connection, own, Instant::now() + timeout).await;
        agreed.inspect_err(|_| connection.stop())
    };
    agreed.boxed().shared()
}

async fn shake_hands(
    connection: &Arc<Connection>,
    own: FeatureLevel,
    deadline: Instant,
) -> Result<FeatureLevel, Error> {
    let answer = match connection.send(handshake::hello(own).into(), deadline, CallKind::Repeatable)
    {
        Ok(answer) => answer.await.map_err(CallError::into_cause)?,
        Err(SendError::Full(limit)) => return Err(limit.error()),
        Err(SendError::Closed) => {
            let reason = connection.closed().map(|closed| closed.reason);
            let reason = reason.unwrap_or_else(|| "the connection was closed".to_owned());
            return Err(Error::Unavailable(reason));
        }
    };
    handshake::level_of_server(&answer.into_vec()).map_err(|it| Error::Unavailable(it.to_string()))
}

/// Waits for the level of the server with this name. Fails if that is too old for any call.
pub(crate) async fn require(agreement: Agreement, node: &str) -> Result<FeatureLevel, CallError> {
    let level = agreement.await.map_err(CallError::NotSent)?;
    if level < FeatureLevel::PREVIOUS {
        return Err(CallError::not_sent(model::upgrade::too_old(format_args!(
            "the server {node}"
        ))));
    }
    Ok(level)
}
