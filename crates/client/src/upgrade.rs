//! The calls about the last step of an upgrade: `/v1/operator/upgrade`.

use reqwest::Method;
use serde::{Deserialize, Serialize};

use crate::operator::datacenter_parameter;
use crate::request::ApiRequest;
use crate::{Client, Error, QueryOptions, WriteOptions};

/// Where the upgrade of a datacenter stands.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct UpgradeStatus {
    /// The release of the server that has answered.
    pub release: String,
    /// Whether the upgrade to that release is finished.
    pub finished: bool,
    /// The servers that the last step needs.
    pub servers: Vec<UpgradeServer>,
    /// The running client agents, by release.
    pub clients: Vec<UpgradeClients>,
}

/// A server in an upgrade.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct UpgradeServer {
    /// The name of its node.
    pub name: String,
    /// The release that it has last reported.
    pub release: Option<String>,
    /// Whether gossip lists it as alive.
    pub alive: bool,
    /// Whether it is too old to take part.
    pub refused: bool,
}

/// The client agents of one release.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct UpgradeClients {
    /// `None` for those that announce none.
    pub release: Option<String>,
    /// Their number.
    pub count: u64,
}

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
