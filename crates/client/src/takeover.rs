//! Calls for the phase of a takeover: `/v1/operator/takeover`.

use bodies::takeover::{TakeoverInput, TakeoverStatus};
use model::takeover::Phase;
use reqwest::Method;
use serde_json::Value;

use crate::operator::datacenter_parameter;
use crate::request::ApiRequest;
use crate::{Client, Error, QueryOptions, WriteOptions};

const PATH: &str = "/v1/operator/takeover";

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
            .json(&TakeoverInput { phase: phase.name().to_owned(), plan: Some(plan.clone()) });
        self.json(self.send_ok(request).await?).await
    }
}
