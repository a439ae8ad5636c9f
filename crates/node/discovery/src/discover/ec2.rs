//! Discovers instances of Amazon EC2 by tag.
//!
//! The region comes from the configuration, the instance's metadata service, or the environment.
//! Credentials come from the configuration, or else from the default chain of Amazon's tools
//! ([`cloud::aws`]). If EC2 refuses the keys of the environment, the chain is followed without them.
//!
//! The EC2 API Reference on `DescribeInstances`: a page has up to 1000 instances and may be empty,
//! and it is the last one only if it has no `nextToken`. Instances in subnets without IPv4 have no
//! `privateIpAddress`. Requests above the rate limit fail with `RequestLimitExceeded` and should be
//! retried later.

use std::net::IpAddr;

use cloud::aws::{self, Credentials, MetadataService, Provider, Service, Signer, Source, Sts};
use cloud::http::{ErrorDetails, HttpClient, PAGE_SIZE_MAX, send_with_retries};
use cloud::{Error, Variables, xml};
use futures::future::BoxFuture;

use super::{
    Discover, DiscoverError, Found, Options, OptionsError, RETRY_PERIOD, Secret, is_refusal,
    search, search_without,
};

/// The options under `retry_join_ec2`.
pub(super) const OPTIONS: &[&str] =
    &["access_key_id", "addr_type", "region", "secret_access_key", "tag_key", "tag_value"];

/// The number of instances in a page. EC2 can't leave out fields, and an instance with many interfaces has tens of kilobytes.
const PAGE_INSTANCES: &str = "200";

/// The number of pages that a search reads.
const PAGES_MAX: usize = 250;

const API: &str = "EC2";

/// The variables with the keys of the environment.
const KEY_VARIABLES: [&str; 4] =
    ["AWS_ACCESS_KEY_ID", "AWS_ACCESS_KEY", "AWS_SECRET_ACCESS_KEY", "AWS_SECRET_KEY"];

/// The search criteria and credentials.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Config {
    /// The region; empty for that of this machine.
    pub region: String,
    /// The key of the instances' tag.
    pub tag_key: String,
    /// The value of the instances' tag.
    pub tag_value: String,
    /// The configured access key id and secret access key.
    pub credentials: Option<(String, Secret)>,
    /// Which address of each instance is joined.
    pub address_type: AddressType,
}

/// A kind of address of an instance.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AddressType {
    /// The private IPv4 address, or else the IPv6 address.
    Private,
    /// The public IPv4 address.
    PublicV4,
    /// The IPv6 address.
    PublicV6,
}

/// The group of the options in the configuration.
const GROUP: &str = "retry_join_ec2";

impl Config {
    /// Parses the configured options.
    pub(super) fn read(options: &Options<'_>) -> Result<Option<super::Config>, OptionsError> {
        let invalid = |option, reason| OptionsError::Value { group: GROUP, option, reason };
        let option = |name| options.get(name).copied().filter(|text| !text.is_empty());
        let (tag_key, tag_value) = match (option("tag_key"), option("tag_value")) {
            (Some(key), Some(value)) => (key.to_owned(), value.to_owned()),
            (None, None) => return Ok(None),
            _ => return Err(OptionsError::IncompleteTag),
        };
        let region = option("region").unwrap_or_default();
        if !region.is_empty() && !aws::is_region(region) {
            return Err(invalid("region", format!("invalid region {region:?}")));
        }
        let credentials = match (option("access_key_id"), option("secret_access_key")) {
            (Some(id), Some(secret)) => {
                if !is_header_text(id) {
                    return Err(invalid("access_key_id", "invalid access key id".to_owned()));
                }
                Some((id.to_owned(), Secret::new(secret)))
            }
            (None, None) => None,
            _ => {
                return Err(OptionsError::IncompletePair(
                    GROUP,
                    "access_key_id",
                    "secret_access_key",
                ));
            }
        };
        let address_type = match option("addr_type") {
            None | Some("private_v4") => AddressType::Private,
            Some("public_v4") => AddressType::PublicV4,
            Some("public_v6") => AddressType::PublicV6,
            Some(_) => {
                return Err(invalid(
                    "addr_type",
                    "expected private_v4, public_v4 or public_v6".to_owned(),
                ));
            }
        };
        Ok(Some(super::Config::Ec2(Self {
            address_type,
            region: region.to_owned(),
            tag_key,
            tag_value,
            credentials,
        })))
    }
}

