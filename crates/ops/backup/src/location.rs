//! The location of a snapshot on the command line: a file, `-`, or the URL of an object in a cloud.
//!
//! A store of several snapshots is a directory or a URL with a key prefix. One of its snapshots is the store, a slash and the
//! snapshot's name.

use std::fmt;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::{Arc, mpsc};
use std::time::Duration;

use bytes::{Buf, Bytes};
use futures::TryStreamExt;

pub use storage::{EnvLookup, InvalidLocation, parse_store, split_parameters};
use storage::{KeyKind, Storage, parse_url};

use crate::Name;
use crate::stores::{Content, StoreError, StoreSettings, Timeouts, Upload, process_env};

/// How long a file system has to resolve the links of a path.
const LINKS_TIMEOUT: Duration = Duration::from_secs(2);

/// Returns a store as the settings have it: a directory with its absolute path, and neither with a slash at the end.
pub fn normalize_store(store: &str) -> String {
    match parse_store(store, &process_env) {
        Ok(StoreSettings::Local(dir)) => {
            let dir = std::path::absolute(&dir).unwrap_or(dir);
            PathBuf::from_iter(dir.components()).display().to_string()
        }
        _ => {
            let (place, parameters) = split_parameters(store);
            format!("{}{parameters}", place.trim_end_matches('/'))
        }
    }
}

/// Returns the arguments that select a store in a shell, without its credentials.
pub fn store_arguments(store: &StoreSettings) -> String {
    let quote = |(flag, value): (_, String)| format!("{flag}{}", wire::shell::quote(&value));
    Vec::from_iter(store_words(store).map(quote)).join(" ")
}

/// Returns them as JSON has them, where only a blank is quoted.
pub fn store_label(store: &StoreSettings) -> String {
    let words = store_words(store).map(|(flag, value)| format!("{flag}{value}"));
    Vec::from_iter(words.map(|it| if it.contains(' ') { format!("{it:?}") } else { it })).join(" ")
}

/// Returns the value of each argument, with the flag before it.
fn store_words(store: &StoreSettings) -> impl Iterator<Item = (&str, String)> {
    let (flags, place) = match store {
        StoreSettings::Local(dir) => {
            (Vec::new(), std::path::absolute(dir).ok().map(|it| it.display().to_string()))
        }
        StoreSettings::S3(it) => {
            (vec![("-aws-s3-region=", &it.region), ("-aws-s3-endpoint=", &it.endpoint)], None)
        }
        StoreSettings::Gcs(it) => (vec![("-gcs-endpoint=", &it.endpoint)], None),
        StoreSettings::Azure(it) => (
            vec![
                ("-azure-blob-account-name=", &it.account_name),
                ("-azure-blob-endpoint=", &it.endpoint),
            ],
            None,
        ),
    };
    let flags =
        flags.into_iter().filter(|it| !it.1.is_empty()).map(|(flag, it)| (flag, it.clone()));
    flags.chain([("", place.unwrap_or_else(|| store.url(store.prefix())))])
}

/// Returns the absolute path of a directory without symbolic links, by which two spellings can be compared.
///
/// The directory need not exist. On a mount that hangs, the links stay.
pub fn real_path(directory: &Path) -> PathBuf {
    let absolute = std::path::absolute(directory).unwrap_or_else(|_| directory.to_owned());
    let (sender, resolved) = mpsc::channel();
    let path = absolute.clone();
    let resolve = move || {
        for ancestor in path.ancestors() {
            if let (Ok(real), Ok(rest)) = (ancestor.canonicalize(), path.strip_prefix(ancestor)) {
                let _ = sender.send(real.components().chain(rest.components()).collect());
                return;
            }
        }
    };
    // Without the thread, the channel is closed.
    let _ = std::thread::Builder::new().name("directory".to_owned()).spawn(resolve);
    resolved.recv_timeout(LINKS_TIMEOUT).unwrap_or(absolute)
}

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
        let Some((destination, key)) = parse_url(text, environment)? else {
            return Ok(Self::File(PathBuf::from(text)));
        };
        if key.is_empty() || key.ends_with('/') {
            return Err(InvalidLocation::new(format!("{text} has no object name; append one")));
        }
        Ok(Self::Object(Box::new(Object {
            url: text.to_owned(),
            destination,
            key: key.to_owned(),
        })))
    }

    /// Returns the location of a snapshot in a store.
    pub fn stored(store: &StoreSettings, name: Name) -> Self {
        let key = match store {
            StoreSettings::Local(folder) => return Self::File(folder.join(name.to_string())),
            StoreSettings::S3(s3) if !s3.static_snapshot_name.is_empty() => {
                s3.static_snapshot_name.clone()
            }
            _ => format!("{}/{name}", store.prefix().trim_matches('/'))
                .trim_start_matches('/')
                .to_owned(),
        };
        let url = store.url(&key);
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
                let (name, (url, parameters)) = (change(name), split_parameters(&object.url));
                Self::Object(Box::new(Object {
                    key: format!("{folder}{name}"),
                    url: format!("{}{name}{parameters}", &url[..last(url)]),
                    destination: object.destination,
                }))
            }
        }
    }
}

