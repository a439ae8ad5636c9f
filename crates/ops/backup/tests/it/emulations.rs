//! Google Cloud Storage and Azure Blob Storage: against mock servers that follow the public API documentation, and against Azurite
//! if it is installed.

use std::collections::BTreeMap;
use std::sync::Arc;

use backup::stores::{Azure, Gcs, Store, StoreError, StoreSettings};
use bytes::Bytes;
use futures::StreamExt;
use http::{Response, StatusCode};
use locks::Mutex;
use ring::hmac;
use s3s::Body;

use crate::server::pages::{escaped, page};
use crate::server::{
    BUCKET, Options, S3Server, SeenRequest, Server, answer, decoded, open, refusal, rules, timeouts,
};
use crate::suite::{Fixture, TEST_CASES, content, ids, named, read, write};

// Google Cloud Storage supports the S3 protocol: <https://cloud.google.com/storage/docs/xml-api/overview>.
store_suite!(google, async {
    let server = S3Server::with(Options { is_google: true, ..Options::default() }, |_| {}).await;
    Fixture {
        store: open(&StoreSettings::Gcs(google_at(&server))).unwrap(),
        resources: Box::new(server),
    }
});

fn google_at(server: &S3Server) -> Gcs {
    Gcs {
        bucket: BUCKET.into(),
        prefix: "dc1/consul".into(),
        endpoint: server.server.url.clone(),
        ..Gcs::default()
    }
}

store_suite!(azure, async {
    let server = azure_server().await;
    Fixture {
        store: open(&StoreSettings::Azure(azure_at(&server))).unwrap(),
        resources: Box::new(server),
    }
});

pub(crate) const ACCOUNT: &str = "acme";
/// The account's key, and the same in base64.
const KEY: &[u8] = b"an account's key";
pub(crate) const KEY_TEXT: &str = "YW4gYWNjb3VudCdzIGtleQ==";

fn azure_at(server: &Server) -> Azure {
    Azure {
        account_name: ACCOUNT.into(),
        account_key: KEY_TEXT.into(),
        container_name: BUCKET.into(),
        prefix: "dc1/consul".into(),
        endpoint: server.url.clone(),
        ..Azure::default()
    }
}

/// The contents of an Azure container.
#[derive(Default)]
pub(crate) struct Container {
    pub(crate) blobs: BTreeMap<String, Bytes>,
    pub(crate) blocks: BTreeMap<(String, String), Bytes>,
    /// The status of the next deletion in a batch, which then has no effect.
    pub(crate) delete_fault: Option<&'static str>,
    /// Whether it has a retention policy, under which a blob can be neither replaced nor deleted ("Store business-critical blob
    /// data with immutable storage", Time-based retention policies; "Blob Storage error codes").
    pub(crate) is_immutable: bool,
}

const IMMUTABLE: &str = "This operation is not permitted as the blob is immutable due to a policy.";

async fn azure_server() -> Server {
    azure_server_with(Container::default()).await
}

pub(crate) async fn azure_server_with(container: Container) -> Server {
    let container = Arc::new(Mutex::new(container));
    Server::start(Arc::new(move |seen, request| {
        let container = Arc::clone(&container);
        Box::pin(async move {
            let pieces: Vec<_> = request.into_body().map(|piece| piece.unwrap()).collect().await;
            azure_answer(&seen, pieces.concat().into(), &mut container.lock())
        })
    }))
    .await
}

fn refused(status: StatusCode, code: &str) -> Response<Body> {
    answer(
        status,
        format!("<Error><Code>{code}</Code><Message>Message from Azure.</Message></Error>"),
    )
}

