//! A server for the RPC between members that passes its requests to a fake cluster.

use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use rpc::{
    Backend as _, ByteStream, Hop, Request, Response, RestoreOptions, RestoreSummary, RpcHandler,
    SaveOptions, ServerError, SnapshotStream,
};

use crate::FakeCluster;

/// An RPC server with the responses of a [`FakeCluster`].
#[derive(Debug, Clone)]
pub struct FakeServer(pub FakeCluster);

impl RpcHandler for FakeServer {
    fn handle(
        &self,
        _: Hop,
        request: Request,
    ) -> BoxFuture<'static, Result<Response, ServerError>> {
        let fake = self.0.clone();
        Box::pin(async move {
            let answered = match request {
                Request::Read(question, options) => {
                    fake.read(question, options).await.map(Response::Read)
                }
                Request::Write(command, options) => {
                    fake.write(command, options).await.map(Response::Write)
                }
                Request::Operate(operation, options) => {
                    fake.operate(operation, options).await.map(Response::Operate)
                }
                Request::Ping => Ok(Response::Ping),
            };
            answered.map_err(ServerError::Failed)
        })
    }

    fn save(
        &self,
        _: Hop,
        options: SaveOptions,
    ) -> BoxFuture<'static, Result<SnapshotStream, ServerError>> {
        let saved = self.0.save(options);
        saved.map(|save| save.map_err(ServerError::Failed)).boxed()
    }

    fn restore(
        &self,
        _: Hop,
        options: RestoreOptions,
        archive: ByteStream,
    ) -> BoxFuture<'static, Result<RestoreSummary, ServerError>> {
        let restored = self.0.restore(options, archive);
        restored.map(|restored| restored.map_err(ServerError::Failed)).boxed()
    }

    /// Returns the message unchanged.
    fn raft_message(&self, message: Bytes) -> BoxFuture<'static, Bytes> {
        Box::pin(std::future::ready(message))
    }
}