fn is_header_text(text: &str) -> bool {
    !text.is_empty() && text.len() <= 4096 && text.bytes().all(|b| (0x21..0x7f).contains(&b))
}

/// The EC2 provider.
#[derive(Debug)]
pub struct Ec2 {
    config: Config,
    variables: Variables,
}

impl Ec2 {
    /// Creates the provider. `variables` is the environment, with endpoints and default
    /// credentials.
    pub fn new(config: Config, variables: Variables) -> Self {
        Self { config, variables }
    }
}

impl Discover for Ec2 {
    fn name(&self) -> &'static str {
        "EC2"
    }

    fn addresses(&self) -> BoxFuture<'_, Result<Vec<Found>, DiscoverError>> {
        let attempt = async { Search { of: self, http: HttpClient::default() }.run().await };
        Box::pin(search(self.name(), attempt))
    }
}

/// A search in progress.
struct Search<'a> {
    of: &'a Ec2,
    http: HttpClient,
}

impl Search<'_> {
    async fn run(&self) -> Result<Vec<IpAddr>, DiscoverError> {
        let region = self.region().await?;
        let url = aws::endpoint(Service::Ec2, &|name| self.of.variables.get(name))?.url(&region)?;
        let is_configured = self.of.config.credentials.is_some();
        let variable = KEY_VARIABLES.into_iter().find(|name| self.of.variables.get(name).is_some());
        match (self.list(&url, &region, &[]).await, variable) {
            (Err(error), Some(variable)) if !is_configured && is_refusal(&error) => {
                let second = Box::pin(self.list(&url, &region, &KEY_VARIABLES));
                Ok(search_without(variable, error, second).await?)
            }
            (found, _) => Ok(found?),
        }
    }

    /// Requests all pages, with the credentials that the chain finds without the `ignored` variables.
    async fn list(&self, url: &str, region: &str, ignored: &[&str]) -> Result<Vec<IpAddr>, Error> {
        let credentials = self.credentials(region, ignored).await?;
        let mut addresses = Vec::new();
        let mut next = None;
        for _ in 0..PAGES_MAX {
            let page = self.page(url, region, &credentials, next.as_deref()).await?;
            addresses.extend(page.addresses);
            next = page.next;
            if next.is_none() {
                return Ok(addresses);
            }
        }
        Err(malformed(format!("more than {PAGES_MAX} pages")))
    }

    /// Returns the configured region, that of this instance, or that of the environment.
    async fn region(&self) -> Result<String, Error> {
        if !self.of.config.region.is_empty() {
            return Ok(self.of.config.region.clone());
        }
        let environment = |name: &str| self.of.variables.get(name);
        let named = || aws::region(&environment).filter(|region| aws::is_region(region));
        match MetadataService::from_env(&environment, None) {
            Some(metadata) => match metadata.session(&self.http).region().await {
                Ok(region) => Ok(region),
                Err(error) => named().ok_or_else(|| {
                    error.context("no region is configured, and the metadata service returned none")
                }),
            },
            None => named().ok_or_else(|| {
                Error::Credentials(
                    "no region is configured, and AWS_EC2_METADATA_DISABLED prevents reading it from the metadata service"
                        .to_owned(),
                )
            }),
        }
    }

    async fn credentials(&self, region: &str, ignored: &[&str]) -> Result<Credentials, Error> {
        let environment =
            |name: &str| self.of.variables.get(name).filter(|_| !ignored.contains(&name));
        let keys = self.of.config.credentials.as_ref();
        let settings = aws::Settings {
            keys: keys.map(|(id, secret)| Credentials {
                access_key_id: id.clone(),
                secret_access_key: secret.clone(),
                session_token: None,
            }),
            ..aws::Settings::default()
        };
        let source = Source::resolve(&settings, &environment)?;
        let provider = Provider::new(source, Sts::for_region(region, &environment));
        Ok(provider.credentials().await?.as_ref().clone())
    }

    /// Requests a page of the running instances with the tag.
    async fn page(
        &self,
        url: &str,
        region: &str,
        credentials: &Credentials,
        next: Option<&str>,
    ) -> Result<Page, Error> {
        let tag = format!("tag:{}", self.of.config.tag_key);
        let mut fields = vec![
            ("Action", "DescribeInstances"),
            ("Version", "2016-11-15"),
            ("Filter.1.Name", tag.as_str()),
            ("Filter.1.Value.1", self.of.config.tag_value.as_str()),
            ("Filter.2.Name", "instance-state-name"),
            ("Filter.2.Value.1", "running"),
            ("MaxResults", PAGE_INSTANCES),
        ];
        if let Some(next) = next {
            fields.push(("NextToken", next));
        }
        let signer = Signer { credentials, region, service: "ec2" };
        let request = aws::query_request(&self.http, API, url, &fields, Some(signer)).await?;
        let answer = send_with_retries(API, request, PAGE_SIZE_MAX, refusal, RETRY_PERIOD).await?;
        parse_page(&answer, self.of.config.address_type)
            .map_err(|error| malformed(error.to_string()))
    }
}