fn azure_answer(seen: &SeenRequest, body: Bytes, container: &mut Container) -> Response<Body> {
    let has_token = seen.parameter("sig").is_some_and(|it| it == "valid");
    if !has_token && !is_signed(seen, body.len()) {
        return refused(StatusCode::FORBIDDEN, "AuthenticationFailed");
    }
    let Some(blob) = seen.path.strip_prefix(&format!("/{BUCKET}")) else {
        return refused(StatusCode::NOT_FOUND, "ContainerNotFound");
    };
    let blob = decoded(blob.trim_start_matches('/'));
    // "Authorize with Shared Key", Specifying the Date header; "Put Block", Request headers.
    if seen.header("x-ms-date").or(seen.header("date")).is_none()
        || seen.header("x-ms-version").is_none()
    {
        return refused(StatusCode::BAD_REQUEST, "MissingRequiredHeader");
    }
    if let Some(refusal) = rules::length(seen) {
        return refusal;
    }
    if container.is_immutable && seen.method == "PUT" && container.blobs.contains_key(&blob) {
        return rules::refused(409, "BlobImmutableDueToPolicy", IMMUTABLE);
    }
    // "Specifying conditional headers for Blob service operations", If-None-Match. The response is that of Azurite.
    let is_create = seen.method == "PUT" && seen.header("if-none-match") == Some("*");
    if is_create && container.blobs.contains_key(&blob) {
        return refused(StatusCode::CONFLICT, "BlobAlreadyExists");
    }
    let query = query(seen);
    let of = |name: &str| query.get(name).map_or("", |value| &value[..]);
    match (seen.method.as_str(), of("comp")) {
        ("GET", "list") => list(&seen.query, container),
        ("PUT", "block") => {
            // "Put Block", URI parameters: an id is base64 for at most 64 bytes, and all those of a blob have one length.
            let id = of("blockid");
            let is_valid = base64_simd::STANDARD
                .decode_to_vec(id)
                .is_ok_and(|it| (1..=64).contains(&it.len()));
            if !is_valid || container.blocks.keys().any(|it| it.0 == blob && it.1.len() != id.len())
            {
                return refused(StatusCode::BAD_REQUEST, "InvalidBlobOrBlock");
            }
            container.blocks.insert((blob, id.to_owned()), body);
            answer(StatusCode::CREATED, String::new())
        }
        ("PUT", "blocklist") => {
            let text = String::from_utf8(body.to_vec()).unwrap();
            let mut whole = Vec::new();
            for id in text.split("<Uncommitted>").skip(1) {
                let id = id.split('<').next().unwrap().to_owned();
                match container.blocks.remove(&(blob.clone(), id)) {
                    Some(block) => whole.extend_from_slice(&block),
                    None => return refused(StatusCode::BAD_REQUEST, "InvalidBlockList"),
                }
            }
            container.blobs.insert(blob, whole.into());
            tagged(StatusCode::CREATED, Bytes::new())
        }
        ("PUT", _) if seen.header("x-ms-blob-type") == Some("BlockBlob") => {
            container.blobs.insert(blob, body);
            tagged(StatusCode::CREATED, Bytes::new())
        }
        ("GET" | "HEAD", _) => match container.blobs.get(&blob) {
            Some(content) => tagged(StatusCode::OK, content.clone()),
            None => refused(StatusCode::NOT_FOUND, "BlobNotFound"),
        },
        ("POST", "batch") => batch(&body, container),
        _ => refused(StatusCode::BAD_REQUEST, "UnsupportedHeader"),
    }
}

fn tagged(status: StatusCode, content: Bytes) -> Response<Body> {
    let length = content.len();
    let mut answer = answer(status, content);
    let headers = answer.headers_mut();
    headers.insert("etag", "\"0x1\"".parse().unwrap());
    headers.insert("last-modified", now().parse().unwrap());
    headers.insert("content-length", length.into());
    answer
}

fn now() -> String {
    // The client checks only the format, the suite the age.
    httpdate::fmt_http_date(std::time::SystemTime::now())
}

