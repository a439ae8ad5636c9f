//! A bucket with versions in memory, behind the S3 protocol. A test gives each version its time, in seconds since 1970.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::sync::Arc;

use backup::stores::{S3, Store, StoreSettings};
use http::{Response, StatusCode};
use jiff::Timestamp;
use locks::Mutex;
use s3s::Body;

use crate::server::{SeenRequest, Server, answer, decoded, timeouts};

/// Pages are short, so that they end within keys.
const PAGE: usize = 3;

/// A version, or without content a delete marker.
#[derive(Clone)]
pub(super) struct Version {
    id: usize,
    pub(super) second: i64,
    pub(super) content: Option<Vec<u8>>,
}

#[derive(Default)]
pub(super) struct Contents {
    /// The versions of each key, newest first.
    pub(super) keys: BTreeMap<String, Vec<Version>>,
    /// The content of the answer to `GetBucketVersioning`; `None` if the credentials may not ask.
    pub(super) versioning: Option<&'static str>,
    /// Whether all versions have the id `null`.
    pub(super) has_null_ids: bool,
    last_id: usize,
}

impl Contents {
    /// Adds a version, or without content a delete marker.
    pub(super) fn put(&mut self, key: &str, second: i64, content: Option<Vec<u8>>) {
        self.last_id += 1;
        let versions = self.keys.entry(key.to_owned()).or_default();
        versions.insert(0, Version { id: self.last_id, second, content });
    }

    /// Removes all versions that aren't current, as a lifecycle rule does.
    pub(super) fn expire_versions(&mut self) {
        self.keys.values_mut().for_each(|versions| versions.truncate(1));
    }

    /// Removes those versions, and then the delete markers.
    pub(super) fn expire_versions_and_markers(&mut self) {
        self.expire_versions();
        self.keys.retain(|_, versions| versions[0].content.is_some());
    }

    fn id(&self, version: &Version) -> String {
        if self.has_null_ids { "null".to_owned() } else { version.id.to_string() }
    }

    fn respond(&self, request: &SeenRequest) -> Response<Body> {
        assert_eq!(request.method, "GET");
        if let Some(key) = decoded(&request.path).strip_prefix("/b/p/") {
            return self.object(key, request.parameter("versionId"));
        }
        match (request.parameter("versioning"), self.versioning) {
            (None, _) => answer(StatusCode::OK, self.page(request)),
            (Some(_), None) => {
                answer(StatusCode::FORBIDDEN, "<Error><Code>AccessDenied</Code></Error>".to_owned())
            }
            (Some(_), Some(status)) => answer(
                StatusCode::OK,
                format!("<VersioningConfiguration>{status}</VersioningConfiguration>"),
            ),
        }
    }

    fn object(&self, key: &str, id: Option<String>) -> Response<Body> {
        let mut versions = self.keys.get(key).into_iter().flatten();
        let found = versions.find(|version| id.as_ref().is_none_or(|id| *id == self.id(version)));
        let Some(Version { id, content: Some(content), .. }) = found else {
            return answer(StatusCode::NOT_FOUND, String::new());
        };
        // As with SSE-KMS, the same content has another ETag in each version.
        let response = Response::builder().header("etag", format!("\"{id}\""));
        let response = response.header("last-modified", "Thu, 01 Jan 1970 00:00:00 GMT");
        response.body(Body::from(content.clone())).unwrap()
    }

    /// Answers `ListObjectVersions`, or `ListObjectsV2` in one page.
    fn page(&self, request: &SeenRequest) -> String {
        let given = |name| request.parameter(name).unwrap_or_default();
        let is_of_versions = request.parameter("versions").is_some();
        let marker = (given("key-marker"), given("version-id-marker").parse().unwrap_or(0));
        let mut rows = Vec::new();
        for (key, versions) in &self.keys {
            let key = format!("p/{key}");
            let Some(rest) = key.strip_prefix(&given("prefix")) else { continue };
            if request.parameter("delimiter").is_some() && rest.contains('/') {
                continue;
            }
            let shown = if is_of_versions {
                versions.len()
            } else {
                usize::from(versions[0].content.is_some())
            };
            for version in &versions[..shown] {
                if key > marker.0 || (key == marker.0 && version.id < marker.1) {
                    rows.push((key.clone(), version));
                }
            }
        }
        let mut text = "<IsTruncated>false</IsTruncated>".to_owned();
        if is_of_versions && rows.len() > PAGE {
            rows.truncate(PAGE);
            let (key, last) = &rows[PAGE - 1];
            text = format!(
                "<IsTruncated>true</IsTruncated><NextKeyMarker>{key}</NextKeyMarker><NextVersionIdMarker>{}</NextVersionIdMarker>",
                self.id(last)
            );
        }
        for (key, version) in rows {
            let tag = match version.content {
                None => "DeleteMarker",
                Some(_) if is_of_versions => "Version",
                Some(_) => "Contents",
            };
            let size = version.content.as_ref().map_or(0, Vec::len);
            let time = Timestamp::from_second(version.second).unwrap();
            write!(
                text,
                "<{tag}><Key>{key}</Key><VersionId>{}</VersionId><ETag>{}</ETag><Size>{size}</Size>\
                 <LastModified>{time}</LastModified></{tag}>",
                self.id(version),
                version.id
            )
            .unwrap();
        }
        let root = if is_of_versions { "ListVersionsResult" } else { "ListBucketResult" };
        format!("<{root}>{text}</{root}>")
    }
}

/// The store `s3://b/p`.
pub(super) struct VersionedBucket {
    pub(super) server: Server,
    pub(super) contents: Arc<Mutex<Contents>>,
}

pub(super) fn environment(name: &str) -> Option<String> {
    ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"].contains(&name).then(|| "key".to_owned())
}

impl VersionedBucket {
    pub(super) async fn start() -> Self {
        let contents = Arc::new(Mutex::new(Contents::default()));
        let shared = Arc::clone(&contents);
        let server = Server::start(Arc::new(move |request, _| {
            let response = shared.lock().respond(&request);
            Box::pin(async { response })
        }));
        Self { server: server.await, contents }
    }

    pub(super) fn settings(&self, as_of: Option<Timestamp>) -> S3 {
        let parameter = as_of.map(|time| format!("&as_of={time}")).unwrap_or_default();
        let url = format!("s3://b/p?endpoint={}{parameter}", self.server.url);
        match backup::location::parse_store(&url, &environment).unwrap() {
            StoreSettings::S3(settings) => settings,
            other => panic!("{other:?}"),
        }
    }

    pub(super) fn open(&self, as_of: Option<Timestamp>) -> Store {
        Store::open(&StoreSettings::S3(self.settings(as_of)), &environment, timeouts()).unwrap()
    }
}
