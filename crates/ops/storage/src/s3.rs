//! Amazon S3 and compatible stores: endpoints, credentials and server-side encryption.

use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

use cloud::aws::{self, Endpoint, Hosts, Provider, Service, Sts};
use jiff::Timestamp;
use model::backup::{Cloud, StoreLocation};
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey};
use object_store::client::HttpConnector as _;

use self::service::S3Connector;
use self::signer::Signer;
use crate::bucket::no_retries;
use crate::http::{self, parse_endpoint};
use crate::parameters::Parameter;
use crate::{Bucket, EnvLookup, Parameters, StoreError, Timeouts, Versioned};

mod credentials;
mod service;
mod signer;

/// Amazon S3 or a compatible store.
///
/// Empty settings are looked up as the AWS CLI does: in the environment (`AWS_…`), in the files in `~/.aws`, and in the role of the
/// container or machine.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct S3 {
    /// The region; required for Amazon S3.
    pub region: String,
    /// The bucket.
    pub bucket: String,
    /// The prefix of keys.
    pub key_prefix: String,
    /// The access key id; requires the secret access key.
    pub access_key_id: String,
    /// The secret access key.
    pub secret_access_key: String,
    /// The session token of temporary credentials.
    pub session_token: String,
    /// The `http://` or `https://` URL of a store other than Amazon S3.
    pub endpoint: String,
    /// Whether the bucket is part of the path instead of the host name. It always is where the host name can't contain it.
    pub force_path_style: bool,
    /// Whether the store encrypts objects with its own keys.
    pub server_side_encryption: bool,
    /// Whether the store encrypts objects with KMS.
    pub enable_kms: bool,
    /// The KMS key; empty for the default one.
    pub kms_key: String,
    /// A single key for all snapshots, each of which replaces the last; empty for a new key each.
    pub static_snapshot_name: String,
    /// A role to assume, with the other credentials or with a web identity token.
    pub role_arn: String,
    /// The session name for the role.
    pub role_session_name: String,
    /// The file with the web identity token for the role.
    pub web_identity_token_file: String,
    /// The STS endpoint, if it isn't the region's.
    pub sts_endpoint: String,
    /// The endpoint of the instance metadata service, if it isn't the default one.
    pub iam_endpoint: String,
    /// The parameters of its URL.
    pub parameters: Parameters,
}

pub(crate) const PARAMETERS: &[Parameter] = &[
    Parameter { name: "region", expected: "a name such as eu-west-1", is_valid: aws::is_region },
    Parameter { name: "profile", expected: "the name of a profile", is_valid: |_| true },
    Parameter::ENDPOINT,
    Parameter {
        name: "path_style",
        expected: "true or false",
        is_valid: |it| it.parse::<bool>().is_ok(),
    },
    Parameter {
        name: "sse",
        expected: "AES256 or aws:kms",
        is_valid: |it| matches!(it, "AES256" | "aws:kms"),
    },
    Parameter::word("kms_key"),
    Parameter {
        name: "as_of",
        expected: "a time with its zone, such as 2027-01-12T09:14:00Z",
        is_valid: |it| it.parse::<Timestamp>().is_ok(),
    },
];

/// The variables with other credentials than those of a profile. As in the AWS CLI, a profile that is named outranks them.
const OTHER_CREDENTIALS: [&str; 6] = [
    "AWS_ACCESS_KEY_ID",
    "AWS_ACCESS_KEY",
    "AWS_SECRET_ACCESS_KEY",
    "AWS_SECRET_KEY",
    "AWS_ROLE_ARN",
    "AWS_WEB_IDENTITY_TOKEN_FILE",
];

impl fmt::Debug for S3 {
    /// Without the credentials.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("S3")
            .field("region", &self.region)
            .field("bucket", &self.bucket)
            .field("key_prefix", &self.key_prefix)
            .field("endpoint", &self.endpoint)
            .finish_non_exhaustive()
    }
}

/// The default session name.
const SESSION_NAME: &str = "consul-snapshot";

