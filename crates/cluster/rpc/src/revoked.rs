//! The one thing that a revoked server may still ask: to which generation this server belongs.
//!
//! A rebuilt cluster revokes the key of a lost server when a new one takes its name. If the lost server returns, it must
//! learn of the rebuild, or it would form a second cluster with its former peers. Nothing that it says is passed on.

use std::future::{pending, ready};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use model::Error;
use protocol::ServerCall;

use crate::{
    ByteStream, Hop, Request, Response, RestoreOptions, RestoreSummary, RpcHandler, SaveOptions,
    ServerError, SnapshotStream,
};

/// How long a revoked server keeps its connection.
pub(crate) const LIFETIME: Duration = Duration::from_secs(2);

/// The handler of a revoked server's connection.
pub(crate) struct OnlyGeneration(pub(crate) Arc<dyn RpcHandler>);

fn refuse<T: Send + 'static>() -> BoxFuture<'static, Result<T, ServerError>> {
    let error = Error::invalid("the certificate belongs to a revoked node");
    Box::pin(ready(Err(ServerError::Failed(error))))
}

impl RpcHandler for OnlyGeneration {
    fn handle(&self, _: Hop, _: Request) -> BoxFuture<'static, Result<Response, ServerError>> {
        refuse()
    }

    fn save(
        &self,
        _: Hop,
        _: SaveOptions,
    ) -> BoxFuture<'static, Result<SnapshotStream, ServerError>> {
        refuse()
    }

    fn restore(
        &self,
        _: Hop,
        _: RestoreOptions,
        _: ByteStream,
    ) -> BoxFuture<'static, Result<RestoreSummary, ServerError>> {
        refuse()
    }

    fn raft_message(&self, message: Bytes) -> BoxFuture<'static, Bytes> {
        if ServerCall::of(&message) == Some(ServerCall::Generation) {
            // Without the caller's statement, which could fence this server.
            self.0.raft_message(Bytes::from_static(ServerCall::Generation.prefix()))
        } else {
            Box::pin(pending())
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    /// Responds to a message of the log with that message.
    struct Echo;

    impl RpcHandler for Echo {
        fn handle(&self, _: Hop, _: Request) -> BoxFuture<'static, Result<Response, ServerError>> {
            unreachable!()
        }

        fn save(
            &self,
            _: Hop,
            _: SaveOptions,
        ) -> BoxFuture<'static, Result<SnapshotStream, ServerError>> {
            unreachable!()
        }

        fn restore(
            &self,
            _: Hop,
            _: RestoreOptions,
            _: ByteStream,
        ) -> BoxFuture<'static, Result<RestoreSummary, ServerError>> {
            unreachable!()
        }

        fn raft_message(&self, message: Bytes) -> BoxFuture<'static, Bytes> {
            Box::pin(ready(message))
        }
    }

    #[test]
    fn only_the_bare_question_reaches_the_server() {
        let handler = OnlyGeneration(Arc::new(Echo));
        let passed = |message| handler.raft_message(Bytes::from_static(message)).now_or_never();
        assert_eq!(
            passed(b"\0generation and a statement").unwrap(),
            ServerCall::Generation.prefix()
        );
        assert_eq!(passed(b"\x01vote"), None);
        assert!(handler.handle(Hop::First, Request::Ping).now_or_never().unwrap().is_err());
    }
}
