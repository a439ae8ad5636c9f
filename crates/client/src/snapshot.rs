//! Snapshots: `/v1/snapshot`, streamed in both directions.

use std::io;

use bodies::snapshot::{RestoreReport, RestoreReview, Skipped};
use bytes::Bytes;
use futures::TryStream;
use model::RestorePart;
use reqwest::Method;

use crate::history::SnapshotHistory;
use crate::request::ApiRequest;
use crate::transport::Response;
use crate::{Client, Error, Meta, QueryOptions, WriteOptions};

/// A snapshot that is being downloaded.
#[derive(Debug)]
pub struct SnapshotDownload {
    /// The metadata from the headers; the index is that of the snapshot.
    pub meta: Meta,
    client: Client,
    response: Response,
}

/// Options of a restore.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RestoreOptions {
    /// The datacenter and token.
    pub write: WriteOptions,
    /// The part to restore; `None` for everything.
    pub part: Option<RestorePart>,
    /// Whether the servers don't keep the replaced state, so that the restore of everything is final.
    pub no_undo: bool,
    /// Restore the snapshot even if it is redacted, or from another cluster or datacenter. Otherwise that gets status 409.
    pub foreign: bool,
    /// Make its tokens valid again even if the cluster has deleted them.
    pub revive_deleted_tokens: bool,
}

/// Returns the request that sends an archive to this path.
fn upload(
    path: &'static str,
    archive: impl TryStream<Ok = Bytes, Error = io::Error> + Send + 'static,
    options: &RestoreOptions,
) -> Result<ApiRequest, Error> {
    let mut own = options.part.as_ref().map(parameters).transpose()?.unwrap_or_default();
    own.extend(options.no_undo.then(|| ("no-undo", String::new())));
    own.extend(options.foreign.then(|| ("foreign", String::new())));
    own.extend(options.revive_deleted_tokens.then(|| ("revive-deleted-tokens", String::new())));
    let request = ApiRequest::new(Method::PUT, path).parameters(options.write.parameters());
    Ok(request.parameters(own).token(&options.write.token).stream(archive))
}

/// The query parameters that describe a part.
fn parameters(part: &RestorePart) -> Result<Vec<(&'static str, String)>, Error> {
    let sections: Vec<&str> = part.sections().iter().map(|it| it.name()).collect();
    let mut parameters =
        vec![("only", sections.join(",")), ("mode", part.mode().name().to_owned())];
    let prefixes = part.prefixes().iter().map(|it| ("kv-prefix", it));
    for (name, prefix) in prefixes.chain(part.into_prefix().map(|it| ("into-prefix", it))) {
        // A lossy conversion could name a different prefix, and restore a different part.
        let text = std::str::from_utf8(prefix)
            .map_err(|_| Error::Key(prefix.to_str_lossy().into_owned()))?;
        parameters.push((name, text.to_owned()));
    }
    Ok(parameters)
}

impl SnapshotDownload {
    /// Returns where the snapshot stands in history; `None` while history is disabled.
    pub fn history(&self) -> Option<SnapshotHistory> {
        SnapshotHistory::from_headers(self.response.headers())
    }

    /// Returns the next chunk of the archive, or `None` when it is complete.
    ///
    /// # Errors
    /// If the connection breaks before the end.
    pub async fn chunk(&mut self) -> Result<Option<Bytes>, Error> {
        self.client.chunk(&mut self.response).await
    }
}

impl Client {
    /// Takes a snapshot. Only the token, datacenter and staleness of the options have an effect.
    ///
    /// # Errors
    /// If the request fails, or the snapshot was refused.
    pub async fn snapshot_save(&self, options: &QueryOptions) -> Result<SnapshotDownload, Error> {
        let request = ApiRequest::new(Method::GET, "/v1/snapshot")
            .parameters(options.parameters())
            .token(&options.token);
        let response = self.send_ok(request).await?;
        Ok(SnapshotDownload { meta: Self::meta(&response), client: self.clone(), response })
    }