impl S3 {
    /// Returns the settings and the environment with the parameters in their place.
    fn resolved<'a>(
        &'a self,
        environment: EnvLookup<'a>,
    ) -> (Self, impl Fn(&str) -> Option<String>) {
        let (mut it, parameters) = (self.clone(), &self.parameters);
        parameters.apply("region", &mut it.region);
        parameters.apply("endpoint", &mut it.endpoint);
        parameters.apply("kms_key", &mut it.kms_key);
        if let Some(kind) = parameters.get("kms_key").map(|_| "aws:kms").or(parameters.get("sse")) {
            (it.server_side_encryption, it.enable_kms) = (true, kind == "aws:kms");
        }
        // Few services of one's own have a subdomain for each bucket.
        let path_style =
            parameters.get("path_style").or(parameters.get("endpoint").map(|_| "true"));
        it.force_path_style &= path_style.is_none();
        let profile = parameters.get("profile");
        if profile.is_some() {
            let Self {
                access_key_id, secret_access_key, role_arn, web_identity_token_file, ..
            } = &mut it;
            [access_key_id, secret_access_key, role_arn, web_identity_token_file]
                .into_iter()
                .for_each(String::clear);
        }
        let environment = move |name: &str| match name {
            "AWS_S3_FORCE_PATH_STYLE" if path_style.is_some() => path_style.map(str::to_owned),
            "AWS_PROFILE" if profile.is_some() => profile.map(str::to_owned),
            _ if profile.is_some() && OTHER_CREDENTIALS.contains(&name) => None,
            _ => environment(name),
        };
        (it, environment)
    }

    pub(super) fn describe(&self, environment: EnvLookup<'_>) -> StoreLocation {
        let (it, environment) = self.resolved(environment);
        let region = it.endpoints(&environment).map(|it| it.address.region).unwrap_or_default();
        let endpoint = self.parameters.get("endpoint");
        StoreLocation::bucket(Cloud::S3(region), &self.bucket, &self.key_prefix, endpoint)
    }

    /// Returns the time whose versions are read in place of the current ones.
    pub fn as_of(&self) -> Option<Timestamp> {
        self.parameters.get("as_of")?.parse().ok()
    }

    /// Opens the bucket. With a static name, keys begin at its root.
    pub(super) fn open(
        &self,
        environment: EnvLookup<'_>,
        timeouts: Timeouts,
    ) -> Result<Bucket, StoreError> {
        self.connect(environment, timeouts).map(|(bucket, ..)| bucket)
    }

    /// Opens the bucket with all versions of its objects, without sending a request.
    ///
    /// # Errors
    /// [`StoreError::Settings`] if the settings are invalid.
    pub fn open_versioned(
        &self,
        environment: EnvLookup<'_>,
        timeouts: Timeouts,
    ) -> Result<Versioned, StoreError> {
        let (bucket, connector, url) = self.connect(environment, timeouts)?;
        let client = connector.connect(&http::options(&url)).map_err(StoreError::settings)?;
        Ok(Versioned::new(bucket, client, url))
    }

    /// Returns the bucket, what signs its requests, and its URL.
    fn connect(
        &self,
        environment: EnvLookup<'_>,
        timeouts: Timeouts,
    ) -> Result<(Bucket, S3Connector, String), StoreError> {
        if self.bucket.is_empty() {
            return Err(StoreError::settings("S3 requires a bucket"));
        }
        if self.parameters.get("sse") == Some("AES256") && self.parameters.get("kms_key").is_some()
        {
            return Err(StoreError::settings("the parameter kms_key excludes sse=AES256"));
        }
        let description = self.describe(environment);
        let (it, environment) = self.resolved(environment);
        let Endpoints { address, is_virtual_hosted, sts } = it.endpoints(&environment)?;
        let connector =
            http::Connector { timeouts, ca_bundle: sts.ca_bundle.clone(), adapter: None };
        let credentials = Provider::new(credentials::credential_source(&it, &environment)?, sts);
        let (endpoint, region) = (address.endpoint.clone(), address.region.clone());
        let url = format!("{endpoint}/{}", if is_virtual_hosted { "" } else { &it.bucket });
        let connector = S3Connector(connector, Arc::new(Signer::new(credentials, address)));
        let mut builder = AmazonS3Builder::new()
            .with_client_options(http::options(&endpoint))
            .with_retry(no_retries())
            .with_region(region)
            .with_bucket_name(&it.bucket)
            .with_endpoint(endpoint)
            .with_virtual_hosted_style_request(is_virtual_hosted)
            // Objects are removed one by one, and not every store supports bulk deletion.
            .with_config(AmazonS3ConfigKey::DisableBulkDelete, "true")
            // The connector signs. Without keys, the library would set up its own search for credentials.
            .with_skip_signature(true)
            .with_access_key_id("unused")
            .with_secret_access_key("unused")
            .with_http_connector(connector.clone());
        if it.enable_kms || it.server_side_encryption {
            let kind = if it.enable_kms { "aws:kms" } else { "AES256" };
            builder = with_encryption_option(builder, "aws_server_side_encryption", kind)?;
        }
        if it.enable_kms && !it.kms_key.is_empty() {
            builder = with_encryption_option(builder, "aws_sse_kms_key_id", &it.kms_key)?;
        }
        let store = builder.build().map_err(StoreError::settings)?;
        let is_static = !crate::bucket::path(&it.static_snapshot_name)?.as_ref().is_empty();
        let prefix = if is_static { "" } else { &it.key_prefix };
        Ok((Bucket::new(Arc::new(store), prefix, description, timeouts)?, connector, url))
    }

    fn endpoints(&self, environment: EnvLookup<'_>) -> Result<Endpoints, StoreError> {
        let given = |setting: &str, names: &[&str]| {
            let setting = Some(setting.to_owned()).filter(|setting| !setting.is_empty());
            setting.or_else(|| names.iter().find_map(|name| environment(name)))
        };
        let own_setting = given(&self.endpoint, &["AWS_S3_ENDPOINT"]);
        let found = match &own_setting {
            Some(url) => Endpoint::Named(url.clone()),
            None => aws::endpoint(Service::S3, environment).map_err(StoreError::settings)?,
        };
        let region = given(&self.region, &["AWS_REGION", "AWS_DEFAULT_REGION"]);
        let (region, hosts) = match found {
            // The region of a profile applies only to the profile's provider.
            Endpoint::Named(_) => (region, None),
            Endpoint::OfProfile(_) => (region.or_else(|| aws::region(environment)), None),
            Endpoint::Amazon(hosts) => (region.or_else(|| aws::region(environment)), Some(hosts)),
        };
        if region.is_none() && hosts.is_some() {
            return Err(StoreError::settings(
                "S3 requires a region, or the endpoint of another store; set AWS_REGION, or append ?region=NAME",
            ));
        }
        // Other stores use this region by default.
        let region = region.unwrap_or_else(|| "us-east-1".to_owned());
        let mut sts = Sts::for_region(&region, environment);
        if !self.sts_endpoint.is_empty() {
            sts.endpoint = Ok(parse_endpoint(&self.sts_endpoint)?.into());
        }
        let mut endpoint = parse_endpoint(&found.url(&region).map_err(StoreError::settings)?)?;
        let in_path = self.force_path_style
            || match environment("AWS_S3_FORCE_PATH_STYLE") {
                Some(value) => value == "true" || value == "1",
                // HashiCorp's snapshot agent has this setting, and puts the bucket into the host name.
                None if own_setting.is_some() => false,
                None => found.has_bucket_in_path(environment),
            };
        let is_host = !in_path && supports_virtual_host(&endpoint, &self.bucket);
        if is_host {
            let host = endpoint.host_str().unwrap_or_default();
            let host = format!("{}.{host}", self.bucket);
            endpoint.set_host(Some(&host)).map_err(StoreError::settings)?;
        }
        let endpoint = endpoint.as_str().trim_end_matches('/').to_owned();
        let address = Address { region, endpoint, hosts };
        Ok(Endpoints { address, is_virtual_hosted: is_host, sts })
    }
}

