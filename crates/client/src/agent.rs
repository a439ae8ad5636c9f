//! Calls about the agent itself: `/v1/agent/`.

use std::collections::BTreeMap;

use reqwest::Method;
use serde::{Deserialize, Serialize};

use crate::path;
use crate::request::{ApiRequest, next_chunk};
use crate::transport::Response;
use crate::{Client, Error, HealthCheck};

/// The parts of the response of `/v1/agent/self` that this crate uses.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
struct SelfResponse {
    #[serde(rename = "Config", default)]
    config: Option<BTreeMap<String, serde_json::Value>>,
    #[serde(rename = "Stats", default)]
    stats: Option<BTreeMap<String, BTreeMap<String, String>>>,
}

/// A member of a gossip pool.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Member {
    /// Its name; in the WAN pool followed by a dot and its datacenter.
    pub name: String,
    /// The IP address that it gossips at.
    pub addr: String,
    /// The port that it gossips at.
    pub port: u16,
    /// The tags that it announces, such as its role and datacenter.
    #[serde(deserialize_with = "crate::null_is_default")]
    pub tags: BTreeMap<String, String>,
    /// The status: 1 alive, 2 leaving, 3 left, 4 failed.
    pub status: u8,
    /// The newest version of Serf's protocol that it understands.
    #[serde(skip_serializing)]
    pub delegate_max: u8,
}

impl Member {
    /// The status of a member that runs.
    pub const ALIVE: u8 = 1;
    /// The status of a member that runs and has announced that it leaves.
    pub const LEAVING: u8 = 2;
    /// The status of a member that has stopped without leaving.
    pub const FAILED: u8 = 4;
}

/// A service of the agent's node, as the agent sees it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct AgentService {
    /// Its id, unique on the node.
    #[serde(rename = "ID")]
    pub id: String,
    /// Its name, shared by all instances.
    pub service: String,
    /// Its tags.
    #[serde(deserialize_with = "crate::null_is_default")]
    pub tags: Vec<String>,
    /// Its address; empty for the address of the node.
    pub address: String,
    /// Its port; 0 for none.
    pub port: i64,
    /// Whether the agent keeps tags that were changed in the catalog.
    pub enable_tag_override: bool,
}

/// A change of the maintenance mode of a node or service.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Maintenance<'a> {
    /// Enters maintenance mode for this reason; an empty reason gets a default text.
    Begin(&'a str),
    /// Leaves maintenance mode.
    End,
}

impl Maintenance<'_> {
    fn parameters(self) -> Vec<(&'static str, String)> {
        match self {
            Self::Begin(reason) => {
                vec![("enable", "true".to_owned()), ("reason", reason.to_owned())]
            }
            Self::End => vec![("enable", "false".to_owned())],
        }
    }
}

/// The log of an agent, streamed.
#[derive(Debug)]
pub struct LogStream {
    response: Response,
}

impl LogStream {
    /// Returns the next lines with their line breaks, or `None` when the agent has stopped.
    ///
    /// # Errors
    /// If the connection breaks.
    pub async fn next(&mut self) -> Result<Option<bytes::Bytes>, Error> {
        // No timeout: a log may be silent for days.
        next_chunk(&mut self.response).await
    }
}

impl Client {
    /// Returns the agent's statistics, by section and name.
    ///
    /// # Errors
    /// If the request fails, or the response is not the expected one.
    pub async fn agent_stats(&self) -> Result<BTreeMap<String, BTreeMap<String, String>>, Error> {
        Ok(self.agent_self().await?.stats.unwrap_or_default())
    }

    /// Returns the name of the agent's node.
    ///
    /// # Errors
    /// If the request fails, or the response is not the expected one.
    pub async fn agent_node(&self) -> Result<String, Error> {
        Ok(self.agent_node_and_datacenter().await?.0)
    }

    /// Checks that an agent responds. That needs no permission and no server.
    ///
    /// # Errors
    /// If the request fails, or the response is not the expected one.
    pub async fn agent_probe(&self) -> Result<(), Error> {
        let response = self.send(ApiRequest::new(Method::GET, "/v1/agent/self")).await?;
        match response.status().as_u16() {
            200 => self.json::<serde::de::IgnoredAny>(response).await.map(drop),
            403 => Ok(()),
            _ => Err(self.unexpected(response).await),
        }
    }

