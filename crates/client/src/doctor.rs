//! The call for `consul doctor`.

use serde::de::DeserializeOwned;

use crate::{Client, Error, QueryOptions};

impl Client {
    /// Returns the agent's findings about itself and its servers, worst first.
    ///
    /// # Errors
    /// If the request fails, or the response is not the expected one.
    pub async fn agent_doctor<T: DeserializeOwned>(&self) -> Result<T, Error> {
        self.operator_read("/v1/agent/doctor", &QueryOptions::default()).await
    }
}
