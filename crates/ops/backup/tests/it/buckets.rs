//! Buckets that are opened by their URLs: parameters, regions, prefixes, orders of listings, and the test of the right to write.

use std::collections::BTreeSet;
use std::fs;
use std::sync::Arc;

use backup::attempts::Entry;
use backup::location::parse_store;
use backup::stores::{Store, StoreError};
use http::StatusCode;

use crate::emulations::{ACCOUNT, Container, KEY_TEXT, azure_server_with};
use crate::server::{
    BUCKET, Fault, ID, Options, REGION, S3Server, SECRET, SeenRequest, Server, refusal, timeouts,
};
use crate::suite::{PART, changes, claim, content, ids, named, read, write};

/// Opens a URL with the keys of the servers, unless the variables have others.
fn open(url: &str, variables: &[(&str, &str)]) -> Store {
    let usual = [
        ("AWS_ACCESS_KEY_ID", ID),
        ("AWS_SECRET_ACCESS_KEY", SECRET),
        ("AWS_EC2_METADATA_DISABLED", "true"),
        ("AZURE_STORAGE_ACCOUNT", ACCOUNT),
        ("AZURE_STORAGE_KEY", KEY_TEXT),
    ];
    let environment = |name: &str| {
        variables.iter().chain(&usual).find(|it| it.0 == name).map(|it| it.1.to_owned())
    };
    Store::open(&parse_store(url, &environment).unwrap(), &environment, timeouts()).unwrap()
}

/// The server of a cloud.
struct Cloud {
    scheme: &'static str,
    server: Server,
    files: Option<S3Server>,
}

const SCHEMES: [&str; 3] = ["s3", "gs", "az"];

impl Cloud {
    async fn start(scheme: &'static str, options: Options) -> Self {
        if scheme == "az" {
            let server = azure_server_with(Container {
                is_immutable: options.is_immutable,
                ..Container::default()
            });
            return Self { scheme, server: server.await, files: None };
        }
        let files = S3Server::with(Options { is_google: scheme == "gs", ..options }, |_| {}).await;
        Self { scheme, server: files.server.clone(), files: Some(files) }
    }

    fn url(&self, prefix: &str, parameters: &str) -> String {
        format!("{}://{BUCKET}/{prefix}?endpoint={}&{parameters}", self.scheme, self.server.url)
    }

    fn open(&self, prefix: &str, parameters: &str) -> Store {
        open(&self.url(prefix, parameters), &[("AWS_REGION", REGION)])
    }
}

#[tokio::test]
async fn the_region_of_the_url_counts_until_amazon_names_another() {
    for (region, refusals) in [(REGION, 0), ("us-east-1", 1), ("ap-south-1", 1)] {
        let cloud = Cloud::start("s3", Options::default()).await;
        let url = cloud.url("p", &format!("region={region}&path_style=true"));
        let store =
            open(&url, &[("AWS_REGION", "sa-east-1"), ("AWS_ENDPOINT_URL", "ftp://unused")]);
        write(&store, named(1), b"x").await.unwrap();
        assert_eq!(ids(&store).await, [1]);
        assert_eq!(cloud.server.seen().len(), 3 + refusals, "{region}");
    }
}

#[tokio::test]
async fn the_profile_of_the_url_outranks_the_keys_of_the_environment() {
    let cloud = Cloud::start("s3", Options::default()).await;
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(
        &file,
        format!("[offsite]\naws_access_key_id={ID}\naws_secret_access_key={SECRET}\n"),
    )
    .unwrap();
    let variables = [
        ("AWS_SHARED_CREDENTIALS_FILE", file.path().to_str().unwrap()),
        ("AWS_ACCESS_KEY_ID", "AKIAOTHER"),
    ];
    let list = async |parameters| open(&cloud.url("p", parameters), &variables).list().await;
    list("profile=offsite").await.unwrap();
    let error = list("").await.unwrap_err().to_string();
    assert!(error.contains("unknown access key id"), "{error}");
}