/// The endpoints of the bucket and of STS.
#[derive(Debug)]
struct Endpoints {
    address: Address,
    /// Whether the bucket is part of the host name.
    is_virtual_hosted: bool,
    sts: Sts,
}

/// Where the settings say that a bucket is.
#[derive(Debug)]
struct Address {
    region: String,
    endpoint: String,
    /// Amazon's hosts in all regions, if the endpoint is one of them.
    hosts: Option<Hosts>,
}

/// Returns whether the bucket can be a subdomain of the endpoint. IP addresses and single-label names have no subdomains, and
/// wildcard certificates don't match a bucket with dots.
fn supports_virtual_host(endpoint: &reqwest::Url, bucket: &str) -> bool {
    let host = endpoint.host_str().unwrap_or_default();
    let is_address = host.starts_with('[') || host.parse::<IpAddr>().is_ok();
    let is_label = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
    host.contains('.') && !is_address && bucket.bytes().all(is_label)
}

fn with_encryption_option(
    builder: AmazonS3Builder,
    key: &str,
    value: &str,
) -> Result<AmazonS3Builder, StoreError> {
    // The library has no public constants for these options.
    let key: AmazonS3ConfigKey = key.parse().map_err(StoreError::settings)?;
    Ok(builder.with_config(key, value))
}

#[cfg(test)]
mod tests;