/// Returns a page of blobs. It ignores `startFrom`, which Azure's specification has only since version 2026-02-06.
fn list(query: &str, container: &Container) -> Response<Body> {
    let (page, next) = page(container.blobs.keys(), query, "marker", "", false);
    let entry = |name: &String| match (escaped(name), container.blobs.get(name)) {
        (name, None) => format!("<BlobPrefix><Name>{name}</Name></BlobPrefix>"),
        (name, Some(content)) => format!(
            "<Blob><Name>{name}</Name><Properties><Last-Modified>{}</Last-Modified><Etag>0x1</Etag>\
             <Content-Length>{}</Content-Length><Content-Type>a/b</Content-Type></Properties></Blob>",
            now(),
            content.len()
        ),
    };
    // "List Blobs", Using a delimiter to traverse the blob namespace: blobs and folders are intermingled.
    let (entries, next) = (String::from_iter(page.iter().map(entry)), next.unwrap_or_default());
    let text = format!(
        "\u{feff}<?xml version=\"1.0\"?><EnumerationResults><Blobs>{entries}</Blobs><NextMarker>{next}</NextMarker></EnumerationResults>"
    );
    answer(StatusCode::OK, text)
}

/// Handles a batch request to delete blobs (<https://learn.microsoft.com/rest/api/storageservices/blob-batch>).
fn batch(body: &[u8], container: &mut Container) -> Response<Body> {
    let body = std::str::from_utf8(body).unwrap();
    let asked = body.lines().filter_map(|line| {
        let path = line.strip_prefix("DELETE ")?.split(' ').next().unwrap();
        path.strip_prefix(&format!("/{BUCKET}/"))
    });
    let mut text = String::new();
    for (number, blob) in asked.enumerate() {
        let (blob, conflict) = (decoded(blob), format!("409 {IMMUTABLE}"));
        let status = match container.delete_fault.take() {
            Some(status) => status,
            None if container.is_immutable && container.blobs.contains_key(&blob) => &conflict,
            None if container.blobs.remove(&blob).is_some() => "202 Accepted",
            None => "404 Not Found",
        };
        text += &format!(
            "--batch\r\nContent-Type: application/http\r\nContent-ID: {number}\r\n\r\nHTTP/1.1 {status}\r\nx-ms-version: \
             2023-11-03\r\n\r\n"
        );
    }
    let mut answer = answer(StatusCode::ACCEPTED, format!("{text}--batch--\r\n"));
    let kind = "multipart/mixed; boundary=batch".parse().unwrap();
    answer.headers_mut().insert("content-type", kind);
    answer
}

fn query(seen: &SeenRequest) -> BTreeMap<String, String> {
    let url = reqwest::Url::parse(&format!("http://x/?{}", seen.query)).unwrap();
    url.query_pairs().into_owned().collect()
}

/// Checks a Shared Key signature (<https://learn.microsoft.com/rest/api/storageservices/authorize-with-shared-key>).
fn is_signed(seen: &SeenRequest, length: usize) -> bool {
    let header = |name: &str| seen.header(name).unwrap_or_default();
    let length = match length {
        0 => String::new(),
        length => length.to_string(),
    };
    let mut text = format!("{}\n", seen.method);
    for name in ["content-encoding", "content-language"] {
        text += &format!("{}\n", header(name));
    }
    text += &format!("{length}\n");
    for name in [
        "content-md5",
        "content-type",
        "date",
        "if-modified-since",
        "if-match",
        "if-none-match",
        "if-unmodified-since",
        "range",
    ] {
        text += &format!("{}\n", header(name));
    }
    let names: BTreeMap<&str, &str> = (seen.headers.iter())
        .filter(|(name, _)| name.as_str().starts_with("x-ms-"))
        .map(|(name, value)| (name.as_str(), value.to_str().unwrap()))
        .collect();
    for (name, value) in names {
        text += &format!("{name}:{value}\n");
    }
    text += &format!("/{ACCOUNT}{}", seen.path);
    for (name, value) in query(seen) {
        text += &format!("\n{}:{value}", name.to_lowercase());
    }
    let Some(signature) = header("authorization").strip_prefix(&format!("SharedKey {ACCOUNT}:"))
    else {
        return false;
    };
    let key = hmac::Key::new(hmac::HMAC_SHA256, KEY);
    base64_simd::STANDARD.encode_to_string(hmac::sign(&key, text.as_bytes())) == signature
}

