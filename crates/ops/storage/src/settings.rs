//! The settings of a store, and its URL.
//!
//! URLs are `s3://bucket/key`, `gs://bucket/name`, `az://container/name` with the account from the environment, or
//! `az://account.blob.core.windows.net/container/name`. The two Azure forms can be told apart, since container names have no dots.
//! The key after the bucket is used as it is, without decoding. The last question mark begins the [`Parameters`].

use std::path::PathBuf;

use crate::{Azure, AzureCloud, EnvLookup, Gcs, Parameters, S3, StoreLocation, azure, gcs, s3};

/// The settings of a store.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StoreSettings {
    /// A local directory.
    Local(PathBuf),
    /// Amazon S3 or a compatible store.
    S3(S3),
    /// Google Cloud Storage.
    Gcs(Gcs),
    /// Azure Blob Storage.
    Azure(Azure),
}

/// The text isn't a valid location.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{text}")]
pub struct InvalidLocation {
    text: String,
    /// Whether it seems to have a secret, and so must be neither shown nor sent.
    pub has_secret: bool,
}

impl InvalidLocation {
    /// Creates an error with this message.
    pub fn new(text: String) -> Self {
        Self { text, has_secret: false }
    }

    pub(crate) fn secret(text: String) -> Self {
        Self { text, has_secret: true }
    }
}

impl StoreSettings {
    /// Returns the location by which the servers know the store.
    pub fn describe(&self, environment: EnvLookup<'_>) -> StoreLocation {
        match self {
            Self::Local(folder) => StoreLocation::Directory(folder.into()),
            Self::S3(it) => it.describe(environment),
            Self::Gcs(it) => it.describe(),
            Self::Azure(it) => it.describe(),
        }
    }

    /// Returns the parameters of its URL.
    pub fn parameters(&self) -> Parameters {
        match self {
            Self::Local(_) => Parameters::default(),
            Self::S3(S3 { parameters, .. })
            | Self::Gcs(Gcs { parameters, .. })
            | Self::Azure(Azure { parameters, .. }) => parameters.clone(),
        }
    }

    /// Returns the prefix of a bucket's keys.
    pub fn prefix(&self) -> &str {
        match self {
            Self::Local(_) => "",
            Self::S3(it) => &it.key_prefix,
            Self::Gcs(Gcs { prefix, .. }) | Self::Azure(Azure { prefix, .. }) => prefix,
        }
    }

    /// Returns the store with this prefix in the same bucket.
    #[must_use]
    pub fn with_prefix(mut self, new: &str) -> Self {
        match &mut self {
            Self::Local(_) => {}
            Self::S3(it) => (it.key_prefix, it.static_snapshot_name) = (new.into(), String::new()),
            Self::Gcs(Gcs { prefix, .. }) | Self::Azure(Azure { prefix, .. }) => {
                *prefix = new.into()
            }
        }
        self
    }

    /// Returns the URL of a key or a prefix in its bucket, or else the path of the directory.
    pub fn url(&self, key: &str) -> String {
        let (scheme, bucket) = match self {
            Self::Local(folder) => return folder.display().to_string(),
            Self::S3(it) => ("s3", &it.bucket),
            Self::Gcs(it) => ("gs", &it.bucket),
            Self::Azure(it) => ("az", &it.container_name),
        };
        let parameters = self.parameters();
        let mark = if parameters.is_empty() && !key.contains('?') { "" } else { "?" };
        format!("{scheme}://{bucket}/{key}{mark}{parameters}")
    }
}

/// Splits a URL before the question mark of its parameters. A path has none.
pub fn split_parameters(text: &str) -> (&str, &str) {
    let mark = text.rfind('?').filter(|_| matches!(Cloud::split(text), Ok(Some(_))));
    text.split_at(mark.unwrap_or(text.len()))
}

