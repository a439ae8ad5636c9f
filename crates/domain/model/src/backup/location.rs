//! Where a store is. Tables and messages have that as a value, so nothing has to be read out of a text.

use std::ffi::OsString;
use std::fmt::{self, Write as _};
use std::path::Path;

/// The location of a store, without credentials. It is shown as users type it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum StoreLocation {
    /// A directory, as its uploader spells it. A `PathBuf` would make one key of `/a` and `/a/`, which the log may both have.
    Directory(OsString),
    /// A prefix in a bucket.
    Bucket(Box<BucketLocation>),
    /// A text that nothing has resolved: an entry of the settings, or a snapshot agent's name of an unknown form.
    Other(String),
}

/// A prefix in a bucket.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct BucketLocation {
    cloud: Cloud,
    bucket: String,
    prefix: String,
    /// The endpoint, if the URL names one.
    endpoint: Option<String>,
}

/// The service that has a bucket.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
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
        Self::Bucket(Box::new(BucketLocation {
            cloud,
            bucket: bucket.to_owned(),
            prefix: prefix.to_owned(),
            endpoint: endpoint.map(str::to_owned),
        }))
    }

    /// Returns the service, if it is a bucket.
    pub fn cloud(&self) -> Option<&Cloud> {
        match self {
            Self::Bucket(bucket) => Some(&bucket.cloud),
            Self::Directory(_) | Self::Other(_) => None,
        }
    }

    /// Returns its name in the API and in the snapshot agent's banner, such as `Local -> Path: "/a"`.
    pub fn name(&self) -> String {
        match self {
            Self::Directory(path) => format!("Local -> Path: {:?}", Path::new(path)),
            Self::Bucket(bucket) => bucket.name(),
            Self::Other(text) => text.clone(),
        }
    }

    /// Returns whether both are equal, apart from needless slashes and dots in a path.
    pub fn is_same_place(&self, other: &Self) -> bool {
        if let (Self::Directory(path), Self::Directory(other)) = (self, other) {
            return Path::new(path) == Path::new(other);
        }
        self == other
    }
}

impl BucketLocation {
    fn name(&self) -> String {
        let Self { cloud, bucket, prefix, endpoint } = self;
        let start = match cloud {
            Cloud::S3(region) => format!("Amazon S3 -> Region: {region:?} Bucket: {bucket:?} Key"),
            Cloud::Gcs => format!("Google Cloud Storage -> Bucket: {bucket:?}"),
            Cloud::Azure(account) => {
                format!("Azure Blob -> Account: {account:?} Container: {bucket:?}")
            }
        };
        match endpoint {
            Some(endpoint) => format!("{start} Prefix: {prefix:?} Endpoint: {endpoint:?}"),
            None => format!("{start} Prefix: {prefix:?}"),
        }
    }

    fn url(&self) -> String {
        let Self { cloud, bucket, prefix, endpoint } = self;
        let mut parameters = Vec::new();
        let scheme = match cloud {
            Cloud::S3(_) => "s3",
            Cloud::Gcs => "gs",
            Cloud::Azure(account) => {
                parameters.push(format!("account={account}"));
                "az"
            }
        };
        if let Some(endpoint) = endpoint {
            parameters.push(format!("endpoint={endpoint}"));
        }
        // The last question mark of a URL begins its parameters.
        let mark = if parameters.is_empty() && !prefix.contains('?') { "" } else { "?" };
        format!("{scheme}://{bucket}/{prefix}{mark}{}", parameters.join("&"))
    }
}

impl From<&str> for StoreLocation {
    /// Takes a text as it is.
    fn from(text: &str) -> Self {
        Self::Other(text.to_owned())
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
            Self::Bucket(bucket) => bucket.url(),
            Self::Other(text) => text.clone(),
        };
        for character in text.chars() {
            if character.is_control() {
                write!(f, "{}", character.escape_debug())?;
            } else {
                f.write_char(character)?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_spellings_of_a_directory_are_two_keys_and_one_place() {
        let [plain, slashed, other] =
            ["/a", "/a/", "/b"].map(|path| StoreLocation::Directory(path.into()));
        assert_ne!(plain, slashed);
        assert!(plain.is_same_place(&slashed) && !plain.is_same_place(&other));
    }
}
