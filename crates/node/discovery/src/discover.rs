//! Discovers the agents to join: queries a cloud, Kubernetes or DNS for their addresses.
//!
//! A provider consists of a file here, a line in [`PROVIDERS`], and a variant of [`Config`].
//! It keeps no state between two searches:
//! credentials expire, so each attempt begins with new ones. Responses are bounded in size and
//! requests in time. No secret appears in an error or in `Debug` output.

pub mod azure;
pub mod ec2;
pub mod gce;
pub mod k8s;
mod provider_string;
pub mod srv;

use std::collections::BTreeMap;
use std::fmt;
use std::net::IpAddr;
use std::time::Duration;

pub use cloud::Secret;
use cloud::Variables;
use futures::future::BoxFuture;
pub use provider_string::ProviderStringError;

use crate::join::{JoinAddress, JoinHost};

/// The timeout of a search, with all its requests.
pub const SEARCH_TIMEOUT: Duration = Duration::from_secs(60);

/// The number of addresses that a search returns. Further ones are dropped and logged, since any of
/// them will do.
pub const ADDRESSES_MAX: usize = 10_000;

/// A provider of agents' addresses.
pub trait Discover: fmt::Debug + Send + Sync {
    /// The name for log lines, such as `EC2`.
    fn name(&self) -> &'static str;

    /// Searches for the current addresses. An empty list is a valid result. Each call must search
    /// again.
    fn addresses(&self) -> BoxFuture<'_, Result<Vec<Found>, DiscoverError>>;
}

/// An agent that a provider has found.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Found {
    /// Its host.
    pub host: JoinHost,
    /// Its gossip port, if the provider knows it.
    pub port: Option<u16>,
}

impl Found {
    /// Returns the address to join, with `default` if the port is unknown.
    pub fn or_port(self, default: u16) -> JoinAddress {
        JoinAddress { host: self.host, port: self.port.unwrap_or(default) }
    }
}

impl From<IpAddr> for Found {
    fn from(ip: IpAddr) -> Self {
        Self { host: JoinHost::Ip(ip), port: None }
    }
}

/// The configured options of a provider: names and values, without the group.
pub type Options<'a> = BTreeMap<&'a str, &'a str>;

/// A supported provider.
#[derive(Debug, Clone, Copy)]
pub struct Provider {
    /// The group of its configuration keys, if it has any.
    pub group: Option<&'static str>,
    /// The name after `provider=` in a provider string.
    pub string_name: &'static str,
    /// The supported options.
    pub options: &'static [&'static str],
    /// Parses the options. `None` if they don't enable this provider.
    pub read: fn(&Options<'_>) -> Result<Option<Config>, OptionsError>,
}

/// Why the options of a provider are invalid. No text quotes a secret.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum OptionsError {
    /// Only one of the tag's key and value is set.
    #[error("tag key and value are both required for EC2 retry-join")]
    IncompleteTag,
    /// In the group with this name, only one of the two options is set.
    #[error("{0}: {1} and {2} must be set together")]
    IncompletePair(&'static str, &'static str, &'static str),
    /// The provider with this name needs these options.
    #[error("provider={0} needs {1}")]
    Missing(&'static str, &'static str),
    /// An option has an invalid value.
    #[error("{group}.{option}: {reason}")]
    Value {
        /// The name of the provider's options, such as `retry_join_ec2`.
        group: &'static str,
        /// The name of the option.
        option: &'static str,
        /// What is wrong with the value.
        reason: String,
    },
}

impl OptionsError {
    /// Replaces the name of the group.
    fn in_group(mut self, name: &'static str) -> Self {
        match &mut self {
            Self::IncompletePair(group, ..) | Self::Value { group, .. } => *group = name,
            Self::IncompleteTag | Self::Missing(..) => {}
        }
        self
    }
}

/// All providers.
pub const PROVIDERS: &[Provider] = &[
    Provider {
        group: Some("retry_join_ec2"),
        string_name: "aws",
        options: ec2::OPTIONS,
        read: ec2::Config::read,
    },
    Provider {
        group: Some("retry_join_gce"),
        string_name: "gce",
        options: gce::OPTIONS,
        read: gce::Config::read,
    },
    Provider {
        group: None,
        string_name: "azure",
        options: azure::OPTIONS,
        read: azure::Config::read,
    },
    Provider { group: None, string_name: "k8s", options: k8s::OPTIONS, read: k8s::Config::read },
    Provider { group: None, string_name: "srv", options: srv::OPTIONS, read: srv::Config::read },
];

