//! Access tokens of Azure managed identities, for virtual machines, containers and functions.
//!
//! "How to use managed identities for Azure resources on an Azure VM to acquire an access token" and "Use managed identities
//! for App Service".

mod credential;

use std::time::Duration;

use http::Method;
use serde_json::Value;

use crate::http::{ErrorDetails, HttpClient, RESPONSE_SIZE_MAX, send, urlencode};
use crate::{EnvLookup, Error, Expiring, Secret, is_visible_ascii};

pub use credential::{Credential, Proof};

const SERVICE: &str = "the Azure managed identity service";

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

    /// Requests a token for `resource`, such as `https://storage.azure.com`.
    ///
    /// # Errors
    /// If there is no such service or no such identity.
    pub async fn token(&self, resource: &str) -> Result<Expiring<Secret>, Error> {
        let http = HttpClient::default();
        let mut fields = vec![("api-version", "2019-08-01"), ("resource", resource)];
        fields.extend(self.client_id.as_deref().map(|id| ("client_id", id)));
        let separator = if self.endpoint.contains('?') { '&' } else { '?' };
        let url = format!("{}{separator}{}", self.endpoint, urlencode(&fields));
        let mut tried = 0;
        loop {
            let mut request =
                http.local_request(SERVICE, Method::GET, &url)?.header("metadata", "true");
            if let Some(secret) = &self.secret {
                request = request.header("x-identity-header", secret.reveal());
            }
            tried += 1;
            match send(SERVICE, request, RESPONSE_SIZE_MAX, error_details).await {
                Ok(answer) => return parse_token(SERVICE, &answer),
                Err(error) if tried <= retries(&error) => {
                    tokio::time::sleep(backoff(tried)).await;
                }
                Err(error) => {
                    return Err(error.context(
                        "no credentials are configured, and this machine provides none; set them in the settings \
                         or the environment",
                    ));
                }
            }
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

fn parse_token(service: &'static str, answer: &[u8]) -> Result<Expiring<Secret>, Error> {
    let malformed = || Error::Malformed { service, reason: "no token".to_owned() };
    let answer: Value = serde_json::from_slice(answer).map_err(|_| malformed())?;
    let token = answer["access_token"].as_str().filter(|text| is_visible_ascii(text));
    // Both are sent either as a number or as a string.
    let number = |name: &str| match &answer[name] {
        Value::String(text) => text.parse().ok(),
        value => value.as_i64(),
    };
    let lasts = match (number("expires_on"), number("expires_in")) {
        (Some(at), _) => {
            jiff::Timestamp::from_second(at).ok().map(crate::credential_cache::time_until)
        }
        (None, Some(seconds)) => Some(Duration::from_secs(seconds.unsigned_abs())),
        (None, None) => None,
    };
    Ok(Expiring { value: Secret::new(token.ok_or_else(malformed)?), expires_in: lasts })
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

    const TOKEN: &str = r#"{"access_token": "t", "expires_in": "3600", "token_type": "Bearer"}"#;

    #[tokio::test]
    async fn retries_while_the_service_is_updating() {
        let service = MockServer::start_counting(|request, before| {
            assert_eq!(request.header("metadata"), "true");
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
        assert_eq!(token.expires_in, Some(Duration::from_secs(3600)));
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

    #[test]
    fn parses_token_expiry() {
        let lasts = |rest: &str| {
            let answer = format!(r#"{{"access_token": "t", {rest}}}"#);
            parse_token(SERVICE, answer.as_bytes()).unwrap().expires_in
        };
        assert_eq!(lasts(r#""expires_in": 60"#), Some(Duration::from_secs(60)));
        assert_eq!(lasts(r#""expires_on": "1000""#), Some(Duration::ZERO));
        assert!(lasts(r#""expires_on": 32503680000"#).unwrap().as_secs() > 1 << 30);
        assert!(parse_token(SERVICE, br#"{"access_token": "a b"}"#).is_err());
    }
}