    /// Restores an archive, or a part of it. Returns when the servers have applied it.
    ///
    /// # Errors
    /// If the request fails, or the archive is refused; the cluster then keeps its state.
    ///  [`Error::NoParts`] if a part is requested from a server that supports only whole restores, such as Consul 0.7.1's;
    ///  nothing is restored then.
    pub async fn snapshot_restore<S>(
        &self,
        archive: S,
        options: &RestoreOptions,
    ) -> Result<Vec<Skipped>, Error>
    where
        S: TryStream<Ok = Bytes, Error = io::Error> + Send + 'static,
    {
        Ok(self.snapshot_restore_with_report(archive, options).await?.skipped)
    }

    /// Like [`Client::snapshot_restore`], and also returns the warnings.
    ///
    /// # Errors
    /// As [`Client::snapshot_restore`].
    pub async fn snapshot_restore_with_report(
        &self,
        archive: impl TryStream<Ok = Bytes, Error = io::Error> + Send + 'static,
        options: &RestoreOptions,
    ) -> Result<RestoreReport, Error> {
        // A server without support for parts would restore everything if the request went to the usual path.
        let path = if options.part.is_some() { "/v1/snapshot/part" } else { "/v1/snapshot" };
        match self.restore_at(path, archive, options, None).await {
            Err(Error::Unexpected { code: 404, .. }) if options.part.is_some() => {
                Err(Error::NoParts)
            }
            restored => restored,
        }
    }

    /// Like [`Client::snapshot_restore_with_report`], but leaves out the tokens that the cluster doesn't have.
    ///
    /// # Errors
    /// If the request fails, or the archive is refused. HashiCorp's agents respond with 404, and restore nothing.
    pub async fn snapshot_restore_keeping_deleted_tokens(
        &self,
        archive: impl TryStream<Ok = Bytes, Error = io::Error> + Send + 'static,
        options: &RestoreOptions,
    ) -> Result<RestoreReport, Error> {
        self.restore_at("/v1/snapshot/keep-deleted-tokens", archive, options, None).await
    }

    /// Asks the servers about an archive, and changes nothing.
    ///
    /// # Errors
    /// If the request fails, or the archive is invalid or too large to be compared. HashiCorp's agents respond with 404.
    pub async fn snapshot_review(
        &self,
        archive: impl TryStream<Ok = Bytes, Error = io::Error> + Send + 'static,
        options: &RestoreOptions,
    ) -> Result<RestoreReview, Error> {
        self.json(self.send_ok(upload("/v1/snapshot/compare", archive, options)?).await?).await
    }

    /// Restores a whole archive, if the cluster awaits a takeover whose [`modify_index`](crate::TakeoverStatus::modify_index)
    /// is `cas`. Read that from the same agent: one without [`Client::takeover`] ignores the condition.
    ///
    /// # Errors
    /// If the request fails, the archive is refused, or the takeover has changed.
    pub async fn restore_for_takeover(
        &self,
        archive: impl TryStream<Ok = Bytes, Error = io::Error> + Send + 'static,
        options: &RestoreOptions,
        cas: u64,
    ) -> Result<RestoreReport, Error> {
        self.restore_at("/v1/snapshot", archive, options, Some(cas)).await
    }

