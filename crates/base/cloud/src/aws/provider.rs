//! Fetches credentials from their source on demand and refreshes them before they expire.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::{BoxFuture, FutureExt as _};
use http::{Method, Request};
use reqsign_aws_v4::{Credential, ECSCredentialProvider};
use serde::Deserialize;

use super::chain::{Authorization, Container};
use super::{Credentials, Source, Sts};
use crate::http::{HttpClient, RESPONSE_SIZE_MAX, no_error_details, send_with_retries};
use crate::{CredentialCache, Error, Expiring, Secret, command, library, read_file};

const SERVICE: &str = "the container's credentials service";

/// How long to retry transient errors of the container's credentials service.
const RETRY_PERIOD: Duration = Duration::from_secs(10);

/// The timeout of a `credential_process`. The AWS SDK for Go uses the same; other SDKs have none.
const PROCESS_TIMEOUT: Duration = Duration::from_secs(60);

/// Provides the current credentials of a source.
#[derive(Debug)]
pub struct Provider {
    source: Source,
    sts: Sts,
    current: CredentialCache<Credentials>,
}

impl Provider {
    /// Creates a provider without sending a request; roles are assumed at `sts`.
    pub fn new(source: Source, sts: Sts) -> Self {
        Self { source, sts, current: CredentialCache::default() }
    }

    /// Returns valid credentials.
    ///
    /// # Errors
    /// If the source provides none.
    pub async fn credentials(&self) -> Result<Arc<Credentials>, Error> {
        self.current
            .get(async {
                let http = HttpClient::trusting(self.sts.ca_bundle.clone());
                self.fetch(&http, &self.source).await
            })
            .await
    }

    fn fetch<'a>(
        &'a self,
        http: &'a HttpClient,
        source: &'a Source,
    ) -> BoxFuture<'a, Result<Expiring<Credentials>, Error>> {
        async move {
            match source {
                Source::Keys(keys) => Ok(Expiring {
                    value: keys.clone(),
                    expires_in: None,
                }),
                Source::AssumedRole { role, base: with } => {
                    let own = self.fetch(http, with).await?;
                    self.sts.assume_role(http, role, &own.value).await
                }
                Source::WebIdentity { role, file } => {
                    self.sts.assume_role_with_web_identity(http, role, file).await
                }
                Source::Process { profile, line } => {
                    let failed = |reason: String| {
                        Error::Credentials(format!(
                            "credential_process of profile {profile:?}: {reason}"
                        ))
                    };
                    let output = command::run(line, &[], PROCESS_TIMEOUT)
                        .await
                        .map_err(|reason| failed(reason.to_string()))?;
                    parse_output(&output).map_err(|reason| failed(reason.to_string()))
                }
                Source::Container(container) => fetch_from_container(http, container).await,
                Source::Instance(metadata) => {
                    metadata.session(http).credentials().await.map_err(|reason| {
                        reason.context(
                            "no credentials are configured, and this machine provides none; set them in the \
                             settings or the environment",
                        )
                    })
                }
            }
        }
        .boxed()
    }
}

async fn fetch_from_container(
    http: &HttpClient,
    container: &Container,
) -> Result<Expiring<Credentials>, Error> {
    let mut provider = ECSCredentialProvider::new().with_endpoint(&container.url);
    match &container.authorization {
        None => {}
        Some(Authorization::Value(value)) => {
            provider = provider.with_auth_token(value.reveal().trim());
        }
        Some(Authorization::File(file)) => {
            let text = read_file(file).map_err(|error| {
                Error::Credentials(format!(
                    "cannot read the container's authorization token in {}: {error}",
                    file.display()
                ))
            })?;
            provider = provider.with_auth_token(text.trim());
        }
    }
    let send = |request: Request<Bytes>| async move {
        let ours = http.local_request(SERVICE, Method::GET, &container.url)?;
        let ours = library::with_content(ours, &request);
        send_with_retries(SERVICE, ours, RESPONSE_SIZE_MAX, no_error_details, RETRY_PERIOD).await
    };
    match library::fetch(provider, library::context(), send).await {
        Ok(fetched) => expiring(SERVICE, fetched),
        Err(error @ Error::Credentials(_)) => Err(error.context(SERVICE)),
        Err(error) => Err(error),
    }
}

/// Converts the credentials that the library has fetched from `source`.
pub(super) fn expiring(source: &str, fetched: Credential) -> Result<Expiring<Credentials>, Error> {
    let value = Credentials {
        access_key_id: fetched.access_key_id,
        secret_access_key: Secret::new(fetched.secret_access_key),
        session_token: fetched.session_token.filter(|token| !token.is_empty()).map(Secret::new),
    };
    Ok(Expiring {
        value: value.validated(source)?,
        expires_in: fetched.expires_in.map(library::time_until),
    })
}

/// Parses the output of a `credential_process` ("Process credential provider").
///
/// The library's provider splits a command line differently from the AWS CLI, and hides the program's error output.
fn parse_output(output: &[u8]) -> Result<Expiring<Credentials>, Error> {
    #[derive(Deserialize)]
    #[serde(rename_all = "PascalCase")]
    struct Printed {
        version: u32,
        access_key_id: String,
        secret_access_key: String,
        session_token: Option<String>,
        expiration: Option<String>,
    }
    let wrong = |reason: &str| Error::Credentials(reason.to_owned());
    let printed: Printed = serde_json::from_slice(output).map_err(|_| {
        wrong("its output is not JSON with Version, AccessKeyId and SecretAccessKey")
    })?;
    if printed.version != 1 {
        return Err(wrong("its output has an unsupported Version: expected 1"));
    }
    let fetched = Credential {
        access_key_id: printed.access_key_id,
        secret_access_key: printed.secret_access_key,
        session_token: printed.session_token,
        expires_in: printed.expiration.and_then(|text| text.parse().ok()),
    };
    let lease = expiring("its output", fetched)?;
    match lease.expires_in {
        Some(Duration::ZERO) => Err(wrong("its credentials have expired")),
        _ => Ok(lease),
    }
}

#[cfg(test)]
mod tests;
