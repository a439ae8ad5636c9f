//! Access tokens for Google Cloud, from Application Default Credentials (ADC).
//!
//! The order is that of "How Application Default Credentials works": the file that `GOOGLE_APPLICATION_CREDENTIALS` names, the
//! file of the gcloud CLI, the service account of the machine. If a file exists but can't be used, the search ends with an
//! error: the machine's service account would be another account.

mod external;
mod file;

use std::path::{Path, PathBuf};
use std::time::Duration;

use bytes::Bytes;
use http::{Method, Request};
use reqsign_google::{Credential, VmMetadataCredentialProvider};
use serde::Deserialize;

use crate::http::{HttpClient, RESPONSE_SIZE_MAX, no_error_details, send_with_retries};
use crate::{EnvLookup, Error, Expiring, Secret, Variables, library, read_file};

const METADATA_SERVICE: &str = crate::error::GCE_METADATA;
const METADATA_ROOT: &str = "/computeMetadata/v1/";

/// Google's token endpoint for users and service accounts.
const TOKEN_URL: &str = "https://oauth2.googleapis.com/token";

/// How long to retry transient errors.
const RETRY_PERIOD: Duration = Duration::from_secs(10);

/// The endpoints and credential files that the environment defines.
#[derive(Debug, Clone)]
pub struct Environment {
    /// The base URLs of the metadata service, in the order in which they are tried.
    pub metadata_urls: Vec<String>,
    /// The token endpoint for user credentials and service accounts.
    pub token_url: String,
    /// The file that `GOOGLE_APPLICATION_CREDENTIALS` names.
    pub named_file: Option<PathBuf>,
    /// The file that the gcloud CLI writes, which may be missing.
    pub home_file: Option<PathBuf>,
    /// The environment variables for external accounts.
    pub variables: Variables,
}

impl Environment {
    /// Reads the environment variables that Google's own tools use.
    pub fn from_env(environment: EnvLookup<'_>) -> Self {
        let tools = environment("CLOUDSDK_CONFIG")
            .map(PathBuf::from)
            .or_else(|| environment("HOME").map(|home| PathBuf::from(home).join(".config/gcloud")));
        let hosts =
            match environment("GCE_METADATA_HOST").or_else(|| environment("GCE_METADATA_ROOT")) {
                Some(host) => vec![host],
                // Containers with their own name servers can't resolve the name.
                None => vec![
                    "metadata.google.internal".to_owned(),
                    environment("GCE_METADATA_IP").unwrap_or_else(|| "169.254.169.254".to_owned()),
                ],
            };
        Self {
            metadata_urls: hosts.iter().map(|host| format!("http://{host}")).collect(),
            token_url: TOKEN_URL.to_owned(),
            named_file: environment("GOOGLE_APPLICATION_CREDENTIALS").map(PathBuf::from),
            home_file: tools.map(|folder| folder.join("application_default_credentials.json")),
            variables: Variables::capture(environment, external::VARIABLES),
        }
    }

    /// Requests an attribute from the metadata service.
    ///
    /// # Errors
    /// If the service is unreachable or doesn't have the attribute.
    pub async fn metadata(&self, http: &HttpClient, fact: &str) -> Result<Vec<u8>, Error> {
        let mut last = Error::Unreachable {
            service: METADATA_SERVICE,
            reason: "no address is configured".to_owned(),
        };
        for url in &self.metadata_urls {
            let url = format!("{}{METADATA_ROOT}{fact}", url.trim_end_matches('/'));
            let request = http
                .local_request(METADATA_SERVICE, Method::GET, &url)?
                .header("metadata-flavor", "Google");
            match send_with_retries(
                METADATA_SERVICE,
                request,
                RESPONSE_SIZE_MAX,
                no_error_details,
                RETRY_PERIOD,
            )
            .await
            {
                // An address that has accepted the connection says more than one that hasn't.
                Err(Error::Unreachable { .. }) if matches!(last, Error::Interrupted { .. }) => {}
                Err(cause @ (Error::Unreachable { .. } | Error::Interrupted { .. })) => {
                    last = cause
                }
                answer => return answer,
            }
        }
        Err(last)
    }
}

/// Provides access tokens for an account.
#[derive(Debug, Clone)]
pub struct TokenSource {
    environment: Environment,
    /// The configured file, which must exist.
    file: Option<PathBuf>,
}

impl TokenSource {
    /// Uses the credentials in `file`, or else those that the environment defines.
    pub fn new(environment: Environment, file: Option<PathBuf>) -> Self {
        let file = file.or_else(|| environment.named_file.clone());
        Self { environment, file }
    }

    /// Returns the credentials file in use; `None` for the machine's service account.
    pub fn file(&self) -> Option<&Path> {
        let home = self.environment.home_file.as_ref();
        let file = self.file.as_ref().or(home.filter(|path| path.exists()));
        file.map(PathBuf::as_path)
    }

    /// Requests a token for `scope`. The file is read each time.
    ///
    /// # Errors
    /// If the credentials can't be used or the request fails.
    pub async fn token(&self, http: &HttpClient, scope: &str) -> Result<Expiring<Secret>, Error> {
        let Some(path) = self.file() else {
            return self.of_machine(http, scope).await;
        };
        let what = || format!("cannot use the credentials in {}", wire::secrets::shown_path(path));
        let wrong = |reason: String| Error::Credentials(reason).context(what());
        let text = read_file(path).map_err(|reason| wrong(reason.to_string()))?;
        let fetched = file::fetch(&text, scope, http, &self.environment).await;
        fetched.and_then(access_token).map_err(|reason| match reason {
            Error::Credentials(_) => reason.context(what()),
            reason => reason,
        })
    }

    async fn of_machine(&self, http: &HttpClient, scope: &str) -> Result<Expiring<Secret>, Error> {
        // The library knows only one address of the service, so its host is left out.
        let send = |request: Request<Bytes>| async move {
            let target = request.uri().path_and_query().map_or("", |it| it.as_str());
            self.environment.metadata(http, target.trim_start_matches(METADATA_ROOT)).await
        };
        let provider = VmMetadataCredentialProvider::new().with_scope(scope);
        let fetched = library::fetch(provider, library::context(), send).await;
        fetched.and_then(access_token).map_err(|reason| match reason {
            Error::Credentials(_) => reason.context(METADATA_SERVICE),
            reason => reason,
        })
    }
}

fn access_token(fetched: Credential) -> Result<Expiring<Secret>, Error> {
    let token = fetched.token().cloned().unwrap_or_default();
    library::token(token.access_token(), token.expires_at())
}

/// Returns the text of a file of credentials if it is the key of a service account, which can sign requests without a token.
///
/// # Errors
/// If the file can't be read, or has no credentials.
pub fn service_account_key(path: &Path) -> std::io::Result<Option<Secret>> {
    #[derive(Deserialize)]
    struct Typed {
        r#type: String,
    }
    let text = read_file(path)?;
    // The errors of serde may quote the secret.
    let file = serde_json::from_str::<Typed>(&text)
        .map_err(|_| std::io::Error::other("expected a JSON object with a \"type\""))?;
    Ok((file.r#type == "service_account").then(|| Secret::new(text)))
}

#[cfg(test)]
mod tests;
