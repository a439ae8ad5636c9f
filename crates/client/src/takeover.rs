//! Calls for the phase of a takeover: `/v1/operator/takeover`.

use model::takeover::Phase;
use reqwest::Method;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::operator::datacenter_parameter;
use crate::request::ApiRequest;
use crate::{Client, Error, QueryOptions, WriteOptions};

const PATH: &str = "/v1/operator/takeover";

/// Where a cluster stands in a takeover of HashiCorp's servers, or on the way back.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
#[non_exhaustive]
pub struct TakeoverStatus {
    /// What the cluster does for its clients.
    pub phase: Phase,
    /// The index of the last snapshot that was restored while the cluster awaited this takeover.
    pub restored_index: Option<u64>,
    /// The plan, which the servers don't interpret; `null` if there is none.
    pub plan: Value,
    /// The index for a check-and-set; 0 if the log has no entry. A restore raises it while the cluster awaits.
    pub modify_index: u64,
    /// Whether a leader has confirmed this. If not, it is one server's copy, which may be old.
    pub confirmed: bool,
    /// Whether that server or its leader has answered a client agent since it started, and since an entry says "serving".
    pub clients_served: bool,
}

impl Client {
    /// Returns where the takeover stands. A server answers also without a leader; a stale read never asks one.
    ///
    /// # Errors
    /// If the request fails, or the response is not the expected one.
    pub async fn takeover(&self, options: &QueryOptions) -> Result<TakeoverStatus, Error> {
        self.operator_read(PATH, options).await
    }

    /// Sets the phase and the plan if [`TakeoverStatus::modify_index`] is still `cas`, and returns whether it was.
    ///
    /// # Errors
    /// If the request fails. Its outcome may be unknown then.
    pub async fn set_takeover(
        &self,
        phase: Phase,
        plan: &Value,
        cas: u64,
        options: &WriteOptions,
    ) -> Result<bool, Error> {
        let request = ApiRequest::new(Method::PUT, PATH)
            .parameter("cas", cas.to_string())
            .parameters(datacenter_parameter(&options.datacenter))
            .token(&options.token)
            .body(json!({ "Phase": phase, "Plan": plan }).to_string());
        self.json(self.send_ok(request).await?).await
    }
}
