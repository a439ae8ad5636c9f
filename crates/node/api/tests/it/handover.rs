//! A server's side of `/v1/agent/takeover`, for `scripts/handover.txt`.

use std::net::SocketAddr;

use api::{Directories, Handover, HandoverError, Successor};
use futures::future::BoxFuture;
use rpc::ByteStream;

/// A server that has served, and has staged the term 7.
pub(crate) struct Staged;

impl Handover for Staged {
    fn directories(&self) -> Result<Directories, HandoverError> {
        Ok(Directories { ticket: Some("5f3a".to_owned()), has_kept: true, staged: Some((7, 90)) })
    }

    fn stage(
        &self,
        term: u64,
        servers: Vec<(String, SocketAddr)>,
        mut archive: ByteStream,
    ) -> BoxFuture<'_, Result<(), HandoverError>> {
        Box::pin(async move {
            match archive.next().await {
                Some(Ok(chunk)) if chunk == "archive" => Ok(()),
                _ => Err(HandoverError::Invalid(format!("no archive for {term} {servers:?}"))),
            }
        })
    }

    fn release(&self, successor: Successor) -> BoxFuture<'_, Result<(), HandoverError>> {
        let refusal = HandoverError::Refused(format!("not {successor:?}"));
        Box::pin(async move { (successor == Successor::Staged(7)).then_some(()).ok_or(refusal) })
    }
}
