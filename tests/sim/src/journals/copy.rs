//! A copy of the cluster that shares its store: the real snapshot agent, beside servers that have only the restored state.

use std::io;
use std::time::Duration;

use backup::{Defaulted, Retention};
use bytes::Bytes;
use client::{Client, Config, Pieces, Request, Response, Transport};
use futures::future::BoxFuture;
use model::Uuid;
use model::history::{Cursor, Origin, RecordId};
use uploader::{Clock, Destination, Environment, Settings, VerifyMode};

use crate::backups::SimStore;
use crate::check::Violation;

/// The timeline of the copy.
pub(super) const TIMELINE: Uuid = Uuid::from_u128(0xc0b1 << 112);

/// What its agent says of itself: a generation of its own.
const AGENT: &str = r#"{"Config": {"NodeName": "copy", "Datacenter": "dc1"}, "Stats": {"consul": {"generation": "0000c0b1"}}}"#;

/// The servers of the copy.
#[derive(Debug)]
struct Servers {
    archive: Bytes,
    record: RecordId,
}

impl Transport for Servers {
    fn send(&self, request: Request) -> BoxFuture<'_, io::Result<Response>> {
        let (status, body) = match (request.method().as_str(), request.uri().path()) {
            ("GET", "/v1/snapshot") => (200, self.archive.clone()),
            ("GET", "/v1/agent/self") => (200, Bytes::from_static(AGENT.as_bytes())),
            ("PUT", _) => (200, Bytes::from_static(b"true")),
            _ => (404, Bytes::new()),
        };
        let response = http::Response::builder()
            .status(status)
            .header("X-Consul-Index", self.record.index)
            .header("X-Consul-Timeline-Origin", Origin::Restore.name())
            .header("X-Consul-History-Cursor", Cursor::after(TIMELINE, self.record).to_string())
            .body(Pieces::new(futures::stream::iter([Ok(body)])));
        Box::pin(std::future::ready(response.map_err(io::Error::other)))
    }
}

/// Saves a restored state to the store, and rotates with the shortest retention.
pub(super) async fn save(
    store: &std::sync::Arc<SimStore>,
    archive: Bytes,
    record: RecordId,
    seed: u64,
) -> Result<(), Violation> {
    let failed = |error: String| Violation::new("a copy keeps uploading", error);
    let client = Client::with_transport(Servers { archive, record }, Config::default());
    let retention = Retention { newest: 1, ..Retention::default() };
    let destination =
        Destination::new(store.open_outside(), retention, Defaulted::default(), "STORE".to_owned());
    let settings = Settings {
        interval: Duration::ZERO,
        destinations: vec![destination],
        ..Settings::default()
    };
    let now = u64::try_from(store.now().as_nanos()).unwrap_or(u64::MAX);
    let environment =
        Environment { clock: Clock::new(move || now), seed, verify_mode: VerifyMode::Inline };
    let client = client.map_err(|error| failed(error.to_string()))?;
    let saved = uploader::once(client, settings, environment, std::future::pending());
    Box::pin(saved).await.map(drop).map_err(|error| failed(error.to_string()))
}
