//! Where a store is.

use std::fmt::{self, Write as _};
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

/// The location of a store, without credentials. It is shown as users type it, and encoded as its [name](Self::name).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "String", into = "String")]
pub enum StoreLocation {
    /// A directory.
    Directory(PathBuf),
    /// A prefix in a bucket: the cloud, the bucket, the prefix, and the endpoint if the URL names one.
    Bucket(Box<(Cloud, String, String, Option<String>)>),
    /// A name of no known form, which a snapshot agent has reported.
    Other(String),
}

/// The service that has a bucket.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Cloud {
    /// Amazon S3 or a compatible one, in this region.
    S3(String),
    /// Google Cloud Storage.
    Gcs,
    /// Azure Blob Storage, with this account.
    Azure(String),
}

impl StoreLocation {
    /// Returns the location of a prefix in a bucket.
    pub fn bucket(cloud: Cloud, bucket: &str, prefix: &str, endpoint: Option<&str>) -> Self {
        Self::Bucket(Box::new((cloud, bucket.into(), prefix.into(), endpoint.map(Into::into))))
    }

    /// Returns its name in the API and in the snapshot agent's banner, such as `Local -> Path: "/a"`.
    pub fn name(&self) -> String {
        let (cloud, bucket, prefix, endpoint) = match self {
            Self::Directory(path) => return format!("Local -> Path: {path:?}"),
            Self::Other(name) => return name.clone(),
            Self::Bucket(parts) => &**parts,
        };
        let start = match cloud {
            Cloud::S3(it) => format!("Amazon S3 -> Region: {it:?} Bucket: {bucket:?} Key"),
            Cloud::Gcs => format!("Google Cloud Storage -> Bucket: {bucket:?}"),
            Cloud::Azure(it) => format!("Azure Blob -> Account: {it:?} Container: {bucket:?}"),
        };
        let end = endpoint.as_ref().map(|it| format!(" Endpoint: {it:?}")).unwrap_or_default();
        format!("{start} Prefix: {prefix:?}{end}")
    }

    fn decode(name: &str) -> Option<Self> {
        let ((kind, _), mut values) = (name.split_once(" -> ")?, quoted_values(name)?.into_iter());
        let cloud = match kind {
            "Local" => return Some(Self::Directory(values.next()?.into())),
            "Amazon S3" => Cloud::S3(values.next()?),
            "Azure Blob" => Cloud::Azure(values.next()?),
            _ => Cloud::Gcs,
        };
        Some(Self::Bucket(Box::new((cloud, values.next()?, values.next()?, values.next()))))
    }
}

/// Returns the strings that `Debug` has written into a text.
fn quoted_values(text: &str) -> Option<Vec<String>> {
    let (mut chars, mut values) = (text.chars(), Vec::new());
    while chars.any(|it| it == '"') {
        let mut value = String::new();
        loop {
            value.push(match chars.next()? {
                '"' => break,
                '\\' => match chars.next()? {
                    'n' => '\n',
                    'r' => '\r',
                    't' => '\t',
                    'u' => {
                        let digits = chars.by_ref().skip(1).take_while(|it| *it != '}');
                        char::from_u32(u32::from_str_radix(&String::from_iter(digits), 16).ok()?)?
                    }
                    other => other,
                },
                other => other,
            });
        }
        values.push(value);
    }
    Some(values)
}

impl From<&str> for StoreLocation {
    /// Decodes a name. Encoding the result gives the same bytes, so servers of all releases have the same rows.
    fn from(name: &str) -> Self {
        Self::decode(name)
            .filter(|it| it.name() == name)
            .unwrap_or_else(|| Self::Other(name.into()))
    }
}

impl From<String> for StoreLocation {
    fn from(name: String) -> Self {
        name.as_str().into()
    }
}

impl From<StoreLocation> for String {
    fn from(location: StoreLocation) -> Self {
        location.name()
    }
}

impl Default for StoreLocation {
    fn default() -> Self {
        Self::Other(String::new())
    }
}

impl fmt::Display for StoreLocation {
    /// Writes the path or the URL, with control characters escaped.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = match self {
            Self::Directory(path) => path.display().to_string(),
            Self::Other(name) => name.clone(),
            Self::Bucket(parts) => {
                let (cloud, bucket, prefix, endpoint) = &**parts;
                let (scheme, account) = match cloud {
                    Cloud::S3(_) => ("s3", None),
                    Cloud::Gcs => ("gs", None),
                    Cloud::Azure(account) => ("az", Some(format!("account={account}"))),
                };
                let endpoint = endpoint.iter().map(|it| format!("endpoint={it}"));
                let query = Vec::from_iter(account.into_iter().chain(endpoint)).join("&");
                let mark = if query.is_empty() && !prefix.contains('?') { "" } else { "?" };
                format!("{scheme}://{bucket}/{prefix}{mark}{query}")
            }
        };
        text.chars().try_for_each(|it| match it.is_control() {
            true => write!(f, "{}", it.escape_debug()),
            false => f.write_char(it),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_is_shown_as_its_location_and_encoded_as_it_came() {
        for (name, shown) in [
            (r#"Local -> Path: "/a \"b\"\\\n\u{7f}'""#, r#"/a "b"\\n\u{7f}'"#),
            (r#"Amazon S3 -> Region: "eu" Bucket: "b" Key Prefix: "p/q""#, "s3://b/p/q"),
            (r#"Google Cloud Storage -> Bucket: "b" Prefix: "p?""#, "gs://b/p??"),
            (
                r#"Azure Blob -> Account: "a" Container: "c" Prefix: "p" Endpoint: "x://h""#,
                "az://c/p?account=a&endpoint=x://h",
            ),
            (r#"Local -> Path: "/cut"#, r#"Local -> Path: "/cut"#),
            (r#"Tape -> Shelf: "b" Slot: "1""#, r#"Tape -> Shelf: "b" Slot: "1""#),
        ] {
            let location = StoreLocation::from(name);
            assert_eq!((&*location.to_string(), &*location.name()), (shown, name));
        }
    }
}
