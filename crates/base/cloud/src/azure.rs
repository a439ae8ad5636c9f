//! Access tokens of Azure managed identities, for virtual machines, containers and functions.
//!
//! "How to use managed identities for Azure resources on an Azure VM to acquire an access token" and "Use managed identities
//! for App Service".

mod credential;

use std::collections::HashMap;
use std::time::Duration;

use bytes::Bytes;
use http::{Method, Request};
use reqsign_azure_storage::{Credential as Fetched, ImdsCredentialProvider};
use reqsign_core::StaticEnv;
use serde_json::Value;

use crate::http::{ErrorDetails, HttpClient, RESPONSE_SIZE_MAX, send};
use crate::{EnvLookup, Error, Expiring, Secret, library};

pub use credential::{Credential, Proof};

const SERVICE: &str = crate::error::AZURE_METADATA;

/// The managed identity of this machine, and the endpoint that issues its tokens.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ManagedIdentity {
    endpoint: String,
    /// The secret that App Service requires in a header.
    secret: Option<Secret>,
    client_id: Option<String>,
}

impl ManagedIdentity {
    /// Returns the identity that the environment describes, or else that of the virtual machine.
    pub fn from_env(environment: EnvLookup<'_>, client_id: Option<String>) -> Self {
        let endpoint = environment("IDENTITY_ENDPOINT");
        Self {
            endpoint: endpoint.unwrap_or_else(|| {
                "http://169.254.169.254/metadata/identity/oauth2/token".to_owned()
            }),
            secret: environment("IDENTITY_HEADER").map(Secret::new),
            client_id,
        }
    }

    /// Returns the id that selects one of the machine's identities.
    pub fn client_id(&self) -> Option<&str> {
        self.client_id.as_deref()
    }

    /// Requests a token for `resource`, such as `https://storage.azure.com`.
    ///
    /// # Errors
    /// If there is no such service or no such identity.
    pub async fn token(&self, resource: &str) -> Result<Expiring<Secret>, Error> {
        let mut provider = ImdsCredentialProvider::new().with_resource(resource);
        // The library takes the client and App Service only from variables.
        let mut envs = HashMap::new();
        envs.extend(self.client_id.clone().map(|id| ("AZURE_CLIENT_ID".to_owned(), id)));
        if let Some(secret) = &self.secret {
            envs.insert("IDENTITY_ENDPOINT".to_owned(), self.endpoint.clone());
            envs.insert("IDENTITY_HEADER".to_owned(), secret.reveal().to_owned());
        } else {
            provider = provider.with_endpoint(&self.endpoint);
        }
        let context = library::context().with_env(StaticEnv { home_dir: None, envs });
        let http = HttpClient::default();
        let fetched = library::fetch(provider, context, |it| ask(&http, it)).await;
        fetched.and_then(access_token).map_err(|error| {
            error.context(
                "no credentials are configured, and this machine provides none; set them in the settings or the \
                 environment",
            )
        })
    }
}

/// Sends a request of the library to the managed identity service, with the retries that Azure asks for.
async fn ask(http: &HttpClient, request: Request<Bytes>) -> Result<Vec<u8>, Error> {
    let url = request.uri().to_string();
    let mut tried = 0;
    loop {
        let ours = library::with_content(http.local_request(SERVICE, Method::GET, &url)?, &request);
        tried += 1;
        match send(SERVICE, ours, RESPONSE_SIZE_MAX, error_details).await {
            Err(error) if tried <= retries(&error) => tokio::time::sleep(backoff(tried)).await,
            answer => return answer,
        }
    }
}

/// Returns how often to retry a request that failed with this error.
///
/// The service returns 404 and 410 during an update, 410 for up to 70 seconds. 429 and 5xx are to be retried five times
/// ("Error handling" and "Retry guidance" in the first of the two documents).
fn retries(reason: &Error) -> u32 {
    match reason.status() {
        Some(410) => 8,
        Some(404 | 429 | 500..=599) => 5,
        // If the service is unreachable, this isn't an Azure machine.
        _ => 0,
    }
}