/// Parses a URL into the settings of its bucket and the key; `None` for a path.
///
/// # Errors
/// If it has an unsupported scheme, no bucket, or an invalid parameter.
pub fn parse_url<'a>(
    text: &'a str,
    environment: EnvLookup<'_>,
) -> Result<Option<(StoreSettings, &'a str)>, InvalidLocation> {
    let (url, query) = split_parameters(text);
    let Some((cloud, path)) = Cloud::split(url)? else { return Ok(None) };
    if path
        .split('/')
        .next()
        .is_some_and(|it| it.contains('@') || (it.contains(':') && path.contains('@')))
    {
        let text = "credentials belong in the environment or in a file, never in a URL";
        return Err(InvalidLocation::secret(text.to_owned()));
    }
    let known = match cloud {
        Cloud::Amazon => s3::PARAMETERS,
        Cloud::Google => gcs::PARAMETERS,
        Cloud::Azure => azure::PARAMETERS,
    };
    let parameters = Parameters::parse(query.trim_start_matches('?'), known)?;
    if !parameters.is_empty() && known.iter().any(|it| path.contains(&format!("?{}=", it.name))) {
        return Err(InvalidLocation::new(
            "separate the parameters of a URL with &, not with ?".to_owned(),
        ));
    }
    cloud.parse_bucket(url, path, parameters, environment).map(Some)
}

/// Parses the location of a store: a directory, or a URL with a key prefix.
///
/// # Errors
/// As [`parse_url`].
pub fn parse_store(
    text: &str,
    environment: EnvLookup<'_>,
) -> Result<StoreSettings, InvalidLocation> {
    Ok(match parse_url(text, environment)? {
        Some((bucket, prefix)) => bucket.with_prefix(prefix.trim_end_matches('/')),
        None => StoreSettings::Local(PathBuf::from(text)),
    })
}

/// The cloud that a URL belongs to.
#[derive(Debug, Clone, Copy)]
enum Cloud {
    Amazon,
    Google,
    Azure,
}

impl Cloud {
    /// Splits a URL into the cloud and the rest after the scheme; `None` for a file name.
    fn split(text: &str) -> Result<Option<(Self, &str)>, InvalidLocation> {
        let Some((scheme, rest)) = text.split_once("://") else {
            return Ok(None);
        };
        let cloud = match scheme {
            "s3" => Self::Amazon,
            "gs" => Self::Google,
            "az" => Self::Azure,
            // A path that happens to contain `://`.
            _ if !scheme.bytes().all(|byte| byte.is_ascii_alphanumeric()) => return Ok(None),
            _ => {
                return Err(InvalidLocation::new(format!(
                    "unsupported URL scheme {scheme}://: expected a file name, -, s3://bucket/key, \
                     gs://bucket/name or az://container/name"
                )));
            }
        };
        Ok(Some((cloud, rest)))
    }

    /// Splits the rest of a URL into the settings of the bucket and the key.
    fn parse_bucket<'a>(
        self,
        url: &str,
        path: &'a str,
        parameters: Parameters,
        environment: EnvLookup<'_>,
    ) -> Result<(StoreSettings, &'a str), InvalidLocation> {
        let var = |names: &[&str]| {
            let found = names.iter().find_map(|name| environment(name));
            found.unwrap_or_default()
        };
        let (bucket, rest) = path.split_once('/').unwrap_or((path, ""));
        let bucket_of = |bucket: &str| match bucket {
            "" => Err(InvalidLocation::new(format!("{url} has no bucket name"))),
            _ => Ok(bucket.to_owned()),
        };
        match self {
            // If region and endpoint are unset, opening the store reads them from the environment.
            Self::Amazon => {
                let settings = S3 { bucket: bucket_of(bucket)?, parameters, ..S3::default() };
                Ok((StoreSettings::S3(settings), rest))
            }
            Self::Google => {
                let endpoint = match environment("STORAGE_EMULATOR_HOST") {
                    Some(host) if !host.contains("://") => format!("http://{host}"),
                    Some(url) => url,
                    None => String::new(),
                };
                let settings =
                    Gcs { bucket: bucket_of(bucket)?, endpoint, parameters, ..Gcs::default() };
                Ok((StoreSettings::Gcs(settings), rest))
            }
            Self::Azure => {
                let mut settings = Azure { parameters, ..Azure::default() };
                if let Some((account, domain)) = bucket.split_once('.') {
                    let (container, rest) = rest.split_once('/').unwrap_or((rest, ""));
                    settings.account_name = account.to_owned();
                    settings.container_name = bucket_of(container)?;
                    settings.environment = azure_cloud(domain);
                    settings.endpoint = format!("https://{bucket}");
                    return Ok((StoreSettings::Azure(settings), rest));
                }
                settings.container_name = bucket_of(bucket)?;
                settings.account_name =
                    var(&["AZURE_STORAGE_ACCOUNT_NAME", "AZURE_STORAGE_ACCOUNT"]);
                settings.endpoint = var(&["AZURE_STORAGE_ENDPOINT", "AZURE_ENDPOINT"]);
                settings.parameters.apply("account", &mut settings.account_name);
                if settings.account_name.is_empty() {
                    let string = azure::ConnectionString::from_env(environment);
                    let string = string.map_err(|error| InvalidLocation::new(error.to_string()))?;
                    settings.account_name = string.and_then(|it| it.account).unwrap_or_default();
                }
                if settings.account_name.is_empty() {
                    return Err(InvalidLocation::new(format!(
                        "{url} has no storage account; set AZURE_STORAGE_ACCOUNT_NAME, or append ?account=NAME"
                    )));
                }
                Ok((StoreSettings::Azure(settings), rest))
            }
        }
    }
}

