//! `/v1/agent/takeover`: a server's Raft directories on the way back to HashiCorp's program.

use std::io;

use bodies::takeover::TakeoverDirectories;
use bytes::Bytes;
use futures::TryStream;
use reqwest::Method;

use crate::request::ApiRequest;
use crate::{Client, Error};

/// The directory that a server leaves to HashiCorp's program.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TakeoverRelease {
    /// The staged one.
    Staged {
        /// The term with which it was staged.
        term: u64,
    },
    /// The one from before the takeover.
    Kept,
}

impl Client {
    /// Returns the directories of the server that this client calls.
    ///
    /// # Errors
    /// If the request fails, or the agent is no server. HashiCorp's agents respond with 404.
    pub async fn takeover_directories(&self) -> Result<TakeoverDirectories, Error> {
        self.json(self.send_ok(ApiRequest::new(Method::GET, "/v1/agent/takeover")).await?).await
    }

    /// Lets the server prepare a Raft directory for HashiCorp's program, from a snapshot in that program's format.
    ///
    /// Each of the `servers` is `id@ip:port`, or `ip:port` if it has no id in Raft.
    ///
    /// # Errors
    /// If the request fails. The status is 409 unless the server knows that the state is handed back.
    pub async fn takeover_stage(
        &self,
        archive: impl TryStream<Ok = Bytes, Error = io::Error> + Send + 'static,
        term: u64,
        servers: &[String],
    ) -> Result<(), Error> {
        let request = ApiRequest::new(Method::PUT, "/v1/agent/takeover/stage")
            .parameter("term", term.to_string())
            .parameters(servers.iter().map(|it| ("server", it.clone())).collect())
            .stream(archive);
        self.send_ok(request).await.map(drop)
    }

    /// Stops the server, and returns when the directory for HashiCorp's program is in place of its own.
    ///
    /// # Errors
    /// If the request fails. The status is 409 if that directory is missing, or would lose writes.
    pub async fn takeover_release(&self, release: TakeoverRelease) -> Result<(), Error> {
        let request = ApiRequest::new(Method::PUT, "/v1/agent/takeover/release");
        let request = match release {
            TakeoverRelease::Staged { term } => request.parameter("term", term.to_string()),
            TakeoverRelease::Kept => request.parameter("kept", ""),
        };
        self.send_ok(request).await.map(drop)
    }
}
