//! Exchanges a file of credentials for a token, through `reqsign`.

use bytes::Bytes;
use http::{Method, Request};
use reqsign_core::FileRead;
use reqsign_google::{
    Credential, ServiceAccount, ServiceAccountTokenCredentialProvider, StaticCredentialProvider,
};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::external::ExternalAccount;
use super::{Environment, RETRY_PERIOD, TOKEN_URL};
use crate::http::{
    ErrorDetails, HttpClient, RESPONSE_SIZE_MAX, no_error_details, send_with_retries, urlencode,
};
use crate::{Error, Secret, library};

const TOKEN_SERVICE: &str = "Google's token service";
const IAM_CREDENTIALS_SERVICE: &str = "Google's IAM credentials service";
const SUBJECT_SERVICE: &str = "the source of the external account's token";

/// Returns the token for the file with this text.
pub(super) async fn fetch(
    text: &str,
    scope: &str,
    http: &HttpClient,
    environment: &Environment,
) -> Result<Credential, Error> {
    let mut file: Value = serde_json::from_str(text).map_err(|_| unsupported())?;
    let mut services = Services { http, environment, workforce_user: None };
    let mut context = library::context();
    if file["type"] == "service_account" {
        let account: ServiceAccount = parse(&file)?;
        let url = account.token_uri().unwrap_or(&environment.token_url).to_owned();
        let provider = ServiceAccountTokenCredentialProvider::new(account).with_scope(scope);
        let provider = provider.with_token_uri(url).map_err(library::error)?;
        return library::fetch(provider, context, |it| services.send(it)).await;
    }
    let is_impersonated = file["type"] == "impersonated_service_account";
    let own = if is_impersonated { &mut file["source_credentials"] } else { &mut file };
    match own["type"].as_str() {
        Some("service_account" | "authorized_user") => {}
        Some("external_account") => {
            let account: ExternalAccount = parse(own)?;
            if let Some(content) = account.subject(http, &environment.variables).await? {
                own["credential_source"] = json!({"file": "subject", "format": account.format()});
                context = context.with_file_read(Subject(content));
            }
        }
        Some("external_account_authorized_user") => {
            services.workforce_user = Some(parse(own)?);
            own["type"] = "authorized_user".into();
        }
        _ => return Err(unsupported()),
    }
    let provider = StaticCredentialProvider::new(file.to_string()).with_scope(scope);
    library::fetch(provider, context, |it| services.send(it)).await
}

fn parse<T: DeserializeOwned>(file: &Value) -> Result<T, Error> {
    T::deserialize(file).map_err(|_| unsupported())
}

/// Replaces serde's errors, which quote the input and so may contain the secret.
fn unsupported() -> Error {
    Error::Credentials(
        "unsupported type or missing field; the supported types are service_account, authorized_user, external_account, \
         external_account_authorized_user and impersonated_service_account"
            .to_owned(),
    )
}

/// The only file that the library can read: the one with an external account's token.
#[derive(Debug)]
struct Subject(Secret);

impl FileRead for Subject {
    async fn file_read(&self, _: &str) -> reqsign_core::Result<Vec<u8>> {
        Ok(self.0.reveal().into())
    }
}

/// A signed-in user of a workforce identity pool.
///
/// The library lacks this type. It differs from `authorized_user` only in its request (google-auth-library-python,
/// `external_account_authorized_user.py`).
#[derive(Deserialize)]
struct WorkforceUser {
    token_url: String,
    client_id: String,
    client_secret: String,
    refresh_token: String,
}

impl WorkforceUser {
    fn request(&self, http: &HttpClient) -> Result<reqwest::RequestBuilder, Error> {
        let fields = [("grant_type", "refresh_token"), ("refresh_token", &self.refresh_token)];
        Ok(http
            .request(TOKEN_SERVICE, Method::POST, &self.token_url)?
            .header("content-type", "application/x-www-form-urlencoded")
            .basic_auth(&self.client_id, Some(&self.client_secret))
            .body(urlencode(&fields)))
    }
}

/// Sends the requests of the library.
struct Services<'a> {
    http: &'a HttpClient,
    environment: &'a Environment,
    workforce_user: Option<WorkforceUser>,
}

impl Services<'_> {
    async fn send(&self, request: Request<Bytes>) -> Result<Vec<u8>, Error> {
        let url = request.uri().to_string();
        let (service, details): (_, fn(&[u8]) -> ErrorDetails) = if request.method() == Method::GET
        {
            (SUBJECT_SERVICE, no_error_details)
        } else if url.ends_with(":generateAccessToken") {
            (IAM_CREDENTIALS_SERVICE, error_details)
        } else {
            (TOKEN_SERVICE, error_details)
        };
        let is_default = url == TOKEN_URL;
        let ours = match &self.workforce_user {
            Some(user) if is_default => user.request(self.http)?,
            _ => {
                let url = if is_default { &self.environment.token_url } else { &url };
                let ours = self.http.request(service, request.method().clone(), url)?;
                library::with_content(ours, &request)
            }
        };
        send_with_retries(service, ours, RESPONSE_SIZE_MAX, details, RETRY_PERIOD).await
    }
}

/// Parses an error response: `{"error": "code", "error_description": "…"}` from token services,
/// `{"error": {"status": "CODE", "message": "…"}}` from others.
fn error_details(body: &[u8]) -> ErrorDetails {
    let body: Value = serde_json::from_slice(body).unwrap_or_default();
    let error = &body["error"];
    let first = |texts: [&Value; 2]| {
        let found = texts.into_iter().find_map(Value::as_str);
        found.unwrap_or_default().to_owned()
    };
    (first([&error["status"], error]), first([&error["message"], &body["error_description"]]))
}
