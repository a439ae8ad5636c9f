//! The token with which an external account proves its identity at another cloud or provider. `reqsign` exchanges it.
//!
//! "Workload identity federation with other clouds / providers" describes the files. Their use follows
//! google-auth-library-python (`aws.py` and `pluggable.py`), from which the library's own sources differ. For AWS it signs
//! `UNSIGNED-PAYLOAD` instead of the body, and doesn't percent-encode the token. It runs executables in a shell, hides their
//! reasons, and refuses an `id_token` for an account of the type `jwt`.

use std::path::{Path, PathBuf};
use std::time::Duration;

use http::Request;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::aws::{self, Credentials, MetadataService, Signer};
use crate::http::{HttpClient, percent_encode};
use crate::{Error, Secret, Variables, command, read_file};

/// The environment variables that external accounts use.
pub(super) const VARIABLES: &[&str] = &[
    "AWS_ACCESS_KEY_ID",
    "AWS_DEFAULT_REGION",
    "AWS_REGION",
    "AWS_SECRET_ACCESS_KEY",
    "AWS_SESSION_TOKEN",
    ALLOW_EXECUTABLES,
];

/// Executables are only run if this variable is `1`: otherwise write access to the credentials file would allow running any
/// program.
const ALLOW_EXECUTABLES: &str = "GOOGLE_EXTERNAL_ACCOUNT_ALLOW_EXECUTABLES";

/// An identity of another provider, and the source of its token.
#[derive(Deserialize)]
pub(super) struct ExternalAccount {
    audience: String,
    subject_token_type: String,
    credential_source: Source,
    service_account_impersonation_url: Option<String>,
}

/// The source of the provider's token: exactly one of `file`, `url`, `executable` and `environment_id` is set.
#[derive(Deserialize)]
struct Source {
    file: Option<PathBuf>,
    url: Option<String>,
    format: Option<Value>,
    executable: Option<Executable>,
    environment_id: Option<String>,
    region_url: Option<String>,
    regional_cred_verification_url: Option<String>,
}

#[derive(Deserialize)]
struct Executable {
    command: String,
    timeout_millis: Option<u64>,
    output_file: Option<PathBuf>,
}

impl ExternalAccount {
    /// Returns the text with the token; `None` for a URL, which the library requests.
    pub(super) async fn subject(
        &self,
        http: &HttpClient,
        variables: &Variables,
    ) -> Result<Option<Secret>, Error> {
        let source = &self.credential_source;
        if source.environment_id.is_some() {
            return self.aws_subject_token(http, variables).await.map(Some);
        }
        if let Some(executable) = &source.executable {
            return self.executable_subject_token(executable, variables).await.map(Some);
        }
        match (&source.file, &source.url) {
            (Some(file), None) => read_file(file).map(|it| Some(Secret::new(it))).map_err(|error| {
                Error::Credentials(format!("cannot read the token in {}: {error}", file.display()))
            }),
            (None, Some(_)) => Ok(None),
            _ => Err(Error::Credentials(
                "credential_source requires file, url, executable or environment_id; certificates are not supported"
                    .to_owned(),
            )),
        }
    }

    /// Returns the format of the text from [`Self::subject`].
    pub(super) fn format(&self) -> Value {
        let source = &self.credential_source;
        let of_file = source.format.clone().filter(|_| source.file.is_some());
        of_file.filter(|it| it["type"].is_string()).unwrap_or_else(|| json!({"type": "text"}))
    }

    /// Creates the subject token for AWS: a signed `GetCallerIdentity` request, which Google sends to AWS.
    async fn aws_subject_token(
        &self,
        http: &HttpClient,
        variables: &Variables,
    ) -> Result<Secret, Error> {
        let source = &self.credential_source;
        let wrong = |reason: &str| Error::Credentials(format!("credential_source: {reason}"));
        if source.environment_id.as_deref() != Some("aws1") {
            return Err(wrong("environment_id must be aws1"));
        }
        let var = |name| variables.get(name);
        let region =
            match (var("AWS_REGION").or_else(|| var("AWS_DEFAULT_REGION")), &source.region_url) {
                (Some(region), _) => region,
                (None, Some(url)) => {
                    let (metadata, path) = metadata(url)?;
                    let zone = metadata.session(http).get(&path).await?;
                    zone.trim_end_matches(|c: char| c.is_ascii_lowercase()).to_owned()
                }
                (None, None) => return Err(wrong("region_url or AWS_REGION must be set")),
            };
        if !aws::is_region(&region) {
            return Err(wrong("invalid region"));
        }
        let keys = var("AWS_ACCESS_KEY_ID").zip(var("AWS_SECRET_ACCESS_KEY"));
        let credentials = match (keys, &source.url) {
            (Some((access_key_id, secret)), _) => Credentials {
                access_key_id,
                secret_access_key: Secret::new(secret),
                session_token: var("AWS_SESSION_TOKEN").map(Secret::new),
            }
            .validated("the environment")?,
            (None, Some(url)) => {
                let (metadata, _) = metadata(url)?;
                let lease = metadata.session(http).credentials().await?;
                lease.value
            }
            (None, None) => return Err(wrong("url or AWS_ACCESS_KEY_ID must be set")),
        };
        let url = source.regional_cred_verification_url.as_deref();
        let url = url
            .ok_or_else(|| wrong("regional_cred_verification_url is missing"))?
            .replace("{region}", &region);
        if !url.starts_with("https://") {
            return Err(wrong("regional_cred_verification_url must be an https:// URL"));
        }
        let signer = Signer { credentials: &credentials, region: &region, service: "sts" };
        signed_caller_identity(&url, &self.audience, signer).await
    }

