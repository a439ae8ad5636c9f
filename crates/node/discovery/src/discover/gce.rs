//! Discovers instances of Google Compute Engine by tag.
//!
//! The project comes from the configuration, or from the instance's metadata service. Credentials
//! come from the configured file, or else from the default chain of Google's tools
//! ([`cloud::google`]). If the file of the environment is refused, the chain is followed without it.
//!
//! The Compute Engine API on `zones.list` and `instances.list`: a page has up to 500 entries and
//! may be empty, and it is the last one only if it has no `nextPageToken`. Instances in networks
//! without IPv4 have no `networkIP`. The parameter `fields` selects parts of the response
//! ("API performance tips", Partial response).

use std::net::IpAddr;
use std::path::PathBuf;

use cloud::google::{Environment, TokenSource};
use cloud::http::{
    ErrorDetails, HttpClient, PAGE_SIZE_MAX, into_text, percent_encode, send_with_retries,
};
use cloud::{Error, Secret, Variables};
use futures::future::BoxFuture;
use futures::stream::{self, StreamExt as _};
use http::Method;
use serde::Deserialize;
use serde::de::DeserializeOwned;

use super::{
    Discover, DiscoverError, Found, Options, OptionsError, RETRY_PERIOD, is_refusal, search,
    search_without,
};

/// The options under `retry_join_gce`.
pub(super) const OPTIONS: &[&str] =
    &["credentials_file", "project_name", "tag_value", "zone_pattern"];

/// The number of entries in a page.
const PAGE_ENTRIES: usize = 200;

/// The number of pages that a search reads of each list.
const PAGES_MAX: usize = 250;

/// The fields of [`Instance`]. A whole instance has up to 512 KB of metadata, such as its startup script.
const INSTANCE_FIELDS: &str = "name,status,tags/items,networkInterfaces(networkIP,ipv6Address)";

/// The number of zones that are queried concurrently. There are more than a hundred.
const ZONES_AT_ONCE: usize = 8;

/// The OAuth scope, with read access only.
const SCOPE: &str = "https://www.googleapis.com/auth/compute.readonly";

const API: &str = "GCE";
const METADATA: &str = "the GCE metadata service";

/// The search criteria and credentials.
#[derive(Debug, Clone)]
pub struct Config {
    /// The project; empty for that of this machine.
    pub project_name: String,
    /// The pattern of the zones' names; `None` for all zones.
    pub zone_pattern: Option<regex::Regex>,
    /// The tag of the instances.
    pub tag_value: String,
    /// The credentials file; `None` for the default credentials.
    pub credentials_file: Option<PathBuf>,
}

impl PartialEq for Config {
    fn eq(&self, other: &Self) -> bool {
        let pattern = |config: &Self| config.zone_pattern.as_ref().map(ToString::to_string);
        self.project_name == other.project_name
            && pattern(self) == pattern(other)
            && self.tag_value == other.tag_value
            && self.credentials_file == other.credentials_file
    }
}

impl Eq for Config {}

/// The group of the options in the configuration.
const GROUP: &str = "retry_join_gce";

impl Config {
    /// Parses the configured options.
    pub(super) fn read(options: &Options<'_>) -> Result<Option<super::Config>, OptionsError> {
        let invalid = |option, reason| OptionsError::Value { group: GROUP, option, reason };
        let option = |name| options.get(name).copied().filter(|text| !text.is_empty());
        let Some(tag_value) = option("tag_value") else {
            return Ok(None);
        };
        let project_name = option("project_name").unwrap_or_default();
        if !project_name.is_empty() && !is_name(project_name) {
            return Err(invalid("project_name", format!("invalid project name {project_name:?}")));
        }
        let zone_pattern = option("zone_pattern").map(|pattern| {
            // The pattern must match the whole name.
            regex::RegexBuilder::new(&format!("^(?:{pattern})$"))
                .size_limit(1 << 20)
                .build()
                .map_err(|_| {
                    invalid("zone_pattern", format!("invalid regular expression {pattern:?}"))
                })
        });
        Ok(Some(super::Config::Gce(Self {
            project_name: project_name.to_owned(),
            zone_pattern: zone_pattern.transpose()?,
            tag_value: tag_value.to_owned(),
            credentials_file: option("credentials_file").map(PathBuf::from),
        })))
    }
}