/// Parses the location of a snapshot in a store: the store, a slash and the snapshot's name.
///
/// # Errors
/// If the store is invalid, or the last component isn't a snapshot name.
pub fn parse_stored_snapshot(
    text: &str,
    environment: EnvLookup<'_>,
) -> Result<(StoreSettings, Name), InvalidLocation> {
    let (text, parameters) = split_parameters(text);
    let (folder, name) = match text.rfind('/') {
        // The store is the root directory.
        Some(0) => ("/", &text[1..]),
        Some(at) => (&text[..at], &text[at + 1..]),
        None => (".", text),
    };
    let name =
        name.parse().map_err(|error| InvalidLocation::new(format!("{name:?} is {error}")))?;
    Ok((parse_store(&format!("{folder}{parameters}"), environment)?, name))
}

impl Object {
    /// Returns the settings of the object's bucket.
    pub fn store_settings(&self) -> &StoreSettings {
        &self.destination
    }

    /// Replaces the settings of the object's bucket.
    pub fn set_store(&mut self, settings: StoreSettings) {
        self.destination = settings;
    }

    /// Returns the store in whose folder the object is.
    pub fn folder(&self) -> StoreSettings {
        self.destination.clone().with_prefix(self.key.rsplit_once('/').map_or("", |it| it.0))
    }

    fn bucket(&self, environment: EnvLookup<'_>) -> Result<Arc<dyn Storage>, StoreError> {
        storage::open(&self.destination.clone().with_prefix(""), environment, Timeouts::default())
    }

    /// Starts to read the object, with region, endpoint and credentials from the environment.
    ///
    /// # Errors
    /// If the object doesn't exist or access is denied.
    pub async fn read(&self, environment: EnvLookup<'_>) -> Result<Content, StoreError> {
        let file_name = self.key.rsplit_once('/').map_or(&*self.key, |(_, file_name)| file_name);
        // As of a time, only the store knows which version of a snapshot belongs to the backup.
        if matches!(&self.destination, StoreSettings::S3(s3) if s3.as_of().is_some())
            && let Ok(name) = file_name.parse()
        {
            let store =
                crate::stores::Store::open(&self.folder(), environment, Timeouts::default())?;
            return store.get(name).await;
        }
        let bucket = self.bucket(environment)?;
        bucket.get(self.key.clone()).await
    }

    /// Starts to write the object. An existing one is replaced when the upload is published.
    ///
    /// # Errors
    /// If the settings are invalid.
    pub async fn begin_upload(
        &self,
        environment: EnvLookup<'_>,
    ) -> Result<Box<dyn Upload>, StoreError> {
        let bucket = self.bucket(environment)?;
        bucket.begin(self.key.clone(), KeyKind::Reused).await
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
    use crate::stores::AzureCloud;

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
            ("s3://b/k?endpoint=http://a.test", "s3://b/X?endpoint=http://a.test"),
        ] {
            let location = Location::parse(text, &environment).unwrap();
            let renamed = location.map_file_name(|_| "X".to_owned());
            assert_eq!(renamed.to_string(), expected);
            assert_eq!(renamed, Location::parse(expected, &environment).unwrap());
        }
    }

    #[test]
    fn a_shell_runs_nothing_of_the_name_of_a_store() {
        for (dir, expected) in [("/backups", "/backups"), ("/a $(id)", "'/a $(id)'")] {
            assert_eq!(store_arguments(&StoreSettings::Local(dir.into())), expected);
        }
    }
}