#[tokio::test]
async fn each_upload_names_the_encryption_of_the_url() {
    const SSE: &str = "x-amz-server-side-encryption";
    for (scheme, parameters, header, value, size) in [
        ("s3", "sse=AES256", SSE, "AES256", 1),
        ("s3", "sse=aws:kms", SSE, "aws:kms", 1),
        ("s3", "kms_key=alias/k", "x-amz-server-side-encryption-aws-kms-key-id", "alias/k", PART),
        ("gs", "kms_key=projects/p/k", "x-goog-encryption-kms-key-name", "projects/p/k", PART),
        ("az", "encryption_scope=s", "x-ms-encryption-scope", "s", PART),
    ] {
        let cloud = Cloud::start(scheme, Options::default()).await;
        let store = cloud.open("p", parameters);
        write(&store, named(1), &content(size)).await.unwrap();
        store.write_note(named(1), "{}".into()).await.unwrap();
        store.test_write().await.unwrap();
        store.remove(named(1)).await.unwrap();
        // Azure's REST API, "Put Block" and "Put Block List", Request headers (encryption scope).
        let names_it = |it: &&SeenRequest| it.begins_object() || it.is("PUT", "comp=block");
        let seen = cloud.server.seen();
        let sent = Vec::from_iter(seen.iter().filter(names_it).map(|it| it.header(header)));
        assert_eq!(sent, vec![Some(value); if scheme == "az" { 4 } else { 3 }], "{parameters}");
    }
}

#[tokio::test]
async fn any_prefix_works_and_notes_in_its_percent_encoded_twin_are_found() {
    for scheme in SCHEMES {
        let cloud = Cloud::start(scheme, Options::default()).await;
        let open = || cloud.open("zürich/a b+c&100%", "");
        // Releases up to 0.5.0 wrote notes there.
        let twin = || cloud.open("z%C3%BCrich/a b+c&100%25", "");
        for id in 1..=3 {
            write(&open(), named(id), b"x").await.unwrap();
            twin().write_note(named(id), "old".into()).await.unwrap();
        }
        open().write_note(named(3), "new".into()).await.unwrap();
        let listed = open();
        assert_eq!(
            Vec::from_iter(listed.list().await.unwrap().iter().map(|it| it.has_note)),
            [true; 3],
            "{scheme}"
        );
        for (store, id, note) in [(&listed, 1, "old"), (&open(), 2, "old"), (&listed, 3, "new")] {
            assert_eq!(read(store, named(id)).await.unwrap(), "x");
            assert_eq!(store.read_note(named(id)).await.unwrap().unwrap(), note, "{scheme}");
            store.remove(named(id)).await.unwrap();
            assert_eq!(twin().read_note(named(id)).await.unwrap(), None, "{scheme}");
        }
        assert_eq!(listed.list().await.unwrap(), []);
    }
}

#[tokio::test]
async fn a_listing_skips_keys_only_at_a_service_that_sorts_them() {
    for is_unsorted in [false, true] {
        let cloud = Cloud::start("s3", Options { is_unsorted, ..Options::default() }).await;
        let folder = cloud.files.as_ref().unwrap().objects();
        let all = Vec::from_iter((0..1_100).map(|after| changes(1, after)));
        fs::create_dir_all(folder.join(all[0].to_string()).parent().unwrap()).unwrap();
        for key in
            all.iter().map(ToString::to_string).chain((1..=5).map(|id| named(id).to_string()))
        {
            fs::write(folder.join(key), "x").unwrap();
        }
        let store = cloud.open("dc1/consul", "");
        for (after, expected) in
            [(1_050, &all[1_051..1_056]), (3, &all[4..9]), (1_097, &all[1_098..])]
        {
            let page = store.list_changes_after(Some(all[after]), 5).await.unwrap();
            assert_eq!(Vec::from_iter(page.iter().map(|it| it.name)), expected);
        }
        assert_eq!(ids(&store).await, [1, 2, 3, 4, 5]);
        assert_eq!(cloud.server.count("GET", "start-after") == 0, is_unsorted);
    }
}

