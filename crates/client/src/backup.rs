//! Calls about backups: `/v1/operator/backup`.

use std::time::Duration;

use gocompat::GoDuration;
use jiff::Timestamp;
use model::backup::{
    Change, Choice, DestinationReport, Explanation, Newest, Problem, Receipt, Report, Reread, Role,
    Span, State, earlier,
};
use reqwest::Method;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::operator::datacenter_parameter;
use crate::request::ApiRequest;
use crate::{Client, Error, QueryOptions, WriteOptions};

const PATH: &str = "/v1/operator/backup";

/// The servers' verdict on the backups of their datacenter. Times are in RFC 3339, and empty if they are unknown.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
#[non_exhaustive]
pub struct BackupStatus {
    /// `ok`, `starting`, `failing`, or `none` if the servers know of no backup.
    pub state: String,
    /// The problems of single servers. The destinations have their own.
    pub problems: Vec<String>,
    /// The destinations.
    pub destinations: Vec<BackupDestination>,
    /// The settings of the servers' own backup.
    pub settings: BackupSettings,
    /// The last rehearsal.
    pub rehearsal: Option<LastRehearsal>,
    /// Each server's test of each store.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tests: Option<Vec<BackupTest>>,
    /// Why it is time for a rehearsal: `never`, `keys-changed` or `old`; empty if it isn't.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub rehearsal_due: String,
    /// Whether the backup lacks the certificates and the gossip key, as in a cluster that was taken over or set up by hand.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub data_only: bool,
    /// The parts of each of the `problems`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    explanations: Vec<ExplanationBody>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct ExplanationBody {
    summary: String,
    store: String,
    table: Vec<[String; 4]>,
    choices: Vec<ChoiceBody>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct ChoiceBody {
    text: String,
    command: String,
}

/// Returns the explanations of some problems. An agent of release 0.7.0 sends only their sentences.
fn explain(sentences: &[String], bodies: &[ExplanationBody]) -> Vec<Explanation> {
    if bodies.is_empty() {
        return sentences.iter().map(|text| Problem::Sentence(text.clone()).explain()).collect();
    }
    let choice = |ChoiceBody { text, command }| Choice { text, command };
    let explanation = |ExplanationBody { summary, table, choices, .. }| Explanation {
        summary,
        table,
        choices: choices.into_iter().map(choice).collect(),
    };
    bodies.iter().cloned().map(explanation).collect()
}

/// Whether a server can write to a store.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
#[non_exhaustive]
pub struct BackupTest {
    /// The server's name.
    pub server: String,
    /// The entry of [`BackupSettings::stores`].
    pub store: String,
    /// Whether the server has reported a test since the last [`Client::backup_configure`].
    pub done: bool,
    /// Why its last test has failed.
    pub failure: Option<String>,
    /// Whether the server's release doesn't tell the leader its tests.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub unknown: bool,
}

impl BackupStatus {
    /// Returns whether a disaster would be survived.
    pub fn is_ok(&self) -> bool {
        self.state == State::Ok.name()
    }

