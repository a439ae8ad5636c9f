//! Calls for the recovery of a cluster: `/v1/operator/recovery`.

use bodies::recovery::{RecordedRecovery, RecoveryPlan, RecoveryRequest};
use reqwest::Method;

use crate::request::ApiRequest;
use crate::{Client, Error, WriteOptions};

impl Client {
    /// Returns how the server that this client calls would recover its cluster, and starts that if the request names the plan.
    ///
    /// Send recovery keys only if the client [is confidential](Self::is_confidential).
    ///
    /// # Errors
    /// If the request fails, the agent is no server, or it refuses the plan.
    pub async fn recover(
        &self,
        request: &RecoveryRequest,
        options: &WriteOptions,
    ) -> Result<RecoveryPlan, Error> {
        let request = ApiRequest::new(Method::PUT, "/v1/operator/recovery")
            .parameters(options.parameters())
            .token(&options.token)
            .json(request);
        self.json(self.send_ok(request).await?).await
    }

    /// Acknowledges all recoveries, and returns those that were not acknowledged before.
    ///
    /// # Errors
    /// If the request fails, or the response is not the expected one.
    pub async fn acknowledge_recoveries(
        &self,
        options: &WriteOptions,
    ) -> Result<Vec<RecordedRecovery>, Error> {
        let request = ApiRequest::new(Method::PUT, "/v1/operator/recovery/acknowledge")
            .parameters(options.parameters())
            .token(&options.token);
        self.json(self.send_ok(request).await?).await
    }
}