/// Whether a project or zone name is valid as part of a path. Legacy project names contain a
/// domain.
fn is_name(text: &str) -> bool {
    (1..=128).contains(&text.len())
        && !text.contains("..")
        && text.bytes().all(|b| {
            b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'-' || b == b'.' || b == b':'
        })
}

/// The GCE provider.
#[derive(Debug)]
pub struct Gce {
    config: Config,
    api_url: String,
    environment: Environment,
}

impl Gce {
    /// Creates the provider. `variables` is the environment, with endpoints and default
    /// credentials.
    pub fn new(config: Config, variables: &Variables) -> Self {
        let api_url = variables.get("CLOUDSDK_API_ENDPOINT_OVERRIDES_COMPUTE");
        // Google's tools include the version in this URL, and we append it ourselves.
        let api_url = api_url.map(|url| {
            let url = url.trim_end_matches('/');
            url.strip_suffix("/compute/v1").unwrap_or(url).to_owned()
        });
        Self {
            config,
            api_url: api_url.unwrap_or_else(|| "https://compute.googleapis.com".to_owned()),
            environment: Environment::from_env(&|name| variables.get(name)),
        }
    }
}

impl Discover for Gce {
    fn name(&self) -> &'static str {
        "GCE"
    }

    fn addresses(&self) -> BoxFuture<'_, Result<Vec<Found>, DiscoverError>> {
        let attempt = async { Search { of: self, http: HttpClient::default() }.run().await };
        Box::pin(search(self.name(), attempt))
    }
}

/// A search in progress.
struct Search<'a> {
    of: &'a Gce,
    http: HttpClient,
}