#[tokio::test]
async fn azure_errors_are_explained() {
    let server = azure_server().await;
    let good = azure_at(&server);
    for (settings, expected) in [
        (
            Azure { account_key: "b3RoZXI=".into(), ..good.clone() },
            "Azure rejects the credentials; check them (the store returned: Message from Azure.)",
        ),
        (
            Azure { container_name: "nobodys".into(), ..good },
            "the bucket doesn't exist; create it, or correct its name in the settings (the store returned: Message from Azure.)",
        ),
    ] {
        let store = open(&StoreSettings::Azure(settings)).unwrap();
        let errors = [
            write(&store, named(1), b"x").await.unwrap_err(),
            write(&store, named(1), &content(9 << 20)).await.unwrap_err(),
            store.list().await.unwrap_err(),
        ];
        for reason in errors {
            let expected = format!("{expected} (using the account key in the settings)");
            assert!(reason.to_string().ends_with(&expected), "{reason}");
        }
    }
}

#[tokio::test]
async fn foreign_blobs_are_not_listed() {
    let names = [
        "/x",
        "a/b",
        "consul-1500000000000000001.snap",
        "consul-1500000000000000001.snap/x",
        "consul-1500000000000000002.snap",
        "d\te",
        "f/g",
    ];
    let blobs = names.map(|it| (format!("dc1/consul/{it}"), Bytes::new())).into();
    let server = azure_server_with(Container { blobs, ..Container::default() }).await;
    assert_eq!(ids(&open(&StoreSettings::Azure(azure_at(&server))).unwrap()).await, [1, 2]);
}

#[tokio::test]
async fn an_unexpected_response_does_not_panic() {
    let server = Server::start(Arc::new(|_, _| {
        Box::pin(async {
            let text = "--batch\r\nContent-Type: application/http\r\nContent-ID: 7\r\n\r\nHTTP/1.1 404 Not Found\r\n\r\n\
                        --batch--\r\n";
            let mut answer = answer(StatusCode::ACCEPTED, text.to_owned());
            let kind = "multipart/mixed; boundary=batch".parse().unwrap();
            answer.headers_mut().insert("content-type", kind);
            answer
        })
    }))
    .await;
    let store = open(&StoreSettings::Azure(azure_at(&server))).unwrap();
    let reason = store.remove(named(1)).await.unwrap_err().to_string();
    assert!(
        reason.contains("the response is about other objects than the requested one"),
        "{reason}"
    );
}

#[tokio::test]
async fn a_service_principal_uses_the_authority_of_its_cloud() {
    // The server is both the login endpoint and the store.
    let server = Server::start(Arc::new(|seen, request| {
        Box::pin(async move {
            let pieces: Vec<_> = request.into_body().map(|piece| piece.unwrap()).collect().await;
            let form = String::from_utf8(pieces.concat()).unwrap();
            if seen.path == "/tenant/oauth2/v2.0/token" {
                let is_known = form.contains("client_id=principal")
                    && form.contains("client_secret=its+secret");
                return match is_known {
                    true => answer(
                        StatusCode::OK,
                        "{\"access_token\":\"t\",\"expires_in\":3600,\"token_type\":\"Bearer\"}"
                            .to_owned(),
                    ),
                    false => answer(
                        StatusCode::UNAUTHORIZED,
                        "{\"error\":\"invalid_client\"}".to_owned(),
                    ),
                };
            }
            match seen.header("authorization") {
                Some("Bearer t") => list("", &Container::default()),
                _ => refused(StatusCode::FORBIDDEN, "AuthenticationFailed"),
            }
        })
    }))
    .await;
    // Kubernetes sets the URL with a trailing slash.
    let authority = format!("{}/", server.url);
    let environment = move |name: &str| (name == "AZURE_AUTHORITY_HOST").then(|| authority.clone());
    for (secret, is_right) in [("its secret", true), ("another", false)] {
        let settings = Azure {
            account_key: String::new(),
            service_principal_id: "principal".into(),
            service_principal_secret: secret.into(),
            tenant_id: "tenant".into(),
            ..azure_at(&server)
        };
        let store = Store::open(&StoreSettings::Azure(settings), &environment, timeouts()).unwrap();
        let listed = store.list().await;
        assert_eq!(listed.is_ok(), is_right, "{listed:?}");
    }
}