    /// Returns the problems of single servers, each in its parts.
    pub fn explanations(&self) -> Vec<Explanation> {
        explain(&self.problems, &self.explanations)
    }
}

/// The verdict on one destination.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
#[non_exhaustive]
pub struct BackupDestination {
    /// A short id, by which it can be removed.
    #[serde(rename = "ID")]
    pub id: String,
    /// Its name, as in the banner of a snapshot agent.
    pub name: String,
    /// Its path or URL, as its uploader has opened it.
    location: String,
    /// `servers` or `agent`.
    pub saved_by: String,
    /// Its entry of [`BackupSettings::stores`]; empty for that of a snapshot agent.
    pub store: String,
    /// Whether it gets the changes between snapshots.
    pub continuous: bool,
    /// `ok`, `starting` or `failing`.
    pub state: String,
    /// Its problems.
    pub problems: Vec<String>,
    /// The id of its newest snapshot; empty if none is known.
    pub snapshot: String,
    /// When that was started.
    pub snapshot_time: String,
    /// When the next one is due.
    pub due_time: String,
    /// The index of the newest change that it has.
    pub index: u64,
    /// The age of the oldest change that it lacks.
    pub lag_seconds: u64,
    /// What its newest snapshot has, if the servers have saved that.
    pub contents: Option<BackupContents>,
    /// The last failure of one of the servers' stores.
    pub last_failure: Option<BackupFailure>,
    /// Which of its snapshots are held because the cluster has lost most of its data since, and what to do.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub loss: String,
    /// What its uploader has found when it read the objects again.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reread: Option<BackupReread>,
    /// The parts of each of the `problems`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    explanations: Vec<ExplanationBody>,
}

/// The state of a store's objects, each as of its last reading.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
#[non_exhaustive]
pub struct BackupReread {
    /// When the last share was read.
    pub time: String,
    /// The number of objects that the store kept then.
    pub objects: u64,
    /// Those that have no checksum, or that the store has not given.
    pub unverified: u64,
    /// Those that differ from their checksum, and were not repaired.
    pub damaged: u64,
}

impl BackupDestination {
    /// Returns its path or URL.
    pub fn location(&self) -> String {
        if self.store.is_empty() { self.location.clone() } else { self.store.clone() }
    }

    /// Returns its problems, each in its parts.
    pub fn explanations(&self) -> Vec<Explanation> {
        explain(&self.problems, &self.explanations)
    }
}

/// What a snapshot has.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
#[non_exhaustive]
pub struct BackupContents {
    /// The size of its file, in bytes.
    pub size: u64,
    /// Its index.
    pub index: u64,
    /// The number of objects of each kind.
    pub counts: std::collections::BTreeMap<String, u64>,
}

/// A failure of a store.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
#[non_exhaustive]
pub struct BackupFailure {
    /// When it began.
    pub since: String,
    /// When it ended; empty while it lasts.
    pub until: String,
    /// What was wrong.
    pub text: String,
}

/// The settings of the servers' own backup. A rule that no operator has given is `None`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
#[non_exhaustive]
pub struct BackupSettings {
    /// The stores.
    pub stores: Vec<String>,
    /// The public keys that the backup is encrypted to.
    pub recipients: Vec<String>,
    /// The time between two snapshots.
    pub interval: Option<String>,
    /// How many of the newest snapshots are kept.
    pub retain: Option<u64>,
    /// For how many hours the newest snapshot is kept.
    pub retain_hourly: Option<u64>,
    /// For how many days the newest snapshot is kept.
    pub retain_daily: Option<u64>,
    /// For how many weeks the newest snapshot is kept.
    pub retain_weekly: Option<u64>,
    /// For how many months the newest snapshot is kept.
    pub retain_monthly: Option<u64>,
    /// For how long every point can be restored.
    pub continuous_retain: Option<String>,
}

/// A rebuild from a store as a test.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Rehearsal {
    point_index: u64,
    point_time_ms: u64,
    duration: Duration,
    failure: Option<String>,
    has_wrong_key: bool,
}

impl Rehearsal {
    /// Describes the rebuild of the point with this index and this time, in milliseconds since 1970.
    pub fn new(point_index: u64, point_time_ms: u64, duration: Duration) -> Self {
        Self { point_index, point_time_ms, duration, failure: None, has_wrong_key: false }
    }

    /// Describes why a store doesn't restore its latest point. The servers then have a new snapshot saved there.
    pub fn failed(why: String) -> Self {
        Self { failure: Some(why), ..Self::new(0, 0, Duration::ZERO) }
    }

    /// Describes that the given keys don't open a store. The verdict then fails until a rehearsal succeeds.
    pub fn with_wrong_key(why: String) -> Self {
        Self { has_wrong_key: true, ..Self::failed(why) }
    }
}

/// A [`Rehearsal`] as the servers remember it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
#[non_exhaustive]
pub struct LastRehearsal {
    /// The store's [name](BackupDestination::name).
    pub store: String,
    /// Its path or URL; empty from an agent of release 0.7.0.
    pub location: String,
    /// The index of the point that was rebuilt.
    pub point_index: u64,
    /// The time of that point.
    pub point_time: String,
    /// How long the rebuild took.
    pub duration: String,
    /// When it was reported.
    pub time: String,
    /// Why it has failed, if it has.
    pub failure: Option<String>,
}

