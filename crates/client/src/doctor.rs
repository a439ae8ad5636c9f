//! The call for `consul doctor`.

use std::time::Duration;

use reqwest::Method;
use serde::de::DeserializeOwned;

use crate::request::ApiRequest;
use crate::{Client, Error, QueryOptions};

impl Client {
    /// Returns the agent's findings about itself and its servers, worst first.
    ///
    /// # Errors
    /// If the request fails, or the response is not the expected one.
    pub async fn agent_doctor<T: DeserializeOwned>(&self) -> Result<T, Error> {
        self.operator_read("/v1/agent/doctor", &QueryOptions::default()).await
    }

    /// Like [`Client::agent_doctor`], after the agent has measured its watches and clients for `sample`.
    ///
    /// # Errors
    /// If the request fails, or the response is not the expected one.
    pub async fn agent_doctor_sampled<T: DeserializeOwned>(
        &self,
        sample: Duration,
    ) -> Result<T, Error> {
        let request = ApiRequest::new(Method::GET, "/v1/agent/doctor")
            .parameter("sample", format!("{}ms", sample.as_millis()));
        self.json(self.send_ok(request).await?).await
    }
}
