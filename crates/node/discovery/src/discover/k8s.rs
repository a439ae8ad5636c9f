//! Discovers the pods of Kubernetes that are running and ready.
//!
//! "Kubernetes API Concepts", on retrieving large results in chunks: a list is complete when its metadata has no `continue`.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::PathBuf;

use cloud::http::{PAGE_SIZE_MAX, send_with_retries, urlencode};
use cloud::kubernetes::{ApiServer, SERVICE, SERVICE_ACCOUNT_DIR, error_details};
use cloud::{Error, Variables};
use futures::future::BoxFuture;
use serde::Deserialize;

use super::{Discover, DiscoverError, Found, Options, OptionsError, RETRY_PERIOD, search};
use crate::join::JoinHost;

/// The options of `provider=k8s`.
pub(super) const OPTIONS: &[&str] =
    &["field_selector", "host_network", "kubeconfig", "label_selector", "namespace"];

/// The annotation of a pod with the name or the number of its gossip port.
const PORT_ANNOTATION: &str = "consul.hashicorp.com/auto-join-port";

/// The number of pods in a page. A pod's description often has 20 kB.
const PAGE_PODS: &str = "100";

/// The number of pages that a search reads. Further pods are not needed to join.
const PAGES_MAX: usize = 100;

/// The search criteria and credentials.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Config {
    kubeconfig: Option<PathBuf>,
    namespace: String,
    label_selector: String,
    field_selector: String,
    /// Whether the addresses and ports of the pods' hosts are joined.
    host_network: bool,
}

impl Config {
    /// Parses the configured options.
    pub(super) fn read(options: &Options<'_>) -> Result<Option<super::Config>, OptionsError> {
        let invalid = |option, reason| OptionsError::Value { group: "k8s", option, reason };
        let option = |name| options.get(name).copied().filter(|text| !text.is_empty());
        let namespace = option("namespace").unwrap_or("default");
        if !namespace.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-') {
            return Err(invalid("namespace", format!("invalid name {namespace:?}")));
        }
        let host_network = match option("host_network") {
            None | Some("0" | "f" | "F" | "false" | "False" | "FALSE") => false,
            Some("1" | "t" | "T" | "true" | "True" | "TRUE") => true,
            Some(_) => return Err(invalid("host_network", "expected true or false".to_owned())),
        };
        Ok(Some(super::Config::Kubernetes(Self {
            kubeconfig: option("kubeconfig").map(PathBuf::from),
            namespace: namespace.to_owned(),
            label_selector: option("label_selector").unwrap_or_default().to_owned(),
            field_selector: option("field_selector").unwrap_or_default().to_owned(),
            host_network,
        })))
    }

    /// Returns the path and the query of the page with this token.
    fn target(&self, token: &str) -> String {
        let mut query = vec![
            ("limit", PAGE_PODS),
            ("labelSelector", &self.label_selector),
            ("fieldSelector", &self.field_selector),
            ("continue", token),
        ];
        query.retain(|(_, value)| !value.is_empty());
        format!("/api/v1/namespaces/{}/pods?{}", self.namespace, urlencode(&query))
    }
}

/// The Kubernetes provider.
#[derive(Debug)]
pub struct Kubernetes {
    config: Config,
    variables: Variables,
    account_dir: PathBuf,
}

impl Kubernetes {
    /// Creates the provider. `variables` is the environment, which leads to the default credentials.
    pub fn new(config: Config, variables: Variables) -> Self {
        Self { config, variables, account_dir: SERVICE_ACCOUNT_DIR.into() }
    }

    async fn list(&self) -> Result<Vec<Found>, DiscoverError> {
        let Self { config, variables, account_dir } = self;
        let server = ApiServer::open(config.kubeconfig.as_deref(), account_dir, variables).await?;
        let (mut found, mut token) = (Vec::new(), String::new());
        for _ in 0..PAGES_MAX {
            let request = server.get(&config.target(&token));
            let body =
                send_with_retries(SERVICE, request, PAGE_SIZE_MAX, error_details, RETRY_PERIOD);
            let page: Page = serde_json::from_slice(&body.await?).map_err(|error| {
                Error::Malformed { service: SERVICE, reason: error.to_string() }
            })?;
            for pod in page.items.unwrap_or_default() {
                match pod.address(config.host_network) {
                    Ok(address) => found.push(address),
                    Err(why) => tracing::debug!("ignoring pod {:?}: {why}", pod.metadata.name),
                }
            }
            token = page.metadata.r#continue;
            if token.is_empty() {
                return Ok(found);
            }
        }
        tracing::warn!("agent: Kubernetes has more than {PAGES_MAX} pages of pods; set a selector");
        Ok(found)
    }
}

impl Discover for Kubernetes {
    fn name(&self) -> &'static str {
        "Kubernetes"
    }

    fn addresses(&self) -> BoxFuture<'_, Result<Vec<Found>, DiscoverError>> {
        Box::pin(search(self.name(), self.list()))
    }
}

#[derive(Deserialize)]
struct Page {
    #[serde(default)]
    metadata: Metadata,
    items: Option<Vec<Pod>>,
}

/// The metadata of a list or of a pod.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Metadata {
    name: String,
    annotations: BTreeMap<String, String>,
    r#continue: String,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Pod {
    metadata: Metadata,
    spec: Spec,
    status: Status,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Spec {
    containers: Vec<Container>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Container {
    ports: Vec<Port>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Port {
    name: String,
    container_port: u16,
    host_port: u16,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Status {
    phase: String,
    conditions: Vec<Condition>,
    #[serde(rename = "podIP")]
    pod_ip: String,
    #[serde(rename = "hostIP")]
    host_ip: String,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Condition {
    r#type: String,
    status: String,
}

impl Pod {
    /// Returns the address to join, or why there is none.
    fn address(&self, host_network: bool) -> Result<Found, &'static str> {
        let status = &self.status;
        if status.phase != "Running" {
            return Err("it is not running");
        }
        if status.conditions.iter().any(|it| it.r#type == "Ready" && it.status != "True") {
            return Err("it is not ready");
        }
        let ip = if host_network { &status.host_ip } else { &status.pod_ip };
        let ip: IpAddr = ip.parse().map_err(|_| "it has no IP address")?;
        let annotation = self.metadata.annotations.get(PORT_ANNOTATION).filter(|it| !it.is_empty());
        let port = annotation.map(|text| {
            let ports = self.spec.containers.iter().flat_map(|container| &container.ports);
            let named = ports.filter(|port| port.name == *text);
            let numbers =
                named.map(|it| if host_network { it.host_port } else { it.container_port });
            let port = numbers.chain(text.parse().ok()).find(|port| *port != 0);
            port.ok_or("its annotation auto-join-port names no port")
        });
        Ok(Found { host: JoinHost::Ip(ip), port: port.transpose()? })
    }
}

#[cfg(test)]
mod tests;