    /// Returns the token that an executable prints, or the cached one in its output file.
    async fn executable_subject_token(
        &self,
        executable: &Executable,
        environment: &Variables,
    ) -> Result<Secret, Error> {
        if environment.get(ALLOW_EXECUTABLES).as_deref() != Some("1") {
            return Err(Error::Credentials(format!(
                "executables are not allowed; set {ALLOW_EXECUTABLES} to 1 to allow it"
            )));
        }
        let file = executable.output_file.as_deref();
        let now = jiff::Timestamp::now().as_second();
        let known = file.and_then(|file| {
            let known: Value = serde_json::from_str(&read_file(file).ok()?).ok()?;
            known["expiration_time"].as_i64()?;
            parse_subject_token(&known, now).ok()
        });
        if let Some(token) = known {
            return Ok(token);
        }
        let file = file.map(Path::to_string_lossy).unwrap_or_default();
        let account = self.service_account_impersonation_url.as_deref();
        let account =
            account.and_then(|url| url.rsplit('/').next()?.split(':').next()).unwrap_or_default();
        let mut variables = vec![
            ("GOOGLE_EXTERNAL_ACCOUNT_AUDIENCE", &self.audience[..]),
            ("GOOGLE_EXTERNAL_ACCOUNT_TOKEN_TYPE", &self.subject_token_type),
            ("GOOGLE_EXTERNAL_ACCOUNT_INTERACTIVE", "0"),
            ("GOOGLE_EXTERNAL_ACCOUNT_REVOKE", "0"),
        ];
        if !account.is_empty() {
            variables.push(("GOOGLE_EXTERNAL_ACCOUNT_IMPERSONATED_EMAIL", account));
        }
        if !file.is_empty() {
            variables.push(("GOOGLE_EXTERNAL_ACCOUNT_OUTPUT_FILE", &file));
        }
        let time_max = executable.timeout_millis.unwrap_or(30_000);
        let time_max = Duration::from_millis(time_max.clamp(5_000, 120_000));
        let output = command::run(&executable.command, &variables, time_max)
            .await
            .map_err(|error| Error::Credentials(error.to_string()))?;
        let output: Value = serde_json::from_slice(&output).map_err(|_| {
            Error::Credentials("the output of the executable is not JSON".to_owned())
        })?;
        parse_subject_token(&output, now)
    }
}

/// Splits a URL of the EC2 metadata service into the service and the path.
fn metadata(url: &str) -> Result<(MetadataService, String), Error> {
    let url = reqwest::Url::parse(url)
        .map_err(|_| Error::Credentials("credential_source: invalid URL".to_owned()))?;
    let metadata =
        MetadataService { endpoint: url.origin().ascii_serialization(), allows_v1: true };
    Ok((metadata, url.path().to_owned()))
}

/// Creates a signed `GetCallerIdentity` request in the form that Google requires: percent-encoded JSON, with the audience as a
/// signed header.
async fn signed_caller_identity(
    url: &str,
    audience: &str,
    signer: Signer<'_>,
) -> Result<Secret, Error> {
    let request = Request::post(url).header("x-goog-cloud-target-resource", audience).body(());
    let invalid =
        |_| Error::Credentials("invalid audience or regional_cred_verification_url".to_owned());
    let (mut parts, ()) = request.map_err(invalid)?.into_parts();
    signer.sign(&mut parts, &[]).await?;
    let headers = Vec::from_iter(parts.headers.iter().map(|(name, value)| {
        let name = if name == "authorization" { "Authorization" } else { name.as_str() };
        json!({"key": name, "value": String::from_utf8_lossy(value.as_bytes())})
    }));
    let question = json!({"url": url, "method": "POST", "headers": headers});
    Ok(Secret::new(percent_encode(&question.to_string())))
}

/// Parses the output of an executable and returns its token, unless it has expired.
fn parse_subject_token(output: &Value, now: i64) -> Result<Secret, Error> {
    if output["version"].as_i64() != Some(1) {
        return Err(Error::Credentials(
            "unsupported version in the output of the executable: expected 1".to_owned(),
        ));
    }
    if output["success"] != true {
        let text = |name: &str| output[name].as_str().unwrap_or_default().to_owned();
        return Err(Error::Credentials(format!(
            "the executable failed: {:.64} {:.200}",
            text("code"),
            text("message")
        )));
    }
    if output["expiration_time"].as_i64().is_some_and(|at| at < now) {
        return Err(Error::Credentials("the token of the executable has expired".to_owned()));
    }
    let field = match output["token_type"].as_str() {
        Some("urn:ietf:params:oauth:token-type:saml2") => "saml_response",
        _ => "id_token",
    };
    let token = output[field].as_str().filter(|token| !token.is_empty());
    token
        .map(Secret::new)
        .ok_or_else(|| Error::Credentials(format!("the output of the executable has no {field}")))
}
