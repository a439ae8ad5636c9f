//! History: `/v1/history/`. Lists of changes, the past of keys, undo, and the export for backups.
//!
//! Most calls return an [`Outcome`] within their result. The outer error says that the call failed; the inner
//! [`Refusal`] is the servers' answer that history is disabled, lacks something, or is in conflict with the present.
//!
//! ```no_run
//! # async fn example(client: client::Client) -> Result<(), client::Error> {
//! use std::time::Duration;
//!
//! use client::history::{HistoryChanges, Position};
//! use client::{QueryOptions, Wait};
//!
//! let wait = Some(Wait { index: 0, time: Duration::from_secs(60) });
//! let options = QueryOptions { wait, ..QueryOptions::default() };
//! let mut request = HistoryChanges::default();
//! while let Ok(page) = client.history_changes(&request, &options).await? {
//!     for change in &page.changes {
//!         println!("{} {} {}", change.index, change.action, change.name);
//!     }
//!     request.after = Some(Position::Cursor(page.cursor));
//! }
//! # Ok(())
//! # }
//! ```

mod restores;
mod status;
#[cfg(test)]
mod tests;

use bodies::history::{HistoryConfig, HistoryStatus, Purge, RefusalBody};
use model::Text;
use reqwest::header::HeaderMap;
use reqwest::{Method, StatusCode};
use serde::de::DeserializeOwned;

use crate::kv::key_path_below;
use crate::request::ApiRequest;
use crate::{Client, Error, KvPair, QueryOptions, Response, WriteOptions};

pub use bodies::history::{
    Author, Change, Changes, KeptRestore, KeyCount, LeftObject, RestoreUndone, Reverted,
    RevertedObject,
};
pub use bodies::snapshot::KindChanges;
pub use model::history::{
    Archive, ArchivePosition, ChangeFilter, Configure, Cursor, Export, Gap, HistoryChanges,
    HistoryExport, HistoryKv, Kind, Missing, MissingReason, Origin, Point, Position, RecordId,
    Refusal, RestoreChoices, RevertRequest, RevertTarget, Timeline, UndoRequest, UndoScope,
};
pub use restores::Overview;
pub use status::Status;

/// The servers' answer to a valid and permitted request: its result, or why history can't serve it (409 and 410).
pub type Outcome<T> = Result<T, Refusal>;

/// Where a snapshot stands in history.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SnapshotHistory {
    /// What started the snapshot's timeline.
    pub origin: Origin,
    /// The snapshot's timeline, and the newest record that it contains.
    pub cursor: Cursor,
}

impl SnapshotHistory {
    pub(crate) fn from_headers(headers: &HeaderMap) -> Option<Self> {
        let origin = Origin::from_name(header(headers, "x-consul-timeline-origin")?)?;
        Some(Self { origin, cursor: header(headers, CURSOR)?.parse().ok()? })
    }
}

const CURSOR: &str = "x-consul-history-cursor";

impl Client {
    /// Returns a page of changes. A `limit` of 0 stands for the default.
    ///
    /// With [`QueryOptions::wait`], whose index has no effect, the call blocks while the page would be empty.
    ///
    /// # Errors
    /// If the request fails, or the response is not the expected one. [`Error::NoHistory`] for an agent without history.
    pub async fn history_changes(
        &self,
        read: &HistoryChanges,
        options: &QueryOptions,
    ) -> Result<Outcome<Changes>, Error> {
        let HistoryChanges { filter, after, before, is_descending, omits_values, limit } = read;
        let kinds: Vec<&str> = filter.kinds.iter().map(|kind| kind.name()).collect();
        let parameters = [
            ("kind", (!kinds.is_empty()).then(|| kinds.join(","))),
            ("name", filter.name.as_ref().map(utf8).transpose()?),
            ("prefix", Some(utf8(&filter.prefix)?).filter(|prefix| !prefix.is_empty())),
            ("service", filter.service.as_ref().map(utf8).transpose()?),
            ("accessor", filter.accessor.map(|accessor| accessor.to_string())),
            ("after", after.map(position_text)),
            ("before", before.map(position_text)),
            ("order", is_descending.then(|| "desc".to_owned())),
            ("values", omits_values.then(|| "false".to_owned())),
            ("limit", (*limit != 0).then(|| limit.to_string())),
        ];
        let request = read_request("/v1/history/changes", options).parameters(given(parameters));
        let response = self.send(request).await?;
        let may_hide = crate::AclNotices::may_hide(&response);
        let outcome = self.history_outcome::<Changes>(response).await?;
        if may_hide && outcome.as_ref().is_ok_and(|page| page.changes.is_empty()) {
            self.acl_notices().raise(crate::AclNotice::EmptyWithoutToken);
        }
        Ok(outcome)
    }