    /// Returns the name of the agent's node and its datacenter.
    ///
    /// # Errors
    /// If the request fails, or the response is not the expected one.
    pub async fn agent_node_and_datacenter(&self) -> Result<(String, String), Error> {
        let config = self.agent_self().await?.config.unwrap_or_default();
        let text = |name| {
            let value = config.get(name).and_then(serde_json::Value::as_str);
            value.map(str::to_owned)
        };
        let node =
            text("NodeName").ok_or_else(|| Error::Decode("the node name is missing".to_owned()))?;
        Ok((node, text("Datacenter").unwrap_or_default()))
    }

    async fn agent_self(&self) -> Result<SelfResponse, Error> {
        let response = self.send_ok(ApiRequest::new(Method::GET, "/v1/agent/self")).await?;
        self.json(response).await
    }

    /// Returns the services of the agent's node, by id.
    ///
    /// # Errors
    /// If the request fails, or the response is not the expected one.
    pub async fn agent_services(&self) -> Result<BTreeMap<String, AgentService>, Error> {
        let request = ApiRequest::new(Method::GET, "/v1/agent/services");
        let response = self.send_ok(request).await?;
        let services = self.json::<Option<_>>(response).await?;
        Ok(services.unwrap_or_default())
    }

    /// Returns the checks of the agent's node, by id.
    ///
    /// # Errors
    /// If the request fails, or the response is not the expected one.
    pub async fn agent_checks(&self) -> Result<BTreeMap<String, HealthCheck>, Error> {
        let request = ApiRequest::new(Method::GET, "/v1/agent/checks");
        let response = self.send_ok(request).await?;
        let checks = self.json::<Option<_>>(response).await?;
        Ok(checks.unwrap_or_default())
    }

    /// Changes the maintenance mode of the agent's node.
    ///
    /// # Errors
    /// If the request fails, or the response is not the expected one.
    pub async fn agent_maintenance(&self, change: Maintenance<'_>) -> Result<(), Error> {
        let request = ApiRequest::new(Method::PUT, "/v1/agent/maintenance");
        let request = request.parameters(change.parameters());
        self.send_ok(request).await.map(drop)
    }

    /// Changes the maintenance mode of one service of the agent's node.
    ///
    /// # Errors
    /// If the request fails, or the service is unknown.
    pub async fn agent_service_maintenance(
        &self,
        id: &str,
        change: Maintenance<'_>,
    ) -> Result<(), Error> {
        let path = format!("/v1/agent/service/maintenance/{}", path_segment(id));
        let request = ApiRequest::new(Method::PUT, path).parameters(change.parameters());
        self.send_ok(request).await.map(drop)
    }

    /// Returns the members of the agent's datacenter, or with `wan` the servers of all datacenters.
    ///
    /// # Errors
    /// If the request fails, or the response is not the expected one.
    pub async fn agent_members(&self, wan: bool) -> Result<Vec<Member>, Error> {
        self.agent_members_matching(wan, "").await
    }

    /// Like [`agent_members`](Self::agent_members), with a filter expression; empty for none.
    ///
    /// # Errors
    /// If the request fails, or the expression is invalid.
    pub async fn agent_members_matching(
        &self,
        wan: bool,
        filter: &str,
    ) -> Result<Vec<Member>, Error> {
        let mut request = ApiRequest::new(Method::GET, "/v1/agent/members").parameters(pool(wan));
        if !filter.is_empty() {
            request = request.parameter("filter", filter);
        }
        let response = self.send_ok(request).await?;
        // An agent that isn't in the WAN pool responds with null.
        let members = self.json::<Option<Vec<Member>>>(response).await?;
        Ok(members.unwrap_or_default())
    }

    /// Makes the agent join the member at this address.
    ///
    /// # Errors
    /// If the request fails, or the member could not be reached.
    pub async fn agent_join(&self, address: &str, wan: bool) -> Result<(), Error> {
        let path = format!("/v1/agent/join/{}", path_segment(address));
        let request = ApiRequest::new(Method::PUT, path).parameters(pool(wan));
        self.send_ok(request).await.map(drop)
    }