/// The result of [`Client::backup_sync`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
#[non_exhaustive]
pub struct BackupSynced {
    /// The index up to which every continuous destination has the changes.
    pub index: u64,
    /// What may still keep a write from being restored.
    #[serde(default)]
    pub warnings: Vec<String>,
    /// Whether every continuous destination has a new snapshot too.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub saved: bool,
}

fn duration(time: Duration) -> String {
    GoDuration::from(time).to_string()
}

fn request(method: Method, path: &str, options: &WriteOptions) -> ApiRequest {
    ApiRequest::new(method, format!("{PATH}{path}"))
        .parameters(datacenter_parameter(&options.datacenter))
        .token(&options.token)
}

fn destination(part: &DestinationReport) -> Value {
    let (snapshot, age) = match part.newest {
        Newest::Unknown => (None, None),
        Newest::Absent => (Some(String::new()), None),
        Newest::Snapshot { id, age } => (Some(id.to_string()), Some(duration(age))),
    };
    let DestinationReport { name, store, alarms, needs_base, audit, .. } = part;
    let mut json = json!({
        "Name": name.name(),
        "Store": store,
        "Snapshot": snapshot,
        "SnapshotAge": age,
        "Alarms": earlier::sentences(alarms),
        "AlarmValues": alarms,
        "NeedsBase": needs_base,
        "AuditedSync": audit.sync,
        "SavedSync": audit.snapshot,
        "Contested": audit.is_contested,
    });
    if let Some(it) = &part.contents {
        json["Contents"] = json!({"Size": it.size, "Index": it.index, "Counts": it.counts});
    }
    if let Some(it) = &part.coverage {
        let spans = Vec::from_iter(it.spans.iter().map(span));
        json["Coverage"] =
            json!({"Snapshots": it.snapshots, "Spans": spans, "Partial": it.is_partial});
        if !it.loss.is_empty() {
            json["Coverage"]["Loss"] = json!(it.loss);
        }
        if let Some(Reread { time_ms, objects, unverified, damaged }) = it.reread {
            json["Coverage"]["Reread"] = json!({"Time": time(time_ms), "Objects": objects, "Unverified": unverified, "Damaged": damaged});
        }
    }
    json
}

fn span(Span { timeline, first, last, is_contested }: &Span) -> Value {
    json!({
        "Timeline": timeline.to_string(),
        "FirstIndex": first.index,
        "FirstTime": time(first.time_ms),
        "Index": last.index,
        "Time": time(last.time_ms),
        "Contested": is_contested,
    })
}

fn time(time_ms: u64) -> String {
    let time = i64::try_from(time_ms).ok().and_then(|it| Timestamp::from_millisecond(it).ok());
    time.unwrap_or_default().to_string()
}

impl Client {
    /// Returns the verdict on backups.
    ///
    /// # Errors
    /// If the request fails, or the response is not the expected one.
    pub async fn backup_status(&self, options: &QueryOptions) -> Result<BackupStatus, Error> {
        self.operator_read(PATH, options).await
    }

    /// Returns the settings of the servers' own backup. They are empty for HashiCorp's agents and servers, which have none.
    ///
    /// # Errors
    /// If the request fails, or the response is not the expected one.
    pub async fn backup_settings(&self, options: &QueryOptions) -> Result<BackupSettings, Error> {
        match self.backup_status(options).await {
            Err(Error::Unexpected { code: 404 | 501, .. }) => Ok(BackupSettings::default()),
            status => Ok(status?.settings),
        }
    }

    /// Changes the settings of the servers' own backup, or makes them forget a destination.
    ///
    /// # Errors
    /// If the request fails, or the leader refuses a setting.
    pub async fn backup_configure(
        &self,
        change: &Change,
        options: &WriteOptions,
    ) -> Result<BackupStatus, Error> {
        let Change { add, remove, recipients, rules } = change;
        let body = json!({
            "Add": add,
            "Remove": remove,
            "Recipients": recipients,
            "Interval": rules.interval.map(duration),
            "Retain": rules.retain,
            "RetainHourly": rules.retain_hourly,
            "RetainDaily": rules.retain_daily,
            "RetainWeekly": rules.retain_weekly,
            "RetainMonthly": rules.retain_monthly,
            "ContinuousRetain": rules.continuous_retain.map(duration),
        });
        self.backup_call(request(Method::PUT, "", options).body(body.to_string())).await
    }