#[tokio::test]
async fn a_page_with_status_200_is_not_trusted() {
    let object = |key| {
        format!(
            "<Contents><Key>{key}</Key><Size>1</Size><LastModified>2020-01-01T00:00:00Z</LastModified></Contents>"
        )
    };
    let page = |inside: &str| {
        format!(
            "<ListBucketResult>{}{inside}</ListBucketResult>",
            object("p/consul-1500000000000000001.snap")
        )
    };
    for scheme in ["s3", "gs"] {
        let cloud = Cloud::start(scheme, Options::default()).await;
        let store = cloud.open("p", "");
        for (text, expected) in [
            // S3 API Reference, "ListObjectsV2": "A 200 OK response can contain valid or invalid XML."
            ("<Error><Code>Odd</Code><Message>No.</Message></Error>".to_owned(), "Odd: No."),
            ("<html><body>Sign in</body></html>".to_owned(), "the response is not a listing"),
            // A service that knows only "ListObjects" has a `NextMarker` instead.
            (page("<IsTruncated>true</IsTruncated>"), "names no next page"),
            // S3 User Guide, "Naming Amazon S3 objects": a key is any UTF-8 text.
            (page("<CommonPrefixes><Prefix>p//</Prefix></CommonPrefixes>"), "Ok(1)"),
            (
                page(
                    &(object("p/a\tb")
                        + &object("p/..")
                        + &object("p/&#x1;")
                        + &object("p/consul-1500000000000000002.snap")),
                ),
                "Ok(2)",
            ),
        ] {
            cloud.server.fault(move |_| Some(Fault::Answer(StatusCode::OK, text.clone())));
            let listed = format!("{:?}", store.list().await.map(|it| it.len()));
            assert!(listed.contains(expected), "{scheme}: {listed}");
        }
    }
}

#[tokio::test]
async fn the_authorities_of_aws_ca_bundle_are_trusted() {
    let cloud = Cloud::start("s3", Options::default()).await;
    let own = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
    let key = wire::pem::private_key(own.signing_key.serialize_pem().as_bytes()).unwrap();
    #[expect(deprecated, reason = "the program uses ring too")]
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let config = rustls::ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap();
    let config = config.with_no_client_auth().with_single_cert(vec![own.cert.der().clone()], key);
    let acceptor = tokio_rustls::TlsAcceptor::from(Arc::new(config.unwrap()));
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("s3://{BUCKET}/p?endpoint=https://{}", listener.local_addr().unwrap());
    let address = cloud.server.url.replace("http://", "");
    tokio::spawn(async move {
        while let Ok((socket, _)) = listener.accept().await {
            let Ok(mut client) = acceptor.accept(socket).await else { continue };
            let mut server = tokio::net::TcpStream::connect(&address).await.unwrap();
            tokio::spawn(
                async move { tokio::io::copy_bidirectional(&mut client, &mut server).await },
            );
        }
    });
    let error = open(&url, &[]).list().await.unwrap_err().to_string();
    assert!(error.contains("AWS_CA_BUNDLE"), "{error}");
    let file = tempfile::NamedTempFile::new().unwrap();
    let name = file.path().to_str().unwrap();
    let error = open(&url, &[("AWS_CA_BUNDLE", name)]).list().await.unwrap_err().to_string();
    assert!(error.contains(&format!("cannot use {name}, which AWS_CA_BUNDLE names")), "{error}");
    fs::write(&file, [b"# caf\xe9\n", own.cert.pem().as_bytes()].concat()).unwrap();
    open(&url, &[("AWS_CA_BUNDLE", name)]).test_write().await.unwrap();
}

#[tokio::test]
async fn the_test_of_writing_needs_only_the_right_to_put() {
    let denied = || refusal(403, "AccessDenied", "No.");
    for scheme in SCHEMES {
        let cloud = Cloud::start(scheme, Options::default()).await;
        let store = cloud.open("p", "");
        store.test_write().await.unwrap();
        assert_eq!((cloud.server.count("PUT", ""), cloud.server.seen().len()), (1, 2));
        assert!(cloud.files.as_ref().is_none_or(|it| it.keys().is_empty()));
        cloud.server.fault(move |seen| (seen.method != "PUT").then(denied));
        store.test_write().await.unwrap();
        cloud.server.fault(move |seen| (seen.method != "GET").then(denied));
        let error = store.test_write().await.unwrap_err();
        std::assert_matches!(error, StoreError::AccessDenied { .. }, "{scheme}: {error}");
        assert_eq!(store.inventory().await.unwrap(), backup::stores::Inventory::default());
        assert_eq!(store.list_changes().await.unwrap(), []);
    }
}

