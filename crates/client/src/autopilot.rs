//! Calls for autopilot: `/v1/operator/autopilot/`.

use std::collections::BTreeMap;

use reqwest::Method;
use serde::{Deserialize, Serialize};

use crate::operator::datacenter_parameter;
use crate::request::ApiRequest;
use crate::{Client, Error, QueryOptions, WriteOptions};

const CONFIGURATION: &str = "/v1/operator/autopilot/configuration";

/// The rules of autopilot. Durations are in Go's syntax.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct AutopilotConfiguration {
    /// Whether the leader removes failed servers.
    pub cleanup_dead_servers: bool,
    /// How late a healthy server may respond.
    pub last_contact_threshold: String,
    /// The most log entries that a healthy server lacks.
    pub max_trailing_logs: u64,
    /// The number of voters that the cleanup leaves at least.
    pub min_quorum: u64,
    /// How long a new server must be healthy before it votes.
    pub server_stabilization_time: String,
    /// The index of the last write.
    pub modify_index: u64,
    /// All other fields, which a write passes back.
    #[serde(flatten)]
    pub other: BTreeMap<String, serde_json::Value>,
}

/// The health of the servers.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct AutopilotState {
    /// Whether every server is healthy.
    pub healthy: bool,
    /// How many voters can fail without the loss of the quorum.
    pub failure_tolerance: u64,
    /// The fields of each server, by Raft id.
    pub servers: BTreeMap<String, serde_json::Value>,
    /// The id of the leader.
    pub leader: String,
    /// The ids of the voters.
    pub voters: Vec<String>,
}

impl Client {
    /// Returns the rules of autopilot.
    ///
    /// # Errors
    /// If the request fails, or the response is not the expected one.
    pub async fn autopilot_configuration(
        &self,
        options: &QueryOptions,
    ) -> Result<AutopilotConfiguration, Error> {
        self.operator_read(CONFIGURATION, options).await
    }

    /// Replaces the rules of autopilot if they still have the index in `rules`. Returns whether they had.
    ///
    /// If `cleanup_dead_servers` is `true` only as a default, the same value leaves it a default.
    ///
    /// # Errors
    /// If the request fails, or the rules are invalid.
    pub async fn autopilot_cas(
        &self,
        rules: &AutopilotConfiguration,
        options: &WriteOptions,
    ) -> Result<bool, Error> {
        self.put_autopilot(&serde_json::json!(rules), rules, options).await
    }

    /// Like [`Self::autopilot_cas`], and chooses `cleanup_dead_servers` even if it has the value of the default.
    ///
    /// # Errors
    /// If the request fails, or the rules are invalid.
    pub async fn autopilot_cas_choosing_cleanup(
        &self,
        rules: &AutopilotConfiguration,
        options: &WriteOptions,
    ) -> Result<bool, Error> {
        let mut body = serde_json::json!(rules);
        // The indexes mark a body that was read and is written back.
        if let Some(fields) = body.as_object_mut() {
            fields.retain(|name, _| !matches!(name.as_str(), "CreateIndex" | "ModifyIndex"));
        }
        self.put_autopilot(&body, rules, options).await
    }

    async fn put_autopilot(
        &self,
        body: &serde_json::Value,
        rules: &AutopilotConfiguration,
        options: &WriteOptions,
    ) -> Result<bool, Error> {
        let request = ApiRequest::new(Method::PUT, CONFIGURATION)
            .parameters(vec![("cas", rules.modify_index.to_string())])
            .parameters(datacenter_parameter(&options.datacenter))
            .token(&options.token)
            .body(body.to_string().into_bytes());
        self.json(self.send_ok(request).await?).await
    }

    /// Returns the health of the servers.
    ///
    /// # Errors
    /// If the request fails, or the response is not the expected one.
    pub async fn autopilot_state(&self, options: &QueryOptions) -> Result<AutopilotState, Error> {
        self.operator_read("/v1/operator/autopilot/state", options).await
    }
}