    /// Counts the keys with a prefix that the record at `index` has changed, without listing them.
    ///
    /// # Errors
    /// As [`Client::history_changes`].
    pub async fn history_key_count(
        &self,
        index: u64,
        prefix: &str,
        options: &QueryOptions,
    ) -> Result<Outcome<KeyCount>, Error> {
        let request = read_request(&format!("/v1/history/count/{index}"), options);
        self.history_json(request.parameter("prefix", prefix.to_owned())).await
    }

    /// Returns a key, or the keys with a prefix, as they were at a point. The list is empty if none existed.
    ///
    /// # Errors
    /// As [`Client::history_changes`].
    pub async fn history_kv(
        &self,
        read: &HistoryKv,
        options: &QueryOptions,
    ) -> Result<Outcome<Vec<KvPair>>, Error> {
        let parameters = [("at", Some(point_text(read.at))), ("recurse", flag(read.recurse))];
        let request = read_request(&past_path(&read.key)?, options).parameters(given(parameters));
        let response = self.send(request).await?;
        // The 404 of an agent without the route has no index, and that of a refusal has JSON.
        let is_missing_key = response.headers().contains_key("x-consul-index")
            && header(response.headers(), "content-type") != Some("application/json");
        match response.status() {
            StatusCode::OK => self.json(response).await.map(Ok),
            StatusCode::NOT_FOUND if is_missing_key => Ok(Ok(Vec::new())),
            _ => self.refusal(response).await.map(Err),
        }
    }

    /// Undoes a record, or returns keys to a point. All objects are written or none.
    ///
    /// # Errors
    /// As [`Client::history_changes`].
    pub async fn history_revert(
        &self,
        revert: &RevertRequest,
        options: &WriteOptions,
    ) -> Result<Outcome<Reverted>, Error> {
        self.history_undo(&revert.into(), options).await
    }

    /// Like [`Client::history_revert`], also for all changes of one token, and with all options.
    ///
    /// # Errors
    /// As [`Client::history_changes`].
    pub async fn history_undo(
        &self,
        undo: &UndoRequest,
        options: &WriteOptions,
    ) -> Result<Outcome<Reverted>, Error> {
        let request = match &undo.scope {
            UndoScope::Record(index) => {
                write_request(&format!("/v1/history/undo/{index}"), options)
            }
            UndoScope::Author { accessor, since } => write_request("/v1/history/undo", options)
                .parameter("author", accessor.to_string())
                .parameter("since", point_text(*since)),
            UndoScope::Keys { key, recurse, at, merge } => write_request(&past_path(key)?, options)
                .parameter("at", point_text(*at))
                .parameters(given([("recurse", flag(*recurse)), ("merge", flag(*merge))])),
        };
        let skips = undo.skip_changed && !matches!(undo.scope, UndoScope::Keys { .. });
        let switches = [
            ("force", flag(undo.force)),
            ("skip-changed", flag(skips)),
            ("dry-run", flag(undo.dry_run)),
            ("revive-deleted-tokens", flag(undo.restore.revives_deleted_tokens)),
            ("no-undo", flag(undo.restore.no_undo)),
            ("fingerprint", undo.fingerprint.map(|number| format!("{number:016x}"))),
        ];
        self.history_json(request.parameters(given(switches))).await
    }

    /// Removes the earlier versions of an object from history, or of all objects whose names begin with `name`.
    ///
    /// # Errors
    /// As [`Client::history_changes`].
    pub async fn history_purge(
        &self,
        kind: Kind,
        name: &str,
        is_prefix: bool,
        options: &WriteOptions,
    ) -> Result<Outcome<()>, Error> {
        let name = Some(name.to_owned());
        let (name, prefix) = if is_prefix { (None, name) } else { (name, None) };
        let body = Purge { kind: Some(kind.name().to_owned()), name, prefix };
        let request = write_request("/v1/history/purge", options).json(&body);
        Ok(self.history_json::<bool>(request).await?.map(drop))
    }

    /// Returns the settings of history, and what the answering server has of it.
    ///
    /// # Errors
    /// As [`Client::history_changes`].
    pub async fn history_status(&self, options: &QueryOptions) -> Result<Status, Error> {
        self.status_after(read_request("/v1/history/status", options)).await
    }

    /// Like [`Self::history_status`], with a warning and its remedy if size, and not age, ends the history.
    ///
    /// # Errors
    /// As [`Client::history_changes`].
    pub async fn history_status_with_warning(
        &self,
        options: &QueryOptions,
    ) -> Result<(Status, Option<(String, String)>), Error> {
        let overview = self.history_overview(options).await?;
        Ok((overview.status, overview.warning))
    }

    /// Changes the settings of history, and returns the status. The fields that the leader sets have no effect.
    ///
    /// # Errors
    /// As [`Client::history_changes`].
    pub async fn history_configure(
        &self,
        change: &Configure,
        options: &WriteOptions,
    ) -> Result<Status, Error> {
        let prefixes = change.exclude_prefixes.as_ref();
        let prefixes = prefixes.map(|all| all.iter().map(utf8).collect::<Result<Vec<_>, _>>());
        let body = HistoryConfig {
            enabled: change.enabled,
            exclude_prefixes: prefixes.transpose()?,
            new_timeline: change.new_timeline,
        };
        self.status_after(write_request("/v1/history/config", options).json(&body)).await
    }