/// The managed identity service returns 410 during an update, and reports when its tokens expire.
#[tokio::test]
async fn the_machine_identity_is_the_default() {
    let server = Server::start(Arc::new(|seen, _| {
        Box::pin(async move {
            let token =
                "{\"access_token\":\"t\",\"expires_on\":\"32503680000\",\"token_type\":\"Bearer\"}";
            match (&seen.path[..], seen.header("authorization")) {
                ("/identity", _) if seen.query.contains("&client_id=mine") => {
                    answer(StatusCode::OK, token.to_owned())
                }
                (_, Some("Bearer t")) => list("", &Container::default()),
                _ => refused(StatusCode::FORBIDDEN, "AuthenticationFailed"),
            }
        })
    }))
    .await;
    let mut asked = 0;
    server.fault(move |seen| {
        asked += usize::from(seen.path == "/identity");
        (seen.path == "/identity" && asked == 1).then(|| refusal(410, "Gone", "Updating."))
    });
    let url = format!("{}/identity", server.url);
    let environment = |name: &str| (name == "IDENTITY_ENDPOINT").then(|| url.clone());
    let settings = Azure {
        account_key: String::new(),
        service_principal_id: "mine".into(),
        ..azure_at(&server)
    };
    let store = Store::open(&StoreSettings::Azure(settings), &environment, timeouts()).unwrap();
    assert_eq!(ids(&store).await, [0; 0]);
    assert_eq!(ids(&store).await, [0; 0]);
    assert_eq!(server.count("GET", "resource=https%3A%2F%2Fstorage.azure.com"), 2);
}

#[tokio::test]
async fn a_sas_token_reads_a_large_snapshot() {
    let server = azure_server().await;
    let environment = |name: &str| {
        (name == "AZURE_STORAGE_SAS_TOKEN").then(|| "sv=2022-11-02&sig=valid".to_owned())
    };
    let settings = Azure { account_key: String::new(), ..azure_at(&server) };
    let store = Store::open(&StoreSettings::Azure(settings), &environment, timeouts()).unwrap();
    write(&store, named(1), &content(9 << 20)).await.unwrap();
    assert!(read(&store, named(1)).await.unwrap() == content(9 << 20));
    assert_eq!(ids(&store).await, [1]);
}

#[tokio::test]
async fn an_expired_azure_token_is_not_reported_as_a_wrong_key() {
    let server = Server::start(Arc::new(|_, _| {
        let detail = "Signature not valid in the specified time frame: Start [a] - Expiry [b] - Current [c]";
        let text = format!(
            "<Error><Code>AuthenticationFailed</Code><Message>Server failed to authenticate the request.</Message>\
             <AuthenticationErrorDetail>{detail}</AuthenticationErrorDetail></Error>"
        );
        Box::pin(async { answer(StatusCode::FORBIDDEN, text) })
    }))
    .await;
    let environment = |name: &str| {
        (name == "AZURE_STORAGE_SAS_TOKEN").then(|| "sv=2022-11-02&se=2001-01-01&sig=x".to_owned())
    };
    let settings = Azure { account_key: String::new(), ..azure_at(&server) };
    let store = Store::open(&StoreSettings::Azure(settings), &environment, timeouts()).unwrap();
    let reason = store.list().await.unwrap_err().to_string();
    assert!(
        reason.contains("the SAS token has expired or isn't valid yet; create a new one"),
        "{reason}"
    );
}