    async fn restore_at(
        &self,
        path: &'static str,
        archive: impl TryStream<Ok = Bytes, Error = io::Error> + Send + 'static,
        options: &RestoreOptions,
        takeover: Option<u64>,
    ) -> Result<RestoreReport, Error> {
        let mut request = upload(path, archive, options)?;
        if let Some(index) = takeover {
            request = request.parameter("takeover", index.to_string());
        }
        let response = self.send_ok(request).await?;
        // A whole restore has succeeded by its status; there may be no report if nothing was skipped.
        let body = self.bytes(response).await?;
        if !body.starts_with(b"{") && options.part.is_none() {
            return Ok(RestoreReport::default());
        }
        serde_json::from_slice(&body).map_err(|error| Error::Decode(error.to_string()))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use futures::future::BoxFuture;
    use futures::{FutureExt, TryStreamExt};
    use locks::Mutex;
    use model::{RestoreMode, Section, Text};

    use super::*;
    use crate::transport::{Body, Pieces, Request, Transport};
    use crate::{Config, Response};

    /// An agent that gives the same response to every request, and records the requests with their bodies.
    #[derive(Debug)]
    struct Agent {
        status: u16,
        body: &'static str,
        requests: Arc<Mutex<Vec<String>>>,
    }

    impl Transport for Agent {
        fn send(&self, request: Request) -> BoxFuture<'_, io::Result<Response>> {
            async move {
                let requests = format!("{} {}", request.method(), request.uri());
                let body = match request.into_body() {
                    Body::Whole(bytes) => bytes.to_vec(),
                    Body::Pieces(pieces) => {
                        let all: Vec<Bytes> = pieces.try_collect().await?;
                        all.concat()
                    }
                };
                let requests = format!("{requests} {}", String::from_utf8_lossy(&body));
                self.requests.lock().push(requests);
                let answer = Bytes::from_static(self.body.as_bytes());
                let pieces = futures::stream::iter([Ok(answer)]);
                let mut response = Response::new(Pieces::new(pieces));
                *response.status_mut() = http::StatusCode::from_u16(self.status).unwrap();
                Ok(response)
            }
            .boxed()
        }
    }

    async fn restore(
        status: u16,
        body: &'static str,
        part: Option<RestorePart>,
    ) -> (Result<Vec<Skipped>, Error>, Vec<String>) {
        let requests = Arc::<Mutex<Vec<String>>>::default();
        let agent = Agent { status, body, requests: Arc::clone(&requests) };
        let client = Client::with_transport(agent, Config::default()).unwrap();
        let options = RestoreOptions { part, ..RestoreOptions::default() };
        let archive = futures::stream::iter([Ok(Bytes::from_static(b"archive"))]);
        let restored = client.snapshot_restore(archive, &options).await;
        let requests = requests.lock().clone();
        (restored, requests)
    }

    fn part(prefix: &[u8], into: Option<&str>) -> RestorePart {
        let sections = [Section::Kv, Section::Acl].into();
        let into = into.map(Text::from);
        RestorePart::new(sections, vec![Text::from(prefix)], into, RestoreMode::Merge).unwrap()
    }

    #[tokio::test]
    async fn a_part_has_a_path_of_its_own() {
        let (restored, requests) = restore(200, "", None).await;
        assert_eq!(restored.unwrap(), []);
        assert!(requests[0].ends_with("/v1/snapshot archive"), "{requests:?}");

        let wanted = part(b"a b/", Some("\u{e9}"));
        let (restored, requests) = restore(200, r#"{"Skipped":[]}"#, Some(wanted)).await;
        assert_eq!(restored.unwrap(), []);
        let url = "/v1/snapshot/part?only=acl%2Ckv&mode=merge&kv-prefix=a+b%2F&into-prefix=%C3%A9";
        assert!(requests[0].ends_with(&format!("{url} archive")), "{requests:?}");
    }

    /// Consul 0.7.1 returns 404 for this path, and a proxy may return anything.
    #[tokio::test]
    async fn a_server_without_support_for_parts_is_recognized() {
        let (refused, _) = restore(404, "", Some(part(b"a", None))).await;
        std::assert_matches!(refused, Err(Error::NoParts));
        let (refused, _) = restore(200, "", Some(part(b"a", None))).await;
        std::assert_matches!(refused, Err(Error::Decode(_)));
        let (refused, _) = restore(400, "no such part", Some(part(b"a", None))).await;
        std::assert_matches!(refused, Err(Error::Unexpected { code: 400, .. }));
    }

    #[tokio::test]
    async fn a_prefix_that_can_not_be_written_is_not_replaced_by_another() {
        let (refused, requests) = restore(200, "", Some(part(b"\xff", None))).await;
        std::assert_matches!(refused, Err(Error::Key(_)));
        assert!(requests.is_empty());
    }
}