/// Returns the Azure cloud with this storage domain.
fn azure_cloud(domain: &str) -> AzureCloud {
    let clouds = [
        ("chinacloudapi.cn", AzureCloud::China),
        ("cloudapi.de", AzureCloud::German),
        ("usgovcloudapi.net", AzureCloud::UsGovernment),
    ];
    let found = clouds.iter().find(|(end, _)| domain.ends_with(end));
    found.map_or(AzureCloud::Public, |(_, cloud)| *cloud)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Result<StoreSettings, InvalidLocation> {
        parse_store(text, &|_| None)
    }

    #[test]
    fn the_last_question_mark_begins_the_parameters() {
        for (text, prefix, parameters) in [
            (
                "s3://b/p/?region=eu-west-1&profile=off%20site",
                "p",
                "profile=off%20site&region=eu-west-1",
            ),
            (
                "s3://b?endpoint=http://a.test:9000&path_style=false",
                "",
                "endpoint=http://a.test:9000&path_style=false",
            ),
            ("s3://b/why?region=x?", "why?region=x", ""),
            ("s3://b/a%20b??sse=aws:kms&kms_key=alias/k", "a%20b?", "kms_key=alias/k&sse=aws:kms"),
            ("gs://b/p?credentials_file=/etc/a.json", "p", "credentials_file=/etc/a.json"),
            ("az://box/p?account=acme&encryption_scope=s", "p", "account=acme&encryption_scope=s"),
            ("/mnt/what?region=x", "", ""),
        ] {
            let store = parse(text).unwrap();
            assert_eq!((store.prefix(), &*store.parameters().to_string()), (prefix, parameters));
            assert_eq!(parse(&store.url(prefix)).unwrap(), store);
        }
    }

    #[test]
    fn an_invalid_parameter_is_refused_by_name_and_without_its_value() {
        for (text, expected) in [
            ("s3://b/p?regoin=HIDDEN", "unknown parameter \"regoin\": expected region, profile, "),
            ("gs://b/p?region=HIDDEN", "unknown parameter \"region\": expected endpoint, "),
            (
                "s3://b/p?secret_access_key=HIDDEN",
                "unknown parameter \"secret_access_key\"; credentials",
            ),
            ("s3://id:HIDDEN@b/p", "credentials belong"),
            ("s3://id:HIDDEN/2@b/p", "credentials belong"),
            ("s3://b/p?region=a?profile=HIDDEN", "separate the parameters"),
            ("s3://b/p?endpoint=https://id:HIDDEN@host", "invalid parameter endpoint"),
            ("s3://b/p?region=HIDDEN.example.org%2F", "invalid parameter region"),
            ("az://c/p?account=HIDDEN.example.org", "invalid parameter account"),
            ("s3://b/p?kms_key=HIDDEN%0A", "invalid parameter kms_key"),
            ("s3://b/p?path_style", "invalid parameter path_style: expected true or false"),
            ("s3://b/p?region=a&region=b", "the parameter region is given twice"),
        ] {
            let error = parse(text).unwrap_err().to_string();
            assert!(error.starts_with(expected) && !error.contains("HIDDEN"), "{error}");
        }
    }
}