/// Returns the delay before the next attempt: 1, 2, 4, 8 and then 16 seconds, so 31 for five retries and 79 for eight.
fn backoff(tried: u32) -> Duration {
    Duration::from_secs(1 << (tried - 1).min(4))
}

fn access_token(fetched: Fetched) -> Result<Expiring<Secret>, Error> {
    match fetched {
        Fetched::BearerToken { token, expires_in } => library::token(&token, expires_in),
        Fetched::SharedKey { .. } | Fetched::SasToken { .. } => {
            Err(Error::Credentials("the response has no access token".to_owned()))
        }
    }
}

/// `{"error": "invalid_request", "error_description": "Identity not found"}`.
fn error_details(body: &[u8]) -> ErrorDetails {
    let body: Value = serde_json::from_slice(body).unwrap_or_default();
    let text = |name: &str| body[name].as_str().unwrap_or_default().to_owned();
    (text("error"), text("error_description"))
}

#[cfg(test)]
mod tests {
    use fakes::http::{MockServer, Response};

    use super::*;
    use crate::Variables;

    fn at(service: &MockServer) -> ManagedIdentity {
        let url = format!("{}/metadata/identity/oauth2/token", service.url());
        let variables =
            Variables::from([("IDENTITY_ENDPOINT", &url[..]), ("IDENTITY_HEADER", "hello")]);
        ManagedIdentity::from_env(&|name| variables.get(name), Some("me".to_owned()))
    }

    const TOKEN: &str =
        r#"{"access_token": "t", "expires_on": "32503680000", "token_type": "Bearer"}"#;

    #[tokio::test]
    async fn retries_while_the_service_is_updating() {
        let service = MockServer::start_counting(|request, before| {
            assert_eq!(request.header("x-identity-header"), "hello");
            assert!(request.target.ends_with(
                "/token?api-version=2019-08-01&resource=https%3A%2F%2Fstorage.azure.com&client_id=me"
            ));
            match before {
                0 => Response::status(404, ""),
                _ => Response::status(200, TOKEN),
            }
        });
        let token = at(&service).token("https://storage.azure.com").await.unwrap();
        assert_eq!(token.value.reveal(), "t");
        assert!(token.expires_in.unwrap().as_secs() > 1 << 30);
    }

    #[tokio::test]
    async fn an_unknown_identity_is_not_retried() {
        let service = MockServer::start(|_| {
            let refusal =
                r#"{"error": "invalid_request", "error_description": "Identity not found"}"#;
            Response::status(400, refusal)
        });
        let reason = at(&service).token("r").await.unwrap_err().to_string();
        assert!(reason.ends_with("status 400: invalid_request: Identity not found"), "{reason}");
        assert_eq!(service.requests().len(), 1);
    }

    /// The documentation asks for at least 70 seconds.
    #[test]
    fn retries_are_bounded() {
        let refused = |status| Error::Status {
            service: SERVICE,
            status,
            code: String::new(),
            reason: String::new(),
        };
        let period = |status| {
            let delays = (1..=retries(&refused(status))).map(backoff);
            delays.sum::<Duration>().as_secs()
        };
        assert_eq!(period(410), 79);
        for status in [404, 429, 500, 503] {
            assert_eq!(period(status), 31);
        }
        assert_eq!(period(403), 0);
    }

    #[tokio::test]
    async fn a_virtual_machine_gets_a_token_with_its_expiry() {
        for (answer, expected) in [
            (r#"{"access_token": "t", "expires_on": "1000"}"#, Some(Duration::ZERO)),
            (r#"{"access_token": "t", "expires_on": 1000}"#, Some(Duration::ZERO)),
            (r#"{"access_token": "a b", "expires_on": 1000}"#, None),
        ] {
            let service = MockServer::start(move |_| Response::status(200, answer));
            let identity = ManagedIdentity { secret: None, ..at(&service) };
            let token = identity.token("r").await;
            assert_eq!(token.ok().and_then(|it| it.expires_in), expected, "{answer}");
            assert_eq!(service.requests()[0].header("metadata"), "true");
        }
    }
}
