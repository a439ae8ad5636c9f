//! Calls for the budgets of the lanes: `/v1/operator/limits`.

use bodies::Limit;
use bodies::lanes::{Limits, LimitsInput};
use model::Lane;
use reqwest::Method;

use crate::operator::datacenter_parameter;
use crate::request::ApiRequest;
use crate::{Client, Error, QueryOptions, WriteOptions};

const PATH: &str = "/v1/operator/limits";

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
        let mut body = LimitsInput::default();
        for (lane, limit) in limits {
            let budget = body.budget_mut(*lane).ok_or(Error::NoBudget(lane.name()))?;
            *budget = Some(Limit(*limit));
        }
        let request = ApiRequest::new(Method::PUT, PATH)
            .parameters(datacenter_parameter(&options.datacenter))
            .token(&options.token)
            .json(&body);
        self.bytes(self.send_ok(request).await?).await.map(drop)
    }
}