fn malformed(error: String) -> Error {
    Error::Malformed { service: API, reason: error }
}

/// A response to `DescribeInstances`.
#[derive(Debug, Default, PartialEq, Eq)]
struct Page {
    addresses: Vec<IpAddr>,
    next: Option<String>,
}

/// The relevant fields of an instance.
#[derive(Default)]
struct Instance {
    id: String,
    state: String,
    private: Option<IpAddr>,
    public: Option<IpAddr>,
    v6: Option<IpAddr>,
}

impl Instance {
    /// Returns the address to join if the instance runs.
    fn address(&self, address_type: AddressType) -> Option<IpAddr> {
        if !self.state.is_empty() && self.state != "running" {
            return None;
        }
        let (address, kind) = match address_type {
            AddressType::Private => (self.private.or(self.v6), "private"),
            AddressType::PublicV4 => (self.public, "public IPv4"),
            AddressType::PublicV6 => (self.v6, "IPv6"),
        };
        if address.is_none() {
            tracing::warn!("agent: EC2 instance {:?} has no {kind} address", self.id);
        }
        address
    }
}

fn parse_page(xml: &[u8], address_type: AddressType) -> Result<Page, xml::XmlError> {
    let mut page = Page::default();
    let mut instance = Instance::default();
    xml::for_each_element(xml, |path, text| {
        let path: Vec<&str> = path.iter().map(String::as_str).collect();
        match path[..] {
            ["nextToken"] if !text.is_empty() => page.next = Some(text.to_owned()),
            ["reservationSet", "item", "instancesSet", "item", ref field @ ..] => match field {
                ["instanceId"] => text.clone_into(&mut instance.id),
                ["instanceState", "name"] => text.clone_into(&mut instance.state),
                ["privateIpAddress"] => instance.private = text.parse().ok(),
                ["ipAddress"] => instance.public = text.parse().ok(),
                ["ipv6Address"]
                | ["networkInterfaceSet", "item", "ipv6AddressesSet", "item", "ipv6Address"] => {
                    instance.v6 = instance.v6.or_else(|| text.parse().ok())
                }
                // The end of an instance.
                [] => {
                    page.addresses.extend(instance.address(address_type));
                    instance = Instance::default();
                }
                _ => {}
            },
            _ => {}
        }
    })?;
    Ok(page)
}

/// Returns the error code of a response. The message is dropped, because it may quote the request.
fn refusal(body: &[u8]) -> ErrorDetails {
    (xml::error_details(body).0, String::new())
}

/// Fuzzes the parsers of responses.
pub(crate) fn fuzz(bytes: &[u8]) {
    let _ = parse_page(bytes, AddressType::Private);
    let _ = refusal(bytes);
}

#[cfg(test)]
mod tests;
