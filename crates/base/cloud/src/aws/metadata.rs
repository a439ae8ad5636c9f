//! The instance metadata service (IMDS) of EC2: version 2, and version 1 as a fallback.
//!
//! "Use the Instance Metadata Service" (EC2 User Guide). The fallback follows botocore (`utils.py`, `IMDSFetcher`).

use std::time::Duration;

use bytes::Bytes;
use http::{Method, Request};
use reqsign_aws_v4::IMDSv2CredentialProvider;
use tokio::sync::OnceCell;

use super::Credentials;
use super::region::setting;
use crate::http::{
    HttpClient, REQUEST_TIMEOUT, RESPONSE_SIZE_MAX, into_text, no_error_details, send,
};
use crate::{EnvLookup, Error, Expiring, Secret, is_visible_ascii, library};

const SERVICE: &str = crate::error::EC2_METADATA;

/// The timeout for a session token (`metadata_service_timeout` of the AWS tools).
///
/// With the default hop limit of 1 this response never reaches a container, while other responses do.
const TOKEN_TIMEOUT: Duration = Duration::from_secs(1);

/// The location of the metadata service and the versions that may be used.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MetadataService {
    /// The base URL, without a trailing slash.
    pub endpoint: String,
    /// Whether version 1, which has no session tokens, may be used.
    pub allows_v1: bool,
}

impl MetadataService {
    /// Returns the service at `endpoint` or else as the environment describes it; `None` if the environment disables it.
    pub fn from_env(environment: EnvLookup<'_>, endpoint: Option<&str>) -> Option<Self> {
        let is = |value: Option<String>, expected: &str| {
            value.is_some_and(|value| value.trim().eq_ignore_ascii_case(expected))
        };
        if is(environment("AWS_EC2_METADATA_DISABLED"), "true") {
            return None;
        }
        let named = |variable, key| setting(environment, &[variable], key);
        let mode = || {
            named("AWS_EC2_METADATA_SERVICE_ENDPOINT_MODE", "ec2_metadata_service_endpoint_mode")
        };
        let v1_disabled = named("AWS_EC2_METADATA_V1_DISABLED", "ec2_metadata_v1_disabled");
        let endpoint = endpoint
            .map(str::to_owned)
            .or_else(|| named("AWS_EC2_METADATA_SERVICE_ENDPOINT", "ec2_metadata_service_endpoint"))
            .unwrap_or_else(|| match is(mode(), "ipv6") {
                true => "http://[fd00:ec2::254]".to_owned(),
                false => "http://169.254.169.254".to_owned(),
            });
        Some(Self {
            endpoint: endpoint.trim_end_matches('/').to_owned(),
            allows_v1: !is(v1_disabled, "true"),
        })
    }

    /// Starts a session.
    pub fn session<'a>(&'a self, http: &'a HttpClient) -> Session<'a> {
        Session { metadata: self, http, token: OnceCell::new() }
    }
}

/// A series of requests with one session token.
#[derive(Debug)]
pub struct Session<'a> {
    metadata: &'a MetadataService,
    http: &'a HttpClient,
    /// `None` if the service has no tokens.
    token: OnceCell<Option<Secret>>,
}

