//! Calls for the budgets of the lanes: `/v1/operator/limits`.

use model::Lane;
use reqwest::Method;
use serde::{Deserialize, Serialize};

use crate::operator::datacenter_parameter;
use crate::request::ApiRequest;
use crate::{Client, Error, QueryOptions, WriteOptions};

const PATH: &str = "/v1/operator/limits";

/// The lanes of the leader.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Limits {
    /// The lanes, highest priority first.
    pub lanes: Vec<LaneUsage>,
}

/// The budget and the load of a lane.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct LaneUsage {
    /// See [`Lane::name`].
    pub name: String,
    /// The allowed writes per second; 0 if unlimited.
    pub limit: u64,
    /// Writes in the last second.
    pub rate: u64,
    /// Writes since the server started.
    pub writes: u64,
    /// Refused requests since the server started.
    pub refused: u64,
    /// Requests that are being committed.
    pub in_flight: u64,
    /// Queued requests.
    pub waiting: u64,
    /// The heaviest sources.
    pub sources: Vec<SourceUsage>,
}

/// The load of one source in a lane.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct SourceUsage {
    /// The address of the client.
    pub address: String,
    /// Writes in the last second.
    pub rate: u64,
    /// Bytes in the last second.
    pub bytes: u64,
    /// Refused requests since the source was last idle.
    pub refused: u64,
    /// Queued requests.
    pub waiting: u64,
}

impl Client {
    /// Returns the budget and the load of each lane.
    ///
    /// # Errors
    /// If the request fails, or the response is not the expected one.
    pub async fn limits(&self, options: &QueryOptions) -> Result<Limits, Error> {
        self.operator_read(PATH, options).await
    }

    /// Sets the budgets of these lanes in writes per second; 0 removes one.
    ///
    /// # Errors
    /// If the request fails, or names [`Lane::Consensus`].
    pub async fn set_limits(
        &self,
        limits: &[(Lane, u64)],
        options: &WriteOptions,
    ) -> Result<(), Error> {
        let body: serde_json::Value = limits.iter().map(|(lane, it)| (lane.name(), *it)).collect();
        let request = ApiRequest::new(Method::PUT, PATH)
            .parameters(datacenter_parameter(&options.datacenter))
            .token(&options.token)
            .body(body.to_string());
        self.bytes(self.send_ok(request).await?).await.map(drop)
    }
}
