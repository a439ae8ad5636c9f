//! Lists and reads the versions of the objects in an S3 bucket, for which the library has no call.
//!
//! [ListObjectVersions] returns keys in ascending order, and the versions of each from the newest to the oldest. A page may end
//! within a key. A bucket without versioning answers too, with the id `null` for each object, so a listing alone doesn't prove
//! that anything earlier was kept. [GetBucketVersioning] tells, but needs a permission of its own.
//!
//! [ListObjectVersions]: https://docs.aws.amazon.com/AmazonS3/latest/API/API_ListObjectVersions.html
//! [GetBucketVersioning]: https://docs.aws.amazon.com/AmazonS3/latest/API/API_GetBucketVersioning.html

mod page;

use std::cmp::Reverse;
use std::ops::ControlFlow;

use jiff::Timestamp;
use object_store::client::{HttpClient, HttpError, HttpRequest};
use tokio::sync::OnceCell;

use self::page::{Marker, Page};
use super::Bucket;
use crate::errors::xml_element;
use crate::http::unsent;
use crate::{Content, Entry, Query, StoreError};

/// The most pages of one listing, in case they never end. A listing that has more fails.
const PAGES_MAX: usize = 100_000;

/// The id of a version that was stored while versioning was off.
const NULL_ID: &str = "null";

/// A bucket with the versions of its objects.
#[derive(Debug)]
pub struct Versioned {
    bucket: Bucket,
    /// It signs its requests.
    client: HttpClient,
    /// The URL of the bucket.
    url: String,
    versioning: OnceCell<Versioning>,
}

/// What a bucket says of its versioning.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Versioning {
    /// It keeps versions now.
    Enabled,
    /// It has never kept any.
    Never,
    /// It has suspended versioning, or doesn't tell. Only its versions show whether it has kept any.
    Unproven,
}

/// One version of an object, or the marker of its deletion.
///
/// It has no ETag. With SSE-KMS, multipart uploads and some services, an ETag says nothing about the content.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Version {
    /// The object's key.
    pub key: String,
    /// When it was stored. Amazon cuts that to seconds.
    pub stored_at: Timestamp,
    /// The size in bytes; `None` for a delete marker.
    pub size: Option<u64>,
    pub(super) id: String,
    /// Whether it is the object's present version.
    is_latest: bool,
}

impl Version {
    /// Returns whether it is the marker of a deletion.
    pub fn is_delete_marker(&self) -> bool {
        self.size.is_none()
    }

    /// Returns whether versioning was on when it was stored.
    pub fn has_id(&self) -> bool {
        self.id != NULL_ID
    }

    /// Returns it as a listing shows an object; `None` for a delete marker.
    pub fn entry(&self) -> Option<Entry> {
        Some(Entry {
            key: self.key.clone(),
            size: self.size?,
            modified_at: self.stored_at.try_into().expect("Unix has 64-bit seconds"),
            version: Some(self.id.clone()),
            is_regular: true,
        })
    }
}

impl Versioned {
    pub(crate) fn new(bucket: Bucket, client: HttpClient, url: String) -> Self {
        Self { bucket, client, url, versioning: OnceCell::new() }
    }

    /// Returns the bucket with its present objects.
    pub fn present(&self) -> &Bucket {
        &self.bucket
    }

    /// Asks the bucket, once, whether it keeps versions.
    ///
    /// # Errors
    /// If it has never kept any, or is unavailable.
    pub async fn check_versioning(&self) -> Result<Versioning, StoreError> {
        match *self.versioning.get_or_try_init(|| self.ask_for_versioning()).await? {
            Versioning::Never => Err(self.without_versions()),
            versioning @ (Versioning::Enabled | Versioning::Unproven) => Ok(versioning),
        }
    }

    async fn ask_for_versioning(&self) -> Result<Versioning, StoreError> {
        let what = self.bucket.action("ask whether the bucket keeps versions");
        let answer = match self.bucket.send(&what, || self.get("versioning", &[])).await {
            Ok(answer) => answer,
            Err(error @ StoreError::Unavailable { .. }) => return Err(error),
            // The credentials lack `s3:GetBucketVersioning`, or the service lacks the call.
            Err(_) => return Ok(Versioning::Unproven),
        };
        Ok(match xml_element(&answer, "Status") {
            Some("Enabled") => Versioning::Enabled,
            None if answer.contains("<VersioningConfiguration") => Versioning::Never,
            Some(_) | None => Versioning::Unproven,
        })
    }

    /// Returns the error for a bucket that keeps no versions.
    pub fn without_versions(&self) -> StoreError {
        StoreError::failed(
            self.bucket.action("read the store as of an earlier time"),
            "the bucket has no versioning, so it has kept no earlier versions; leave out as_of, and choose the point with -at=TIME",
        )
    }

    /// Reads a version that a listing has shown.
    ///
    /// # Errors
    /// If the store fails, or the version has expired since.
    pub async fn open(&self, version: &Version) -> Result<Content, StoreError> {
        self.open_by_id(&version.key, version.id.clone()).await
    }

