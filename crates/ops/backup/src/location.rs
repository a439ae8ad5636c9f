//! The location of a snapshot on the command line: a file, `-`, or the URL of an object in a cloud.
//!
//! URLs are `s3://bucket/key`, `gs://bucket/name`, `az://container/name` with the account from the environment, or
//! `az://account.blob.core.windows.net/container/name`. The two Azure forms can be told apart, since container names have no dots.
//! The key after the bucket is used as it is, without decoding.
//!
//! A store of several snapshots is a directory or a URL with a key prefix. One of its snapshots is the store, a slash and the
//! snapshot's name.

use std::fmt;
use std::io::{self, Read};
use std::path::PathBuf;

use bytes::{Buf, Bytes};
use futures::TryStreamExt;

use crate::Name;
use crate::stores::{self, Azure, AzureCloud, Content, Gcs, S3, StoreError, StoreSettings, Upload};

/// Looks up an environment variable; an empty one counts as unset.
pub type EnvLookup<'a> = &'a dyn Fn(&str) -> Option<String>;

/// Where a single snapshot is read from or written to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Location {
    /// Standard input or output, which the caller opens.
    Standard,
    /// A local file or device.
    File(PathBuf),
    /// An object in a cloud.
    Object(Box<Object>),
}

/// An object in a cloud, with any key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Object {
    url: String,
    destination: StoreSettings,
    key: String,
}

/// The text isn't a valid location.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct InvalidLocation(String);

impl fmt::Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Standard => f.write_str("-"),
            Self::File(path) => write!(f, "{}", path.display()),
            Self::Object(object) => object.fmt(f),
        }
    }
}

impl fmt::Display for Object {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.url)
    }
}

impl Location {
    /// Parses a location. The account of an Azure container comes from the environment unless the URL has it.
    ///
    /// # Errors
    /// If it is a URL with an unsupported scheme or without an object name.
    pub fn parse(text: &str, environment: EnvLookup<'_>) -> Result<Self, InvalidLocation> {
        if text == "-" {
            return Ok(Self::Standard);
        }
        let Some((cloud, path)) = Cloud::split(text)? else {
            return Ok(Self::File(PathBuf::from(text)));
        };
        let (destination, key) = cloud.parse_bucket(text, path, environment)?;
        if key.is_empty() || key.ends_with('/') {
            return Err(InvalidLocation(format!("{text} has no object name; append one")));
        }
        Ok(Self::Object(Box::new(Object {
            url: text.to_owned(),
            destination,
            key: key.to_owned(),
        })))
    }

    /// Returns the location of a snapshot in a store.
    pub fn stored(store: &StoreSettings, name: Name) -> Self {
        let key = |prefix: &str| {
            format!("{}/{name}", prefix.trim_matches('/')).trim_start_matches('/').to_owned()
        };
        let (scheme, bucket, key) = match store {
            StoreSettings::Local(folder) => return Self::File(folder.join(name.to_string())),
            StoreSettings::S3(s3) if !s3.static_snapshot_name.is_empty() => {
                ("s3", &s3.bucket, s3.static_snapshot_name.clone())
            }
            StoreSettings::S3(s3) => ("s3", &s3.bucket, key(&s3.key_prefix)),
            StoreSettings::Gcs(gcs) => ("gs", &gcs.bucket, key(&gcs.prefix)),
            StoreSettings::Azure(azure) => ("az", &azure.container_name, key(&azure.prefix)),
        };
        let url = format!("{scheme}://{bucket}/{key}");
        Self::Object(Box::new(Object { url, destination: store.clone(), key }))
    }

    /// Replaces the file name, which is the last component of the path or key, by the result of `change`.
    #[must_use]
    pub fn map_file_name(self, change: impl FnOnce(&str) -> String) -> Self {
        match self {
            Self::Standard => Self::Standard,
            Self::File(path) => {
                let name = path.file_name().and_then(|name| name.to_str());
                match name.map(change) {
                    Some(name) => Self::File(path.with_file_name(name)),
                    None => Self::File(path),
                }
            }
            Self::Object(object) => {
                let last = |text: &str| text.rfind('/').map_or(0, |at| at + 1);
                let (folder, name) = object.key.split_at(last(&object.key));
                let name = change(name);
                Self::Object(Box::new(Object {
                    key: format!("{folder}{name}"),
                    url: format!("{}{name}", &object.url[..last(&object.url)]),
                    destination: object.destination,
                }))
            }
        }
    }
}

/// Parses the location of a store: a directory, or a URL with a key prefix.
///
/// # Errors
/// If it is a URL with an unsupported scheme or without a bucket.
pub fn parse_store(
    text: &str,
    environment: EnvLookup<'_>,
) -> Result<StoreSettings, InvalidLocation> {
    let Some((cloud, path)) = Cloud::split(text)? else {
        return Ok(StoreSettings::Local(PathBuf::from(text)));
    };
    let (mut destination, prefix) = cloud.parse_bucket(text, path, environment)?;
    let prefix = prefix.trim_end_matches('/').to_owned();
    match &mut destination {
        StoreSettings::Local(_) => {}
        StoreSettings::S3(settings) => settings.key_prefix = prefix,
        StoreSettings::Gcs(settings) => settings.prefix = prefix,
        StoreSettings::Azure(settings) => settings.prefix = prefix,
    }
    Ok(destination)
}

