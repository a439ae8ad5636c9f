//! The files of the web console, and the compression of its summaries.

use std::sync::LazyLock;
use std::{fs, io};

use api::UiFiles;
use bytes::Bytes;
use flate2::bufread::{GzDecoder, GzEncoder};
use futures::StreamExt;
use http_server::{Method, Request, Response, ResponseBody, Service, ServiceResponse};
use model::{KeySummary, ReadResponse, Summary};
use testkit::{FakeCluster, FakeResponse};

use crate::fixtures;

const CONTENT: &str = r#"<base href="./" />"#;
const EMBEDDED: UiFiles = UiFiles::Embedded { digest: "abc", find };

fn find(name: &str) -> Option<&'static [u8]> {
    static COMPRESSED: LazyLock<Vec<u8>> = LazyLock::new(|| {
        let mut out = Vec::new();
        let mut encoder = GzEncoder::new(CONTENT.as_bytes(), flate2::Compression::fast());
        io::copy(&mut encoder, &mut out).unwrap();
        out
    });
    ["index.html", "lib/a.js"].contains(&name).then(|| &COMPRESSED[..])
}

fn header(response: &Response, name: &str) -> String {
    response.header(name).map(ToString::to_string).unwrap_or_default()
}

/// Returns the response and its decompressed body.
async fn exchange(
    fake: &FakeCluster,
    ui: Option<UiFiles>,
    path: &str,
    encodings: &str,
) -> (Response, String) {
    let api =
        api::service(fake.cluster(), fixtures::agent(), api::Config { ui, ..Default::default() });
    let request = Request::new(&Method::GET, path, &[("Accept-Encoding", encodings)], Bytes::new());
    let mut response = match api.call(request.unwrap()) {
        ServiceResponse::Ready(response) => response,
        ServiceResponse::Deferred(future) | ServiceResponse::LongPoll(future) => future.await,
    };
    let body = match &mut response.body {
        ResponseBody::Full(body) => body.to_vec(),
        ResponseBody::Stream(chunks) => {
            chunks.map(Result::unwrap).collect::<Vec<_>>().await.concat()
        }
    };
    let text = match &*header(&response, "Content-Encoding") {
        "gzip" => io::read_to_string(GzDecoder::new(&body[..])),
        _ => io::read_to_string(&body[..]),
    };
    (response, text.unwrap())
}

async fn get(files: &UiFiles, path: &str) -> (Response, String) {
    exchange(&FakeCluster::new(), Some(files.clone()), path, "identity").await
}

#[tokio::test]
async fn every_page_gets_the_index_with_a_relative_base() {
    for (path, base) in [
        ("/ui/", "~abc/"),
        ("/ui/dc1/kv?key=a/b", "../~abc/"),
        ("/ui/dc1/services/a%2F..%2Fb.js", "../../~abc/"),
        ("/ui/dc1//x/", "../../../~abc/"),
    ] {
        let (response, body) = get(&EMBEDDED, path).await;
        assert_eq!(body, CONTENT.replace("./", base));
        assert_eq!(header(&response, "Cache-Control"), "no-cache");
        assert!(header(&response, "Content-Security-Policy").starts_with("default-src 'none'; "));
    }
    for (path, location) in [("/", "/ui/"), ("/ui?a=b", "/ui/?a=b")] {
        assert_eq!(header(&get(&EMBEDDED, path).await.0, "Location"), location);
    }
}

#[tokio::test]
async fn files_are_cached_by_digest_and_compressed_on_request() {
    for (accepted, used) in
        [("br, GZIP", "gzip"), ("gzip; q=0.5", "gzip"), ("gzip;q=0", ""), ("br", "")]
    {
        let (response, body) =
            exchange(&FakeCluster::new(), Some(EMBEDDED), "/ui/~abc/lib/a.js", accepted).await;
        assert_eq!((&*body, &*header(&response, "Content-Encoding")), (CONTENT, used));
        assert_eq!(header(&response, "Content-Type"), "text/javascript; charset=utf-8");
        assert!(header(&response, "Cache-Control").ends_with("immutable"));
    }
    for path in ["/ui/~old/lib/a.js", "/ui/~abc/lib/b.js"] {
        assert_eq!(get(&EMBEDDED, path).await.0.status, 404);
    }
}

#[tokio::test]
async fn a_directory_serves_only_its_own_visible_files() {
    let parent = tempfile::tempdir().unwrap();
    let root = parent.path().join("web");
    fs::create_dir_all(root.join("lib")).unwrap();
    let files = UiFiles::Directory(root.clone());
    assert_eq!(get(&files, "/ui/").await.0.status, 404);
    for name in ["index.html", "lib/a b.js", ".hidden", "../outside"] {
        fs::write(root.join(name), CONTENT).unwrap();
    }
    assert_eq!(get(&files, "/ui/dc1/nodes").await.1, CONTENT.replace("./", "../~dir/"));
    for path in ["/ui/~dir/lib/a%20b.js", "/ui/lib/a%20b.js"] {
        assert_eq!(get(&files, path).await.1, CONTENT);
    }
    let absolute = parent.path().join("outside").display().to_string();
    for name in ["../outside", "%2e%2e%2Foutside", &absolute, ".hidden", "lib", "a%00"] {
        assert_eq!(get(&files, &format!("/ui/~dir/{name}")).await.0.status, 404, "{name}");
    }
    fs::write(root.join("index.html"), "another interface").unwrap();
    let (response, body) = get(&files, "/ui/").await;
    assert_eq!((&*body, response.header("Content-Security-Policy")), ("another interface", None));
}

#[tokio::test]
async fn long_summaries_are_compressed() {
    for (total, accepted, used) in
        [(1, "gzip", ""), (1000, "gzip", "gzip"), (30_000, "gzip", "gzip"), (1000, "br", "")]
    {
        let rows = (0..total).map(|n| KeySummary { key: format!("{n}/").into(), metadata: None });
        let keys = Summary { rows: rows.collect(), total, is_filtered: false };
        let fake = FakeCluster::new();
        fake.push_response(FakeResponse::Read(
            ReadResponse::KeySummaries(keys),
            rpc::Meta::default(),
        ));
        let (response, body) = exchange(&fake, None, "/v1/internal/ui/keys", accepted).await;
        assert_eq!(header(&response, "Content-Encoding"), used);
        let body: serde_json::Value = serde_json::from_str(&body).unwrap();
        assert_eq!(body["Keys"].as_array().unwrap().len(), total);
    }
}