#[tokio::test]
async fn an_immutable_bucket_takes_new_objects_and_keeps_old_ones() {
    for scheme in ["gs", "az"] {
        let cloud =
            Cloud::start(scheme, Options { is_immutable: true, ..Options::default() }).await;
        let store = cloud.open("p", "");
        for _ in 0..2 {
            store.test_write().await.unwrap();
        }
        // The retry after a lost response is refused, since the object is there.
        let mut paths = BTreeSet::new();
        cloud.server.fault(move |seen| {
            (seen.method == "PUT" && paths.insert(seen.path.clone())).then_some(Fault::Lose)
        });
        write(&store, named(1), b"x").await.unwrap();
        store.write_note(named(1), "{}".into()).await.unwrap();
        store.test_write().await.unwrap();
        for refused in [store.write_note(named(1), "[]".into()).await, store.remove(named(1)).await]
        {
            let error = refused.unwrap_err().to_string();
            assert!(error.contains("a retention policy or a hold protects the object"), "{error}");
        }
        assert_eq!(store.read_note(named(1)).await.unwrap().unwrap(), "{}");
        assert_eq!(ids(&store).await, [1]);
    }
}

#[tokio::test]
async fn a_record_whose_response_was_lost_is_known_by_its_content() {
    for (scheme, is_immutable) in
        [("s3", false), ("gs", false), ("gs", true), ("az", false), ("az", true)]
    {
        let cloud = Cloud::start(scheme, Options { is_immutable, ..Options::default() }).await;
        let store = cloud.open("p", "");
        let mut paths = BTreeSet::new();
        cloud.server.fault(move |seen| {
            (seen.method == "PUT" && paths.insert(seen.path.clone())).then_some(Fault::Lose)
        });
        assert!(store.append_attempt(1, &claim(1)).await.unwrap(), "{scheme}");
        for _ in 0..2 {
            assert!(store.has_conditional_create().await.unwrap(), "{scheme}");
        }
        if let Some(files) = &cloud.files {
            assert_eq!(files.keys().len(), 2, "{scheme}");
        }
    }
}

#[tokio::test]
async fn a_conflict_of_conditional_requests_is_retried() {
    let cloud = Cloud::start("s3", Options::default()).await;
    let mut conflict = Some(refusal(409, "ConditionalRequestConflict", "Again."));
    cloud.server.fault(move |seen| conflict.take_if(|_| seen.method == "PUT"));
    assert!(cloud.open("p", "").append_attempt(1, &claim(1)).await.unwrap());
    assert_eq!(cloud.server.count("PUT", ""), 2);
}

#[tokio::test]
async fn a_service_without_the_condition_is_found_out_and_still_keeps_records() {
    let ignoring =
        Cloud::start("gs", Options { ignores_condition: true, ..Options::default() }).await;
    let refusing = Cloud::start("s3", Options::default()).await;
    refusing.server.fault(|seen| {
        seen.header("if-none-match").map(|_| refusal(501, "NotImplemented", "No such header."))
    });
    for cloud in [ignoring, refusing] {
        let store = cloud.open("p", "");
        for _ in 0..2 {
            assert!(!store.has_conditional_create().await.unwrap(), "{}", cloud.scheme);
        }
        assert!(store.append_attempt(1, &claim(1)).await.unwrap());
        assert!(!store.append_attempt(1, &claim(2)).await.unwrap());
        assert_eq!(
            store.last_attempt().await.unwrap(),
            Some(Entry { number: 1, record: claim(1) })
        );
    }
}

#[tokio::test]
async fn the_last_record_is_found_without_a_listing_of_all() {
    let cloud = Cloud::start("s3", Options::default()).await;
    let folder = cloud.files.as_ref().unwrap().objects().join("attempts");
    fs::create_dir_all(&folder).unwrap();
    for number in 1..=1_100 {
        fs::write(folder.join(format!("{}.json", u64::MAX - number)), r#"{"Kind":"added"}"#)
            .unwrap();
    }
    let last = cloud.open("dc1/consul", "").last_attempt().await.unwrap().unwrap();
    assert_eq!(last.number, 1_100);
    // This server's first two pages have one key together, and its fourth would have the oldest.
    assert_eq!((cloud.server.count("GET", "list-type"), cloud.server.seen().len()), (3, 4));
    assert_eq!(cloud.server.seen()[0].parameter("max-keys").as_deref(), Some("100"));
}