/// The configuration of a search.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Config {
    /// Searches instances of Amazon EC2.
    Ec2(ec2::Config),
    /// Searches instances of Google Compute Engine.
    Gce(gce::Config),
    /// Searches network interfaces of Microsoft Azure.
    Azure(azure::Config),
    /// Searches pods of Kubernetes.
    Kubernetes(k8s::Config),
    /// Looks up SRV records.
    Srv(srv::Config),
}

impl Config {
    /// Creates the provider.
    ///
    /// Endpoints and default credentials come from the environment of this process.
    pub fn open(&self) -> Box<dyn Discover> {
        match self {
            Self::Ec2(config) => Box::new(ec2::Ec2::new(config.clone(), Variables::Process)),
            Self::Gce(config) => Box::new(gce::Gce::new(config.clone(), &Variables::Process)),
            Self::Azure(config) => Box::new(azure::Azure::new(config.clone(), Variables::Process)),
            Self::Kubernetes(config) => {
                Box::new(k8s::Kubernetes::new(config.clone(), Variables::Process))
            }
            Self::Srv(config) => Box::new(config.clone()),
        }
    }
}

/// Why a search failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum DiscoverError {
    /// The cloud does not respond, responds with an error, or there are no credentials for it.
    #[error(transparent)]
    Cloud(#[from] cloud::Error),
    /// A DNS lookup failed.
    #[error("cannot look up {name}: {reason}")]
    Lookup {
        /// The name.
        name: String,
        /// The cause.
        reason: String,
    },
    /// The search timed out.
    #[error("no result within {} seconds", SEARCH_TIMEOUT.as_secs())]
    Timeout,
}

/// How long a request is retried after transient errors. Searches are retried as well, and the
/// other addresses to join wait for them.
const RETRY_PERIOD: Duration = Duration::from_secs(10);

/// Runs a search with its timeout, and limits the number of addresses.
async fn search<T: Into<Found>>(
    name: &'static str,
    questions: impl Future<Output = Result<Vec<T>, DiscoverError>>,
) -> Result<Vec<Found>, DiscoverError> {
    let found = tokio::time::timeout(SEARCH_TIMEOUT, questions).await;
    let mut addresses = found.map_err(|_| DiscoverError::Timeout)??;
    if addresses.len() > ADDRESSES_MAX {
        tracing::warn!(
            "agent: {name} returned {} instances; using the first {ADDRESSES_MAX}",
            addresses.len()
        );
        addresses.truncate(ADDRESSES_MAX);
    }
    Ok(addresses.into_iter().map(Into::into).collect())
}

/// Returns whether the cloud doesn't know the credentials, or denies them the search.
fn is_refusal(error: &cloud::Error) -> bool {
    matches!(error.status(), Some(401 | 403)) && !error.is_transient()
}

/// Runs a second search, without the credentials of `variable` that were refused in the first.
///
/// The agent has one environment, so those may be meant only for the bucket of its backup.
async fn search_without(
    variable: &str,
    refusal: cloud::Error,
    second: BoxFuture<'_, Result<Vec<IpAddr>, cloud::Error>>,
) -> Result<Vec<IpAddr>, cloud::Error> {
    let found = second
        .await
        .map_err(|error| error.context(format!("with {variable}: {refusal}; without it")))?;
    tracing::info!("agent: searched without {variable}, since it was refused: {refusal}");
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn providers_read_their_options() {
        for provider in PROVIDERS {
            assert!(provider.group.is_none() || (provider.read)(&Options::new()) == Ok(None));
            assert!(provider.options.is_sorted());
        }
        let given = Options::from([("tag_key", "role"), ("tag_value", "consul")]);
        let config = (PROVIDERS[0].read)(&given).unwrap().unwrap();
        assert_eq!(config.open().name(), "EC2");
        let given = Options::from([("tag_value", "consul")]);
        let config = (PROVIDERS[1].read)(&given).unwrap().unwrap();
        assert_eq!(config.open().name(), "GCE");
    }

    #[tokio::test(start_paused = true)]
    async fn search_times_out() {
        let endless = search::<IpAddr>("X", std::future::pending());
        assert_eq!(endless.await, Err(DiscoverError::Timeout));
        let many = vec![IpAddr::from([10, 0, 0, 1]); ADDRESSES_MAX + 1];
        let cut = search("X", async { Ok(many) }).await.unwrap();
        assert_eq!(cut.len(), ADDRESSES_MAX);
    }
}
