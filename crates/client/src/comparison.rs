//! The call that compares the servers' states: `/v1/operator/verify`.

use bodies::comparison::StateComparison;

use crate::{Client, Error, QueryOptions};

impl Client {
    /// Makes the leader compare the states of the servers now.
    ///
    /// # Errors
    /// If the request fails, or the response is not the expected one.
    pub async fn verify_states(&self, options: &QueryOptions) -> Result<StateComparison, Error> {
        self.operator_read("/v1/operator/verify", options).await
    }
}
