//! Calls about backups: `/v1/operator/backup`.

use std::time::Duration;

use bodies::backup::{
    BackupChange, BackupReceipt, BackupReport, BackupSettings, BackupStatus, BackupSynced,
    BackupWanted, RehearsalInput,
};
use gocompat::GoDuration;
use model::backup::{Change, Receipt, Report, StoreLocation};
use reqwest::Method;
use serde::de::DeserializeOwned;

use crate::operator::datacenter_parameter;
use crate::request::ApiRequest;
use crate::{Client, Error, QueryOptions, WriteOptions};

const PATH: &str = "/v1/operator/backup";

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

fn duration(time: Duration) -> String {
    GoDuration::from(time).to_string()
}

fn request(method: Method, path: &str, options: &WriteOptions) -> ApiRequest {
    ApiRequest::new(method, format!("{PATH}{path}"))
        .parameters(datacenter_parameter(&options.datacenter))
        .token(&options.token)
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
        self.backup_call(request(Method::PUT, "", options).json(&BackupChange::from(change))).await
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
        let whole_ms = u64::try_from(rehearsal.duration.as_millis()).unwrap_or(u64::MAX);
        let body = RehearsalInput::from(&model::backup::Rehearsal {
            store: StoreLocation::from(store),
            point_index: rehearsal.point_index,
            point_time_ms: rehearsal.point_time_ms,
            duration: Duration::from_millis(whole_ms),
            failure: rehearsal.failure.clone(),
            has_wrong_key: rehearsal.has_wrong_key,
            ..Default::default()
        });
        let request = request(Method::PUT, "/rehearsal", options).json(&body);
        self.backup_call::<BackupStatus>(request).await.map(drop)
    }

    /// Sends the report of a snapshot agent.
    #[doc(hidden)]
    pub async fn backup_report(
        &self,
        report: &Report,
        options: &WriteOptions,
    ) -> Result<Receipt, Error> {
        let request = request(Method::PUT, "/report", options).json(&BackupReport::from(report));
        self.backup_call::<BackupReceipt>(request).await.map(Receipt::from)
    }

    /// Waits some seconds for a sync with another number than this, and returns what the syncs wait for.
    #[doc(hidden)]
    pub async fn backup_await_sync(
        &self,
        known: u64,
        options: &WriteOptions,
    ) -> Result<model::backup::Wanted, Error> {
        // Agents recognize a request that waits by a positive index.
        let request =
            request(Method::GET, "/syncs", options).parameter("index", known.max(1).to_string());
        self.backup_call::<BackupWanted>(request).await.map(model::backup::Wanted::from)
    }

    async fn backup_call<T: DeserializeOwned>(&self, request: ApiRequest) -> Result<T, Error> {
        self.json(self.send_ok(request).await?).await
    }
}
