//! Calls for the replica of ACL tokens: `/v1/acl/replication`.

use reqwest::Method;
use serde::{Deserialize, Serialize};

use crate::operator::datacenter_parameter;
use crate::request::ApiRequest;
use crate::{Client, Error, WriteOptions};

/// The status of ACL replication in a datacenter.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct AclReplication {
    /// Whether replication is configured.
    pub enabled: bool,
    /// Whether the leader has finished its first attempt.
    pub running: bool,
    /// The ACL datacenter.
    pub source_datacenter: String,
    /// The source's index that was replicated last.
    pub replicated_index: u64,
    /// When the replica last matched the source, in RFC 3339; the year 1 for never.
    pub last_success: String,
    /// When an attempt last failed, in the same form.
    pub last_error: String,
    /// Why the last attempt failed; empty if it succeeded.
    pub last_error_message: String,
    /// The number of tokens that the replica keeps although the source has lost them.
    pub retained_tokens: u64,
}

impl Client {
    /// Returns the status of ACL replication in a datacenter, or in the agent's if the name is empty.
    ///
    /// # Errors
    /// If the request fails, or the response is not the expected one.
    pub async fn acl_replication(&self, datacenter: &str) -> Result<AclReplication, Error> {
        let request = ApiRequest::new(Method::GET, "/v1/acl/replication")
            .parameters(datacenter_parameter(datacenter));
        let response = self.send_ok(request).await?;
        self.json(response).await
    }

    /// Deletes the tokens that the replica has retained after the ACL datacenter lost them.
    ///
    /// # Errors
    /// If the request fails, or the datacenter has no replica.
    pub async fn acl_replication_accept_loss(&self, options: &WriteOptions) -> Result<(), Error> {
        let request = ApiRequest::new(Method::PUT, "/v1/acl/replication/accept-loss")
            .parameters(datacenter_parameter(&options.datacenter))
            .token(&options.token);
        self.send_ok(request).await.map(drop)
    }
}