impl Search<'_> {
    async fn run(&self) -> Result<Vec<IpAddr>, DiscoverError> {
        let project = self.project().await?;
        let environment = &self.of.environment;
        let file = &self.of.config.credentials_file;
        let is_of_environment = file.is_none() && environment.named_file.is_some();
        match self.find(&project, TokenSource::new(environment.clone(), file.clone())).await {
            Err(error) if is_of_environment && is_refusal(&error) => {
                let rest = Environment { named_file: None, ..environment.clone() };
                let second = Box::pin(self.find(&project, TokenSource::new(rest, None)));
                Ok(search_without("GOOGLE_APPLICATION_CREDENTIALS", error, second).await?)
            }
            found => Ok(found?),
        }
    }

    /// Searches the zones of the project as this identity.
    async fn find(&self, project: &str, identity: TokenSource) -> Result<Vec<IpAddr>, Error> {
        let token = identity.token(&self.http, SCOPE).await?.value;
        let zones: Vec<Zone> =
            self.list(&format!("projects/{project}/zones"), "name", &token).await?;
        let wanted =
            zones.into_iter().map(|zone| zone.name).filter(|zone| is_name(zone)).filter(|zone| {
                let pattern = self.of.config.zone_pattern.as_ref();
                pattern.is_none_or(|pattern| pattern.is_match(zone))
            });
        let answers: Vec<(String, Result<Vec<IpAddr>, Error>)> = stream::iter(wanted)
            .map(async |zone| {
                let found = self.zone(project, &zone, &token).await;
                (zone, found)
            })
            .buffered(ZONES_AT_ONCE)
            .collect()
            .await;
        // The failure of one zone doesn't affect the others.
        let mut addresses = Vec::new();
        let mut failed = None;
        for (zone, found) in answers {
            match found {
                Ok(found) => addresses.extend(found),
                Err(error) => failed = Some((zone, error)),
            }
        }
        match failed {
            Some((_, error)) if addresses.is_empty() => Err(error),
            Some((zone, error)) => {
                tracing::warn!("agent: cannot list the instances in GCE zone {zone}: {error}");
                Ok(addresses)
            }
            None => Ok(addresses),
        }
    }

    /// Returns the configured project, or that of this instance.
    async fn project(&self) -> Result<String, Error> {
        if !self.of.config.project_name.is_empty() {
            return Ok(self.of.config.project_name.clone());
        }
        let environment = &self.of.environment;
        let answer = environment.metadata(&self.http, "project/project-id").await?;
        let project = into_text(METADATA, answer)?;
        if is_name(&project) {
            Ok(project)
        } else {
            Err(Error::Malformed { service: METADATA, reason: "invalid project id".to_owned() })
        }
    }

    /// Returns the addresses of the running instances with the tag in a zone.
    async fn zone(&self, project: &str, zone: &str, token: &Secret) -> Result<Vec<IpAddr>, Error> {
        let path = format!("projects/{project}/zones/{zone}/instances");
        let instances: Vec<Instance> = self.list(&path, INSTANCE_FIELDS, token).await?;
        let mut addresses = Vec::new();
        for instance in instances {
            let carries_tag = instance.tags.items.contains(&self.of.config.tag_value);
            if instance.status != "RUNNING" || !carries_tag {
                continue;
            }
            match instance.address() {
                Some(address) => addresses.push(address),
                None => tracing::warn!(
                    "agent: GCE instance {:?} has no internal address",
                    instance.name
                ),
            }
        }
        Ok(addresses)
    }

    /// Requests all pages of a list, with these fields of each entry.
    async fn list<T: DeserializeOwned>(
        &self,
        path: &str,
        fields: &str,
        token: &Secret,
    ) -> Result<Vec<T>, Error> {
        let base = self.of.api_url.trim_end_matches('/');
        let malformed = |error: String| Error::Malformed { service: API, reason: error };
        let fields = percent_encode(&format!("items({fields}),nextPageToken"));
        let mut items = Vec::new();
        let mut page_token = String::new();
        for _ in 0..PAGES_MAX {
            let mut url =
                format!("{base}/compute/v1/{path}?fields={fields}&maxResults={PAGE_ENTRIES}");
            if !page_token.is_empty() {
                url.push_str(&format!("&pageToken={}", percent_encode(&page_token)));
            }
            let request = self.http.request(API, Method::GET, &url)?.bearer_auth(token.reveal());
            let answer =
                send_with_retries(API, request, PAGE_SIZE_MAX, refusal, RETRY_PERIOD).await?;
            let page: Page<T> =
                serde_json::from_slice(&answer).map_err(|error| malformed(error.to_string()))?;
            items.extend(page.items);
            page_token = page.next_page_token;
            if page_token.is_empty() {
                return Ok(items);
            }
        }
        Err(malformed(format!("more than {PAGES_MAX} pages")))
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", bound = "T: DeserializeOwned")]
struct Page<T> {
    #[serde(default = "Vec::new")]
    items: Vec<T>,
    #[serde(default)]
    next_page_token: String,
}

#[derive(Deserialize)]
struct Zone {
    name: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Instance {
    #[serde(default)]
    name: String,
    #[serde(default)]
    status: String,
    #[serde(default)]
    tags: Tags,
    #[serde(default)]
    network_interfaces: Vec<Interface>,
}

#[derive(Default, Deserialize)]
struct Tags {
    #[serde(default)]
    items: Vec<String>,
}

impl Instance {
    /// Returns the internal address of the first interface: IPv4, or IPv6 if it has no other.
    fn address(&self) -> Option<IpAddr> {
        let interface = self.network_interfaces.first()?;
        let mut addresses = [&interface.network_ip, &interface.ipv6_address].into_iter();
        addresses.find_map(|address| address.parse().ok())
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Interface {
    #[serde(rename = "networkIP", default)]
    network_ip: String,
    #[serde(default)]
    ipv6_address: String,
}

/// Returns the error code of a response: the nested reason, or else the status.
fn refusal(body: &[u8]) -> ErrorDetails {
    let body: serde_json::Value = serde_json::from_slice(body).unwrap_or_default();
    let error = &body["error"];
    let code = [&error["errors"][0]["reason"], &error["status"]]
        .into_iter()
        .find_map(|word| word.as_str());
    (code.unwrap_or_default().to_owned(), String::new())
}

#[cfg(test)]
mod tests;