    /// Returns when every continuous destination has all writes that were complete before the call.
    ///
    /// # Errors
    /// If the request fails, there is no continuous backup, or the writes are not stored within `wait`.
    pub async fn backup_sync(
        &self,
        wait: Duration,
        options: &WriteOptions,
    ) -> Result<BackupSynced, Error> {
        self.backup_call(request(Method::PUT, "/sync", options).parameter("wait", duration(wait)))
            .await
    }

    /// Like [`Self::backup_sync`], and has a snapshot saved and old ones removed.
    ///
    /// # Errors
    /// As [`Self::backup_sync`].
    pub async fn backup_sync_with_snapshot(
        &self,
        wait: Duration,
        options: &WriteOptions,
    ) -> Result<BackupSynced, Error> {
        let request = request(Method::PUT, "/sync", options).parameter("wait", duration(wait));
        self.backup_call(request.parameter("snapshot", String::new())).await
    }

    /// Tells the servers that a rebuild from the store with this description has succeeded.
    ///
    /// # Errors
    /// If the request fails.
    pub async fn backup_report_rehearsal(
        &self,
        store: &str,
        rehearsal: &Rehearsal,
        options: &WriteOptions,
    ) -> Result<(), Error> {
        let body = json!({
            "Store": store,
            "Failure": rehearsal.failure,
            "WrongKey": rehearsal.has_wrong_key,
            "PointIndex": rehearsal.point_index,
            "PointTime": time(rehearsal.point_time_ms),
            "Duration": duration(Duration::from_millis(
                u64::try_from(rehearsal.duration.as_millis()).unwrap_or(u64::MAX)
            )),
        });
        let request = request(Method::PUT, "/rehearsal", options).body(body.to_string());
        self.backup_call::<BackupStatus>(request).await.map(drop)
    }

    /// Sends the report of a snapshot agent.
    #[doc(hidden)]
    pub async fn backup_report(
        &self,
        report: &Report,
        options: &WriteOptions,
    ) -> Result<Receipt, Error> {
        #[derive(Deserialize)]
        #[serde(rename_all = "PascalCase")]
        struct Received {
            restore_index: u64,
            holders: Vec<String>,
            damaged: Option<String>,
        }
        let role = match report.role {
            Role::Standby => "standby",
            Role::Starting => "starting",
            Role::Saving => "saving",
        };
        let body = json!({
            "Instance": report.instance,
            "Role": role,
            "Interval": duration(report.interval),
            "FlushInterval": duration(report.flush_interval),
            "Retired": report.retired,
            "Destinations": Vec::from_iter(report.destinations.iter().map(destination)),
        });
        let request = request(Method::PUT, "/report", options).body(body.to_string());
        let Received { restore_index, holders, damaged } = self.backup_call(request).await?;
        Ok(Receipt { restore_index, holders, damaged: damaged.as_deref().map(earlier::location) })
    }

    /// Waits some seconds for a sync with another number than this, and returns what the syncs wait for.
    #[doc(hidden)]
    pub async fn backup_await_sync(
        &self,
        known: u64,
        options: &WriteOptions,
    ) -> Result<model::backup::Wanted, Error> {
        #[derive(Deserialize)]
        #[serde(rename_all = "PascalCase")]
        struct Received {
            number: u64,
            index: u64,
            #[serde(default)]
            snapshot: u64,
        }
        // Agents recognize a request that waits by a positive index.
        let request =
            request(Method::GET, "/syncs", options).parameter("index", known.max(1).to_string());
        let Received { number, index, snapshot } = self.backup_call(request).await?;
        Ok(model::backup::Wanted { number, index, snapshot })
    }

    async fn backup_call<T: DeserializeOwned>(&self, request: ApiRequest) -> Result<T, Error> {
        self.json(self.send_ok(request).await?).await
    }
}