/// A credentials file for workload identity federation, whose token is exchanged for a Google token.
#[tokio::test]
async fn google_takes_the_identity_of_another_provider() {
    let server = Server::start(Arc::new(|seen, _| {
        Box::pin(async move {
            let empty = "<ListBucketResult><IsTruncated>false</IsTruncated></ListBucketResult>";
            match (&seen.path[..], seen.header("authorization")) {
                ("/sts", _) => answer(
                    StatusCode::OK,
                    "{\"access_token\":\"t\",\"expires_in\":3600}".to_owned(),
                ),
                (_, Some("Bearer t")) => answer(StatusCode::OK, empty.to_owned()),
                _ => refused(StatusCode::UNAUTHORIZED, "AuthenticationRequired"),
            }
        })
    }))
    .await;
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("external.json");
    std::fs::write(folder.path().join("subject"), "theirs").unwrap();
    let external = format!(
        "{{\"type\":\"external_account\",\"audience\":\"a\",\"subject_token_type\":\"j\",\"token_url\":\"{}/sts\",\
         \"credential_source\":{{\"file\":\"{}/subject\"}}}}",
        server.url,
        folder.path().display()
    );
    std::fs::write(&file, external).unwrap();
    let settings = StoreSettings::Gcs(Gcs {
        bucket: "b".into(),
        endpoint: server.url.clone(),
        ..Gcs::default()
    });
    let environment =
        |name: &str| (name == "GOOGLE_APPLICATION_CREDENTIALS").then(|| file.display().to_string());
    let store = Store::open(&settings, &environment, timeouts()).unwrap();
    assert_eq!(ids(&store).await, [0; 0]);
    assert_eq!(server.count("POST", ""), 1);
}

/// Application Default Credentials: a service account with a key that only this test uses.
#[tokio::test]
async fn google_requests_are_authenticated() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("account.json");
    std::fs::write(&file, include_str!("emulations/account.json")).unwrap();
    let server = Server::start(Arc::new(|_, _| {
        Box::pin(async {
            let empty = "<ListBucketResult><IsTruncated>false</IsTruncated></ListBucketResult>";
            answer(StatusCode::OK, empty.to_owned())
        })
    }))
    .await;
    let settings = StoreSettings::Gcs(Gcs {
        bucket: "b".into(),
        endpoint: server.url.clone(),
        ..Gcs::default()
    });
    let environment =
        |name: &str| (name == "GOOGLE_APPLICATION_CREDENTIALS").then(|| file.display().to_string());
    let store = Store::open(&settings, &environment, timeouts()).unwrap();
    assert_eq!(ids(&store).await, [0; 0]);
    let seen = server.seen().remove(0);
    let token = seen.header("authorization").unwrap();
    let claims = token.strip_prefix("Bearer ").unwrap().split('.').nth(1).unwrap();
    let claims = base64_simd::URL_SAFE_NO_PAD.decode_to_vec(claims).unwrap();
    let claims: serde_json::Value = serde_json::from_slice(&claims).unwrap();
    assert_eq!(claims["iss"], "backup@acme.iam.gserviceaccount.com");

    let text = format!("\u{feff}{}", include_str!("emulations/account.json"));
    std::fs::write(&file, Vec::from_iter(text.encode_utf16().flat_map(u16::to_le_bytes))).unwrap();
    assert_eq!(ids(&Store::open(&settings, &environment, timeouts()).unwrap()).await, [0; 0]);

    std::fs::write(&file, "{}").unwrap();
    let opened = Store::open(&settings, &environment, timeouts()).map(|_| ());
    assert!(opened.is_err(), "{opened:?}");
}

/// The public account of Azurite and other Azure emulators.
const AZURITE: (&str, &str) = (
    "devstoreaccount1",
    "Eby8vdM02xNOcqFlqUwJPLlmEtlCDXJ1OUzFT50uSRZ6IFsuFq2UVErCz4I6tq/K1SZFPTOtr/KBHBeksoGMGw==",
);

/// A running Azurite on a free port.
struct Azurite {
    process: std::process::Child,
    /// Reads its output, since it exits when its output is closed.
    reader: Option<std::thread::JoinHandle<()>>,
    url: String,
}