    /// Forces a failed member into the left state.
    ///
    /// # Errors
    /// If the request fails, or the response is not the expected one.
    pub async fn agent_force_leave(&self, node: &str) -> Result<(), Error> {
        self.send_ok(force_leave(node)).await.map(drop)
    }

    /// Like [`Self::agent_force_leave`], and removes the member from the member lists.
    ///
    /// # Errors
    /// If the request fails.
    pub async fn agent_prune(&self, node: &str) -> Result<(), Error> {
        self.send_ok(force_leave(node).parameter("prune", "1")).await.map(drop)
    }

    /// Forces a failed server into the left state in the WAN pool only, and with `prunes` removes it from the lists.
    ///
    /// # Errors
    /// If the request fails.
    pub async fn agent_force_leave_wan(&self, node: &str, prunes: bool) -> Result<(), Error> {
        let request = force_leave(node).parameters(pool(true));
        self.send_ok(if prunes { request.parameter("prune", "1") } else { request }).await.map(drop)
    }

    /// Makes the agent leave the cluster and stop.
    ///
    /// # Errors
    /// If the request fails, or the agent could not leave cleanly.
    pub async fn agent_leave(&self) -> Result<(), Error> {
        self.send_ok(ApiRequest::new(Method::PUT, "/v1/agent/leave")).await.map(drop)
    }

    /// Makes the agent reload its configuration.
    ///
    /// # Errors
    /// If the request fails, or the configuration is invalid.
    pub async fn agent_reload(&self) -> Result<(), Error> {
        self.send_ok(ApiRequest::new(Method::PUT, "/v1/agent/reload")).await.map(drop)
    }

    /// Like [`Self::agent_reload`], and returns the JSON that lists the definitions which the servers have not accepted.
    /// HashiCorp's agents have no such report.
    ///
    /// # Errors
    /// If the request fails, or the configuration is invalid.
    pub async fn agent_reload_with_report(&self) -> Result<Option<serde_json::Value>, Error> {
        self.send_for_report(ApiRequest::new(Method::PUT, "/v1/agent/reload")).await
    }

    /// Sends a request with `?report`, which HashiCorp's agents ignore.
    pub(crate) async fn send_for_report(
        &self,
        request: ApiRequest,
    ) -> Result<Option<serde_json::Value>, Error> {
        let body = self.bytes(self.send_ok(request.parameter("report", "")).await?).await?;
        Ok(serde_json::from_slice::<serde_json::Value>(&body).ok().filter(|it| it.is_object()))
    }

    /// Returns the agent's log from a level up: its last lines, and then new ones as they are written.
    ///
    /// # Errors
    /// If the request fails, or the level is unknown.
    pub async fn agent_monitor(&self, level: &str) -> Result<LogStream, Error> {
        Ok(LogStream { response: self.send_ok(monitor(level)).await? })
    }

    /// Like [`Self::agent_monitor`], with each line as JSON.
    ///
    /// # Errors
    /// If the request fails, or the level is unknown.
    pub async fn agent_monitor_json(&self, level: &str) -> Result<LogStream, Error> {
        Ok(LogStream { response: self.send_ok(monitor(level).parameter("logjson", "true")).await? })
    }
}

fn force_leave(node: &str) -> ApiRequest {
    ApiRequest::new(Method::PUT, format!("/v1/agent/force-leave/{}", path_segment(node)))
}

fn monitor(level: &str) -> ApiRequest {
    ApiRequest::new(Method::GET, "/v1/agent/monitor").parameter("loglevel", level)
}

fn pool(wan: bool) -> Vec<(&'static str, String)> {
    if wan { vec![("wan", "1".to_owned())] } else { Vec::new() }
}

/// Escapes a text as one path_segment of a path.
pub(crate) fn path_segment(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    path::push(&mut out, text, b"-_.~:[]");
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_become_segments() {
        assert_eq!(path_segment("[::1]:8301"), "[::1]:8301");
        assert_eq!(path_segment("a b/../c%"), "a%20b%2F..%2Fc%25");
    }
}