    /// Returns records with all images and secrets, and reports what the caller has stored.
    ///
    /// With [`QueryOptions::wait`], whose index has no effect, the call blocks while there is no record.
    ///
    /// # Errors
    /// As [`Client::history_changes`].
    pub async fn history_export(
        &self,
        read: &HistoryExport,
        options: &QueryOptions,
    ) -> Result<Outcome<Export>, Error> {
        let request = read_request("/v1/history/export", options)
            .parameter("after", position_text(read.after))
            .parameters(given([("upto", read.upto.map(|index| index.to_string()))]))
            .parameters(read.stored.iter().map(|it| ("stored", stored_text(it))).collect());
        let response = self.send(request).await?;
        if response.status() != StatusCode::OK {
            return self.refusal(response).await.map(Err);
        }
        let cursor = header(response.headers(), CURSOR).and_then(|text| text.parse().ok());
        let cursor = cursor.ok_or_else(|| Error::Decode("the export has no cursor".to_owned()))?;
        let more = header(response.headers(), "x-consul-history-more") == Some("true");
        Ok(Ok(Export { records: self.bytes(response).await?.into(), cursor, more }))
    }

    async fn status_after(&self, request: ApiRequest) -> Result<Status, Error> {
        Status::parse(&self.status_body(request).await?)
    }

    async fn status_body(&self, request: ApiRequest) -> Result<HistoryStatus, Error> {
        match self.send_ok(request).await {
            Err(Error::Unexpected { code: 404, .. }) => Err(Error::NoHistory),
            response => self.json(response?).await,
        }
    }

    async fn history_json<T: DeserializeOwned>(
        &self,
        request: ApiRequest,
    ) -> Result<Outcome<T>, Error> {
        self.history_outcome(self.send(request).await?).await
    }

    async fn history_outcome<T: DeserializeOwned>(
        &self,
        response: Response,
    ) -> Result<Outcome<T>, Error> {
        if response.status() == StatusCode::OK {
            self.json(response).await.map(Ok)
        } else {
            self.refusal(response).await.map(Err)
        }
    }

    /// Returns the refusal in a response that is no success, or else its error.
    async fn refusal(&self, response: Response) -> Result<Refusal, Error> {
        let code = response.status().as_u16();
        if !matches!(code, 404 | 409 | 410) {
            return Err(self.unexpected(response).await);
        }
        let body = self.bytes(response).await?;
        RefusalBody::parse(&body).ok_or_else(|| match code {
            404 => Error::NoHistory,
            _ => Error::Unexpected { code, body: String::from_utf8_lossy(&body).into_owned() },
        })
    }
}

fn read_request(path: &str, options: &QueryOptions) -> ApiRequest {
    let mut parameters = options.parameters();
    // History continues at a cursor.
    parameters.retain(|(name, _)| *name != "index");
    ApiRequest::new(Method::GET, path).parameters(parameters).token(&options.token)
}

fn write_request(path: &str, options: &WriteOptions) -> ApiRequest {
    ApiRequest::new(Method::PUT, path).parameters(options.parameters()).token(&options.token)
}

fn past_path(key: &Text) -> Result<String, Error> {
    key_path_below("/v1/history/kv/", &utf8(key)?)
}

/// Returns the parameters that have a value.
fn given<const N: usize>(all: [(&'static str, Option<String>); N]) -> Vec<(&'static str, String)> {
    all.into_iter().filter_map(|(name, value)| Some((name, value?))).collect()
}

fn flag(is_set: bool) -> Option<String> {
    is_set.then(String::new)
}

fn header<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    headers.get(name)?.to_str().ok()
}

/// A lossy conversion could name another object.
fn utf8(name: &Text) -> Result<String, Error> {
    String::from_utf8(name.to_vec()).map_err(|_| Error::Key(name.to_str_lossy().into_owned()))
}

fn point_text(point: Point) -> String {
    match point {
        Point::Index(index) => index.to_string(),
        Point::Time(ms) => {
            let time =
                i64::try_from(ms).ok().and_then(|ms| jiff::Timestamp::from_millisecond(ms).ok());
            time.unwrap_or(jiff::Timestamp::MAX).to_string()
        }
        Point::Age(ms) => format!("-{ms}ms"),
    }
}

fn position_text(position: Position) -> String {
    match position {
        Position::Point(point) => point_text(point),
        Position::Cursor(cursor) => cursor.to_string(),
    }
}

fn stored_text(position: &ArchivePosition) -> String {
    let ArchivePosition { destination, timeline, first, last } = position;
    let record = |id: &RecordId| format!("{},{}", id.index, id.time_ms);
    format!("{timeline},{},{},{}", record(first), record(last), destination.name())
}
