//! The calls about the last step of an upgrade: `/v1/operator/upgrade`.

use bodies::upgrade::UpgradeStatus;
use reqwest::Method;

use crate::operator::datacenter_parameter;
use crate::request::ApiRequest;
use crate::{Client, Error, QueryOptions, WriteOptions};

impl Client {
    /// Returns the releases of the agents, and whether the upgrade is finished.
    ///
    /// # Errors
    /// If the request fails, or the response is not the expected one.
    pub async fn upgrade_status(&self, options: &QueryOptions) -> Result<UpgradeStatus, Error> {
        self.operator_read("/v1/operator/upgrade", options).await
    }

    /// Finishes the upgrade, after which no server can return to the release before. It may be repeated.
    ///
    /// # Errors
    /// If the request fails, as while a server still has the previous release.
    pub async fn finish_upgrade(&self, options: &WriteOptions) -> Result<(), Error> {
        let request = ApiRequest::new(Method::PUT, "/v1/operator/upgrade/finish")
            .parameters(datacenter_parameter(&options.datacenter))
            .token(&options.token);
        self.bytes(self.send_ok(request).await?).await.map(drop)
    }
}