/// Parses the location of a snapshot in a store: the store, a slash and the snapshot's name.
///
/// # Errors
/// If the store is invalid, or the last component isn't a snapshot name.
pub fn parse_stored_snapshot(
    text: &str,
    environment: EnvLookup<'_>,
) -> Result<(StoreSettings, Name), InvalidLocation> {
    let (folder, name) = match text.rfind('/') {
        // The store is the root directory.
        Some(0) => ("/", &text[1..]),
        Some(at) => (&text[..at], &text[at + 1..]),
        None => (".", text),
    };
    let name = name.parse().map_err(|error| InvalidLocation(format!("{name:?} is {error}")))?;
    Ok((parse_store(folder, environment)?, name))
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
                return Err(InvalidLocation(format!(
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
        environment: EnvLookup<'_>,
    ) -> Result<(StoreSettings, &'a str), InvalidLocation> {
        let var = |names: &[&str]| {
            let found = names.iter().find_map(|name| environment(name));
            found.unwrap_or_default()
        };
        let (bucket, rest) = path.split_once('/').unwrap_or((path, ""));
        let bucket_of = |bucket: &str| match bucket {
            "" => Err(InvalidLocation(format!("{url} has no bucket name"))),
            _ => Ok(bucket.to_owned()),
        };
        match self {
            // If region and endpoint are unset, opening the store reads them from the environment.
            Self::Amazon => {
                let settings = S3 { bucket: bucket_of(bucket)?, ..S3::default() };
                Ok((StoreSettings::S3(settings), rest))
            }
            Self::Google => {
                let endpoint = match environment("STORAGE_EMULATOR_HOST") {
                    Some(host) if !host.contains("://") => format!("http://{host}"),
                    Some(url) => url,
                    None => String::new(),
                };
                let settings = Gcs { bucket: bucket_of(bucket)?, endpoint, ..Gcs::default() };
                Ok((StoreSettings::Gcs(settings), rest))
            }
            Self::Azure => {
                let mut settings = Azure::default();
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
                if settings.account_name.is_empty() {
                    return Err(InvalidLocation(format!(
                        "{url} has no storage account; set AZURE_STORAGE_ACCOUNT_NAME, or use \
                         az://account.blob.core.windows.net/container/name"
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

/// A placeholder for calls that require a name: a store with a single object ignores it.
const ANY_NAME: Name = Name { id: 0, encrypted: false };

impl Object {
    /// Returns the settings of the object's bucket.
    pub fn store_settings(&self) -> &StoreSettings {
        &self.destination
    }

    /// Replaces the settings of the object's bucket.
    pub fn set_store(&mut self, settings: StoreSettings) {
        self.destination = settings;
    }

    fn store(&self, environment: EnvLookup<'_>) -> Result<Box<dyn stores::Store>, StoreError> {
        stores::open_object(&self.destination, &self.key, environment)
    }

    /// Starts to read the object, with region, endpoint and credentials from the environment.
    ///
    /// # Errors
    /// If the object doesn't exist or access is denied.
    pub async fn read(&self, environment: EnvLookup<'_>) -> Result<Content, StoreError> {
        let store = self.store(environment)?;
        store.get(ANY_NAME).await
    }

    /// Starts to write the object. An existing one is replaced when the upload is published.
    ///
    /// # Errors
    /// If the settings are invalid.
    pub async fn begin_upload(
        &self,
        environment: EnvLookup<'_>,
    ) -> Result<Box<dyn Upload>, StoreError> {
        let store = self.store(environment)?;
        store.begin_upload(ANY_NAME).await
    }

    /// Starts to read the object synchronously. The reader must not be used in an async context.
    ///
    /// It drives a runtime of its own only during reads, so nothing is buffered in between.
    ///
    /// # Errors
    /// If the object doesn't exist or access is denied.
    pub fn reader(&self, environment: EnvLookup<'_>) -> Result<ObjectReader, StoreError> {
        let runtime =
            tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(|why| {
                StoreError::Failed { what: format!("cannot read {self}"), why: why.to_string() }
            })?;
        let content = runtime.block_on(self.read(environment))?;
        Ok(ObjectReader { content: Some(content), piece: Bytes::new(), runtime })
    }
}

/// A synchronous reader of an object.
pub struct ObjectReader {
    /// `None` after the end or an error: the stream must not be polled then, while readers may be.
    content: Option<Content>,
    piece: Bytes,
    runtime: tokio::runtime::Runtime,
}

impl fmt::Debug for ObjectReader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ObjectReader").finish_non_exhaustive()
    }
}

impl Read for ObjectReader {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        while self.piece.is_empty() && !out.is_empty() {
            let Some(content) = &mut self.content else {
                return Ok(0);
            };
            match self.runtime.block_on(content.try_next()) {
                Ok(Some(piece)) => self.piece = piece,
                ended => {
                    self.content = None;
                    ended?;
                }
            }
        }
        let size = out.len().min(self.piece.len());
        self.piece.copy_to_slice(&mut out[..size]);
        Ok(size)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn environment(name: &str) -> Option<String> {
        let known =
            [("AZURE_STORAGE_ACCOUNT_NAME", "acme"), ("STORAGE_EMULATOR_HOST", "localhost:4443")];
        let found = known.iter().find(|(known, _)| *known == name);
        found.map(|(_, value)| (*value).to_owned())
    }

    fn nothing(_: &str) -> Option<String> {
        None
    }

    fn object(text: &str) -> (StoreSettings, String) {
        match Location::parse(text, &environment) {
            Ok(Location::Object(object)) => {
                assert_eq!(object.to_string(), text);
                (object.destination, object.key)
            }
            other => panic!("{text}: {other:?}"),
        }
    }

    #[test]
    fn files_are_files() {
        for text in ["a.snap", "/a/b", "./s3://x", "a b://c", "s3:/bucket/key", ""] {
            let location = Location::parse(text, &nothing);
            assert_eq!(location, Ok(Location::File(PathBuf::from(text))), "{text}");
        }
        assert_eq!(Location::parse("-", &nothing), Ok(Location::Standard));
    }

    #[test]
    fn urls_are_objects() {
        let (StoreSettings::S3(s3), key) = object("s3://backups/dc1/a%20b.snap") else {
            panic!("not S3");
        };
        assert_eq!(key, "dc1/a%20b.snap");
        assert_eq!(s3.bucket, "backups");
        let (StoreSettings::Gcs(gcs), key) = object("gs://b/k") else {
            panic!("not Google's");
        };
        assert_eq!((&key[..], &gcs.bucket[..]), ("k", "b"));
        assert_eq!(gcs.endpoint, "http://localhost:4443");
        let (StoreSettings::Azure(azure), key) = object("az://box/x/y.snap") else {
            panic!("not Azure's");
        };
        assert_eq!(
            (&key[..], &azure.account_name[..], &azure.container_name[..], &azure.endpoint[..]),
            ("x/y.snap", "acme", "box", "")
        );
        let (StoreSettings::Azure(azure), key) =
            object("az://other.blob.core.chinacloudapi.cn/box/y")
        else {
            panic!("not Azure's");
        };
        assert_eq!(
            (&key[..], &azure.account_name[..], &azure.container_name[..], &azure.endpoint[..]),
            ("y", "other", "box", "https://other.blob.core.chinacloudapi.cn")
        );
        assert_eq!(azure.environment, AzureCloud::China);
    }

    #[test]
    fn invalid_locations_are_reported() {
        for (text, expected) in [
            ("http://x/y", "unsupported URL scheme http://"),
            ("s3://", "s3:// has no bucket name"),
            ("s3:///key", "s3:///key has no bucket name"),
            ("s3://bucket", "s3://bucket has no object name"),
            ("gs://bucket/a/", "gs://bucket/a/ has no object name"),
            ("az://a.example.org/", "az://a.example.org/ has no bucket name"),
        ] {
            let reason = Location::parse(text, &environment).unwrap_err().to_string();
            assert!(reason.starts_with(expected), "{text}: {reason}");
        }
        let reason = Location::parse("az://c/k", &nothing).unwrap_err().to_string();
        assert!(reason.contains("set AZURE_STORAGE_ACCOUNT_NAME"), "{reason}");
    }

    #[test]
    fn parses_stores_and_snapshot_names() {
        let (destination, name) =
            parse_stored_snapshot("s3://b/p/q/consul-7.snap.age", &environment).unwrap();
        assert_eq!(destination, parse_store("s3://b/p/q/", &environment).unwrap());
        assert_eq!(name.to_string(), "consul-7.snap.age");
        let StoreSettings::S3(s3) = destination else {
            panic!("not S3");
        };
        assert_eq!((&s3.bucket[..], &s3.key_prefix[..]), ("b", "p/q"));
        for (text, folder) in
            [("consul-7.snap", "."), ("/consul-7.snap", "/"), ("a/b/consul-7.snap", "a/b")]
        {
            let (destination, _) = parse_stored_snapshot(text, &nothing).unwrap();
            assert_eq!(destination, StoreSettings::Local(PathBuf::from(folder)));
        }
        let reason = parse_stored_snapshot("a/b.snap", &nothing).unwrap_err();
        assert!(reason.to_string().starts_with("\"b.snap\" is not a snapshot name"));
    }

    #[test]
    fn renaming_keeps_the_directory() {
        for (text, expected) in [
            ("-", "-"),
            ("a.snap", "X"),
            ("/a/b.snap", "/a/X"),
            ("s3://b/k", "s3://b/X"),
            ("s3://b/d/k", "s3://b/d/X"),
        ] {
            let location = Location::parse(text, &environment).unwrap();
            let renamed = location.map_file_name(|_| "X".to_owned());
            assert_eq!(renamed.to_string(), expected);
            assert_eq!(renamed, Location::parse(expected, &environment).unwrap());
        }
    }
}