impl Drop for Azurite {
    fn drop(&mut self) {
        self.process.kill().unwrap();
        self.process.wait().unwrap();
        self.reader.take().unwrap().join().unwrap();
    }
}

impl Azurite {
    /// Starts Azurite; `None` if it isn't installed.
    fn start() -> Option<Self> {
        use std::process::{Command, Stdio};

        let mut process = Command::new("azurite-blob")
            .args([
                "--inMemoryPersistence",
                "--skipApiVersionCheck",
                "--disableTelemetry",
                "--blobPort",
                "0",
            ])
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()
            .ok()?;
        let stdout = std::io::BufReader::new(process.stdout.take().unwrap());
        let mut stdout = std::io::BufRead::lines(stdout);
        let url = stdout.find_map(|line| {
            let line = line.unwrap();
            let (_, url) = line.split_once("successfully listens on ")?;
            Some(format!("{}/{}", url.trim(), AZURITE.0))
        });
        Some(Self {
            process,
            reader: Some(std::thread::spawn(move || stdout.map_while(Result::ok).for_each(drop))),
            url: url.expect("Azurite prints its address"),
        })
    }

    /// Creates a container, which the store itself never does.
    async fn make(&self, container: &str) {
        let key = base64_simd::STANDARD.decode_to_vec(AZURITE.1).unwrap();
        let date = now();
        let version = "2023-11-03";
        let text = format!(
            "PUT\n\n\n\n\n\n\n\n\n\n\n\nx-ms-date:{date}\nx-ms-version:{version}\n/{0}/{0}/{container}\nrestype:container",
            AZURITE.0
        );
        let key = hmac::Key::new(hmac::HMAC_SHA256, &key);
        let signature = base64_simd::STANDARD.encode_to_string(hmac::sign(&key, text.as_bytes()));
        let made = reqwest::Client::builder()
            .tls_backend_preconfigured(tls())
            .build()
            .unwrap()
            .put(format!("{}/{container}?restype=container", self.url))
            .header("x-ms-date", date)
            .header("x-ms-version", version)
            .header("authorization", format!("SharedKey {}:{signature}", AZURITE.0))
            .header("content-length", "0")
            .send()
            .await
            .unwrap();
        assert_eq!(made.status(), StatusCode::CREATED, "{}", made.text().await.unwrap());
    }
}

/// A TLS configuration for a client that only sends unencrypted requests.
fn tls() -> rustls::ClientConfig {
    #[expect(deprecated, reason = "the program uses ring too")]
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    rustls::ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_root_certificates(rustls::RootCertStore::empty())
        .with_no_client_auth()
}

#[tokio::test]
async fn azurite_passes_the_suite() {
    let Some(azurite) = Azurite::start() else {
        testkit::skip("azurite-blob is not installed");
        return;
    };
    for (name, test_case) in TEST_CASES {
        // Container names can't contain underscores.
        let container = &name.replace('_', "-");
        azurite.make(container).await;
        let settings = Azure {
            account_name: AZURITE.0.into(),
            account_key: AZURITE.1.into(),
            container_name: container.into(),
            prefix: "dc1/consul".into(),
            endpoint: azurite.url.clone(),
            ..Azure::default()
        };
        test_case(&open(&StoreSettings::Azure(settings)).unwrap()).await;
    }
}

#[tokio::test]
async fn only_server_errors_inside_an_azure_batch_are_retried() {
    for (status, is_removed) in [("503 Server Busy", true), ("403 Forbidden", false)] {
        let server =
            azure_server_with(Container { delete_fault: Some(status), ..Container::default() })
                .await;
        let store = open(&StoreSettings::Azure(azure_at(&server))).unwrap();
        write(&store, named(1), b"x").await.unwrap();
        let removed = store.remove(named(1)).await;
        assert_eq!(
            matches!(removed, Err(StoreError::AccessDenied { .. })),
            !is_removed,
            "{removed:?}"
        );
        assert_eq!(ids(&store).await.is_empty(), is_removed, "{status}");
    }
}