    pub(super) async fn open_by_id(&self, key: &str, id: String) -> Result<Content, StoreError> {
        match self.bucket.open(self.bucket.path(key)?, Some(id)).await {
            // The object existed at that time, so this is no absence.
            Err(StoreError::NotFound(path)) => Err(StoreError::failed(
                self.bucket.action(&format!("read {path}")),
                "its version was listed, and has expired since",
            )),
            opened => opened,
        }
    }

    /// Passes on all versions of each object of a query, newest first, until `each` breaks. It ignores the query's limit.
    ///
    /// # Errors
    /// If the store fails, or the credentials lack `s3:ListBucketVersions`.
    pub async fn scan(
        &self,
        query: &Query,
        mut each: impl FnMut(&[Version]) -> ControlFlow<()>,
    ) -> Result<(), StoreError> {
        let each_selected = |versions: &[Version]| {
            let key = &versions[0].key;
            // Amazon's console and s3fs store an empty object for each folder. No listing shows folders.
            if key.ends_with('/') || !(query.select)(key) {
                return ControlFlow::Continue(());
            }
            each(versions)
        };
        self.scan_prefix(query.subject, (query.folder, &query.after), each_selected).await
    }

    /// Like [`Self::scan`], for the keys with a prefix that sort behind `after`.
    ///
    /// Without a prefix it enters no folder, so it never pages through the versions of an object that is rewritten in one.
    pub(super) async fn scan_prefix(
        &self,
        subject: &str,
        (prefix, after): (&str, &str),
        mut each: impl FnMut(&[Version]) -> ControlFlow<()>,
    ) -> Result<(), StoreError> {
        let root = &self.bucket.root;
        let what = self.bucket.action(&format!("list the versions of {subject}"));
        let mut marker = Marker::default();
        if !after.is_empty() {
            marker.key = format!("{root}{after}");
        }
        // The versions of the last key, of which the next page may have more.
        let mut pending = Vec::<Version>::new();
        for _ in 0..PAGES_MAX {
            let page = self.bucket.send(&what, || self.page(prefix, &marker)).await?;
            for mut version in page.versions {
                let Some(key) = version.key.strip_prefix(root).filter(|key| *key > after) else {
                    continue;
                };
                version.key = key.to_owned();
                if let Some(previous) = pending.first().filter(|first| first.key != version.key) {
                    if previous.key > version.key {
                        return Err(StoreError::failed(what, "the store doesn't sort them by key"));
                    }
                    if each(&take_newest_first(&mut pending)).is_break() {
                        return Ok(());
                    }
                }
                pending.push(version);
            }
            match page.next {
                Some(next) if next == marker => break,
                Some(next) => marker = next,
                None => {
                    if !pending.is_empty() {
                        let _ = each(&take_newest_first(&mut pending));
                    }
                    return Ok(());
                }
            }
        }
        Err(StoreError::failed(what, "the pages of the listing don't end"))
    }

    async fn page(&self, prefix: &str, marker: &Marker) -> object_store::Result<Page> {
        let parameters = [
            ("prefix", &*format!("{}{prefix}", self.bucket.root)),
            ("delimiter", if prefix.is_empty() { "/" } else { "" }),
            ("key-marker", &marker.key),
            ("version-id-marker", &marker.version_id),
        ];
        let text = self.get("versions", &parameters).await?;
        Page::parse(&text).ok_or_else(|| library_error(page::refusal(&text)))
    }

    /// Requests a resource of the bucket itself, and returns the response. Empty parameters are left out.
    async fn get(
        &self,
        resource: &str,
        parameters: &[(&str, &str)],
    ) -> object_store::Result<String> {
        let fetch = async {
            let mut url: reqwest::Url = self.url.parse().map_err(unsent)?;
            let given = parameters.iter().filter(|(_, value)| !value.is_empty());
            url.query_pairs_mut().append_pair(resource, "").extend_pairs(given);
            let mut request = HttpRequest::new(Vec::new().into());
            *request.uri_mut() = url.as_str().parse().map_err(unsent)?;
            let (head, body) = self.client.execute(request).await?.into_parts();
            Ok::<_, HttpError>((head.status, body.bytes().await?))
        };
        let (status, body) = fetch.await.map_err(library_error)?;
        let text = String::from_utf8_lossy(&body).into_owned();
        if !status.is_success() {
            // These are the library's words, which `errors.rs` reads.
            return Err(library_error(format!("non-2xx status code: {status}: {text}")));
        }
        Ok(text)
    }
}

fn library_error(
    source: impl Into<Box<dyn std::error::Error + Send + Sync>>,
) -> object_store::Error {
    object_store::Error::Generic { store: "S3", source: source.into() }
}

/// Empties the versions of a key, and sorts them, since some services list all delete markers behind all versions.
///
/// Of those with the same time, the present one comes first, and the others keep the store's order.
fn take_newest_first(versions: &mut Vec<Version>) -> Vec<Version> {
    versions.sort_by_key(|version| Reverse((version.stored_at, version.is_latest)));
    std::mem::take(versions)
}