impl Session<'_> {
    /// Returns the region of this instance.
    ///
    /// # Errors
    /// If the request fails or the response has no valid region.
    pub async fn region(&self) -> Result<String, Error> {
        let region = match self.get("/latest/meta-data/placement/region").await {
            // Older metadata services provide only the availability zone, which is the region and a letter.
            Err(Error::Status { status: 404, .. }) => {
                let zone = self.get("/latest/meta-data/placement/availability-zone").await?;
                zone.trim_end_matches(|c: char| c.is_ascii_lowercase()).to_owned()
            }
            answer => answer?,
        };
        if super::is_region(&region) {
            Ok(region)
        } else {
            Err(Error::Malformed { service: SERVICE, reason: "no valid region".to_owned() })
        }
    }

    /// Returns the credentials of the instance's role.
    ///
    /// # Errors
    /// If the request fails or the instance has no role.
    pub async fn credentials(&self) -> Result<Expiring<Credentials>, Error> {
        let provider = IMDSv2CredentialProvider::new();
        match library::fetch(provider, library::context(), |it| self.answer(it)).await {
            Ok(fetched) => super::provider::expiring(SERVICE, fetched),
            Err(Error::Status { status: 404, .. }) => {
                Err(Error::Credentials("this instance has no IAM role".to_owned()))
            }
            Err(error) => Err(error),
        }
    }

    /// Answers a request of the library from this session's endpoint, with this session's token.
    ///
    /// The library would give up if the response with a token doesn't arrive, as in a container.
    async fn answer(&self, request: Request<Bytes>) -> Result<Vec<u8>, Error> {
        if request.method() == Method::PUT {
            return Ok(Vec::new());
        }
        Ok(self.get(request.uri().path()).await?.into_bytes())
    }

    /// Requests a path and returns the trimmed response.
    ///
    /// # Errors
    /// If the request fails.
    pub async fn get(&self, path: &str) -> Result<String, Error> {
        let token = self.token.get_or_try_init(|| self.optional_token()).await?;
        match self.get_with_token(path, token.as_ref()).await {
            // The service requires a token after all, and was slow or busy.
            Err(reason) if reason.status() == Some(401) && token.is_none() => {
                match self.token(REQUEST_TIMEOUT).await {
                    Ok(token) => self.get_with_token(path, Some(&token)).await,
                    Err(busy @ Error::Status { .. }) if busy.is_transient() => Err(busy),
                    Err(_) => Err(reason.context(
                        "a session token is required, but the response with it doesn't arrive; for containers set the instance's \
                         HttpPutResponseHopLimit to 2",
                    )),
                }
            }
            answer => answer,
        }
    }

    async fn get_with_token(&self, path: &str, token: Option<&Secret>) -> Result<String, Error> {
        let url = format!("{}{path}", self.metadata.endpoint);
        let mut request = self.http.local_request(SERVICE, Method::GET, &url)?;
        if let Some(token) = token {
            request = request.header("x-aws-ec2-metadata-token", token.reveal());
        }
        let answer = crate::http::send_with_retries(
            SERVICE,
            request,
            RESPONSE_SIZE_MAX,
            no_error_details,
            // If the service is unreachable, this isn't an EC2 instance.
            TOKEN_TIMEOUT,
        );
        into_text(SERVICE, answer.await?)
    }

    /// Requests a session token; `None` if the service gives none and version 1 is allowed.
    async fn optional_token(&self) -> Result<Option<Secret>, Error> {
        match self.token(TOKEN_TIMEOUT).await {
            Ok(token) => Ok(Some(token)),
            // The request was malformed, so it must not fall back to version 1.
            Err(cause) if cause.status() == Some(400) => Err(cause),
            Err(_) if self.metadata.allows_v1 => Ok(None),
            Err(cause) => Err(cause
                .context("AWS_EC2_METADATA_V1_DISABLED disables requests without a session token")),
        }
    }

    /// Requests a session token.
    async fn token(&self, timeout: Duration) -> Result<Secret, Error> {
        let url = format!("{}/latest/api/token", self.metadata.endpoint);
        let request = self
            .http
            .local_request(SERVICE, Method::PUT, &url)?
            .header("x-aws-ec2-metadata-token-ttl-seconds", "60");
        let sent = send(SERVICE, request, RESPONSE_SIZE_MAX, no_error_details);
        let Ok(answer) = tokio::time::timeout(timeout, sent).await else {
            let reason = format!("no token within {} s", timeout.as_secs());
            return Err(Error::Unreachable { service: SERVICE, reason });
        };
        let token = into_text(SERVICE, answer?)?;
        if !is_visible_ascii(&token) {
            return Err(Error::Malformed { service: SERVICE, reason: "no token".to_owned() });
        }
        Ok(Secret::new(token))
    }
}
