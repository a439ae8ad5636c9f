//! Stores that hang, reject requests, lose responses, return wrong data or fail in the middle: no incomplete snapshot ever becomes
//! visible, and errors name the cause.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use backup::stores::{Store, StoreSettings, Timeouts};
use futures::TryStreamExt;
use http::StatusCode;

use crate::server::{Fault, S3Server, SeenRequest, impatient, refusal, short_timeouts, timeouts};
use crate::suite::{PART, content, ids, named, read, write};

fn open(server: &S3Server, timeouts: Timeouts) -> Store {
    Store::open(&StoreSettings::S3(server.settings()), &|_| None, timeouts).unwrap()
}

/// Injects a fault into the first matching requests.
fn first(
    times: usize,
    fault: Fault,
    matches: impl Fn(&SeenRequest) -> bool + Send + 'static,
) -> impl FnMut(&SeenRequest) -> Option<Fault> + Send + 'static {
    let mut left = times;
    move |seen| {
        if left == 0 || !matches(seen) {
            return None;
        }
        left -= 1;
        Some(fault.clone())
    }
}

fn part(number: usize) -> impl Fn(&SeenRequest) -> bool {
    move |seen| {
        seen.method == "PUT"
            && seen.query.split('&').any(|pair| pair == format!("partNumber={number}"))
    }
}

#[tokio::test]
async fn part_2_of_3_fails_and_nothing_is_left() {
    let server = S3Server::start().await;
    let store = open(&server, impatient());
    server.server.fault(first(usize::MAX, refusal(500, "InternalError", "Ask later."), part(2)));
    let reason = write(&store, named(1), &content(2 * PART + 5)).await.unwrap_err();
    let text = reason.to_string();
    assert!(
        text.starts_with("cannot write dc1/consul/consul-1500000000000000001.snap ("),
        "{text}"
    );
    assert!(text.contains("InternalError: Ask later."), "{text}");
    // The part is retried, then the upload is aborted, and nothing remains.
    assert_eq!(server.server.count("PUT", "partNumber=2"), 2);
    assert_eq!(server.server.count("DELETE", "uploadId"), 1);
    assert_eq!(server.server.count("POST", "uploadId"), 0);
    assert_eq!(server.files(), (Vec::new(), Vec::new()));
    assert_eq!(ids(&store).await, [0; 0]);
}

#[tokio::test]
async fn part_2_of_3_fails_twice_and_all_is_there() {
    let server = S3Server::start().await;
    let store = open(&server, timeouts());
    server.server.fault(first(2, refusal(503, "SlowDown", "Less."), part(2)));
    let whole = content(2 * PART + 5);
    write(&store, named(1), &whole).await.unwrap();
    assert_eq!(server.server.count("PUT", "partNumber=2"), 3);
    assert!(read(&store, named(1)).await.unwrap() == whole);
}

#[tokio::test]
async fn a_hanging_store_times_out() {
    let server = S3Server::start().await;
    write(&open(&server, timeouts()), named(1), b"there").await.unwrap();
    let store = open(&server, short_timeouts());
    let hang = |matches: fn(&SeenRequest) -> bool| {
        server.server.fault(first(usize::MAX, Fault::Hang, matches))
    };
    hang(|seen| seen.is("PUT", "partNumber=2"));
    let mut errors = vec![write(&store, named(2), &content(PART + 1)).await.unwrap_err()];
    hang(|seen| seen.method == "PUT" && seen.query.is_empty());
    errors.push(write(&store, named(2), b"x").await.unwrap_err());
    hang(|seen| seen.is("POST", "uploads"));
    errors.push(write(&store, named(2), &content(2 * PART)).await.unwrap_err());
    hang(|seen| seen.is("GET", "list-type"));
    errors.push(store.list().await.unwrap_err());
    hang(|seen| seen.is("GET", ""));
    errors.push(store.get(named(1)).await.map(|_| ()).unwrap_err());
    hang(|seen| seen.is("DELETE", ""));
    errors.push(store.remove(named(1)).await.unwrap_err());
    for reason in errors {
        let text = reason.to_string();
        assert!(text.contains("the store sent no data for 500ms"), "{text}");
    }
    // The same in the middle of a response.
    server.server.fault(first(usize::MAX, Fault::Stall(2), |seen| seen.is("GET", "")));
    let content = store.get(named(1)).await.unwrap();
    let reason = content.try_collect::<Vec<_>>().await.unwrap_err();
    assert!(reason.to_string().contains("sent no data"), "{reason}");
    server.server.fault(|_| None);
    assert_eq!(ids(&store).await, [1]);
}

#[tokio::test]
async fn a_lost_response_does_not_lose_the_snapshot() {
    let server = S3Server::start().await;
    let store = open(&server, timeouts());
    // The upload is completed, but the response is lost.
    server.server.fault(first(1, Fault::Lose, |seen| seen.is("POST", "uploadId")));
    let whole = content(PART);
    write(&store, named(1), &whole).await.unwrap();
    assert!(read(&store, named(1)).await.unwrap() == whole);
    server.server.fault(first(1, Fault::Lose, |seen| seen.is("PUT", "")));
    write(&store, named(2), b"short").await.unwrap();
    assert_eq!(ids(&store).await, [1, 2]);
    // If the request itself fails, no snapshot becomes visible.
    server.server.fault(first(usize::MAX, refusal(500, "InternalError", "No."), |seen| {
        seen.is("POST", "uploadId")
    }));
    write(&open(&server, impatient()), named(3), &whole).await.unwrap_err();
    assert_eq!(ids(&store).await, [1, 2]);
}

#[tokio::test]
async fn an_interrupted_download_is_resumed() {
    let server = S3Server::start().await;
    let store = open(&server, timeouts());
    let whole = content(3 << 20);
    write(&store, named(1), &whole).await.unwrap();
    server.server.fault(first(2, Fault::Cut(1 << 20), |seen| seen.is("GET", "")));
    assert!(read(&store, named(1)).await.unwrap() == whole);
    let ranges: Vec<Option<String>> = (server.server.seen().iter())
        .filter(|seen| seen.method == "GET")
        .map(|seen| seen.header("range").map(str::to_owned))
        .collect();
    assert_eq!(ranges.len(), 3);
    assert!(ranges[0].is_none() && ranges[1..].iter().all(Option::is_some), "{ranges:?}");
    // The time for retries is limited, and a truncated snapshot is an error.
    server.server.fault(first(usize::MAX, Fault::Cut(10), |seen| seen.is("GET", "")));
    assert!(read(&open(&server, impatient()), named(1)).await.is_err());
}

#[tokio::test]
async fn a_download_is_resumed_without_ranges_but_never_from_another_object() {
    let server = S3Server::start().await;
    let (store, whole) = (open(&server, timeouts()), content(3 << 20));
    write(&store, named(1), &whole).await.unwrap();
    let cut = || first(1, Fault::Cut(1 << 20), |seen| seen.is("GET", ""));
    let has_range = |seen: &SeenRequest| seen.header("range").is_some();
    let (mut once, ignored) = (cut(), Fault::Answer(StatusCode::OK, "all of it".to_owned()));
    let mut rest = first(1, ignored, has_range);
    server.server.fault(move |seen| once(seen).or_else(|| rest(seen)));
    assert!(read(&store, named(1)).await.unwrap() == whole);
    assert_eq!(server.server.count("GET", ""), 3);
    let (mut once, mut rest) =
        (cut(), first(1, Fault::WrongHeader("etag", "other".into()), has_range));
    server.server.fault(move |seen| once(seen).or_else(|| rest(seen)));
    let error = read(&store, named(1)).await.unwrap_err().to_string();
    assert!(error.contains("it was replaced during the download"), "{error}");
}

#[tokio::test]
async fn each_kind_of_request_is_repeated_after_silence_and_after_refusals() {
    let kinds = [
        ("POST", "uploads"),
        ("PUT", "partNumber=2"),
        ("PUT", ""),
        ("HEAD", ""),
        ("GET", "list-type"),
        ("GET", ""),
        ("DELETE", ""),
    ];
    let server = S3Server::start().await;
    let store =
        open(&server, Timeouts { response: std::time::Duration::from_millis(300), ..timeouts() });
    let whole = content(PART + 1);
    for (fault, times) in [(Fault::Hang, 1), (refusal(503, "SlowDown", "Less."), 2)] {
        let rule = |(method, query): (&'static str, &'static str)| {
            first(times, fault.clone(), move |seen| {
                seen.is(method, query) && seen.query.is_empty() == query.is_empty()
            })
        };
        let mut rules = kinds.map(rule);
        server.server.fault(move |seen| rules.iter_mut().find_map(|rule| rule(seen)));
        write(&store, named(1), &whole).await.unwrap();
        store.write_note(named(1), "{}".into()).await.unwrap();
        assert_eq!(ids(&store).await, [1]);
        assert!(read(&store, named(1)).await.unwrap() == whole);
        store.remove(named(1)).await.unwrap();
        assert_eq!(server.keys(), [""; 0]);
    }
}

#[tokio::test]
async fn declared_lengths_are_not_trusted() {
    let server = S3Server::start().await;
    let store =
        open(&server, Timeouts { idle: std::time::Duration::from_secs(5), ..short_timeouts() });
    write(&store, named(1), b"0123456789").await.unwrap();
    // The announced length is greater than the actual one, and then smaller.
    for length in ["99999999999999", "3"] {
        server.server.fault(first(
            usize::MAX,
            Fault::WrongHeader("content-length", length.into()),
            |seen| seen.is("GET", ""),
        ));
        let got = read(&store, named(1)).await;
        assert!(got.as_ref().map_or(true, |got| got.len() == 3), "{length}: {got:?}");
        assert_eq!(got.is_err(), length != "3");
    }
    // The store has fewer bytes than were sent, so the upload fails.
    for size in [10, PART] {
        server.server.fault(first(1, Fault::WrongHeader("content-length", "7".into()), |seen| {
            seen.is("HEAD", "")
        }));
        let reason = write(&store, named(2), &content(size)).await.unwrap_err().to_string();
        assert!(
            reason.ends_with(&format!("{size} bytes were sent, but the store has 7")),
            "{reason}"
        );
        assert_eq!(ids(&store).await, [1]);
    }
    // The credentials may permit writing but not reading.
    server
        .server
        .fault(first(usize::MAX, refusal(403, "AccessDenied", "No."), |seen| seen.is("HEAD", "")));
    write(&store, named(2), b"x").await.unwrap();
    // A response that is too large is not read to its end.
    let endless = Fault::Answer(StatusCode::OK, "x".repeat(9 << 20));
    server.server.fault(first(usize::MAX, endless, |seen| seen.is("GET", "list-type")));
    let reason = store.list().await.unwrap_err().to_string();
    assert!(reason.contains("the store's response is too large"), "{reason}");
    // A note that exceeds the maximum size.
    store.write_note(named(1), "{}".into()).await.unwrap();
    std::fs::write(
        server.objects().join("consul-1500000000000000001.snap.json"),
        vec![b' '; 70_000],
    )
    .unwrap();
    server.server.fault(|_| None);
    let reason = store.read_note(named(1)).await.unwrap_err().to_string();
    assert!(reason.contains("it is too large, and the maximum is 65536"), "{reason}");
}

#[tokio::test]
async fn a_denied_listing_is_told_from_a_failed_one() {
    let server = S3Server::start().await;
    let store = open(&server, timeouts());
    server.server.fault(|_| Some(refusal(403, "AccessDenied", "No.")));
    for error in [store.list().await.unwrap_err(), store.list_changes().await.unwrap_err()] {
        std::assert_matches!(error, backup::stores::StoreError::AccessDenied { .. }, "{error}");
    }
}

#[tokio::test]
async fn a_note_is_read_again_only_after_it_has_changed() {
    let server = S3Server::start().await;
    let (store, other) = (open(&server, timeouts()), open(&server, timeouts()));
    for (note, reads) in [("{}", 1), ("{ }", 2)] {
        other.write_note(named(1), note.into()).await.unwrap();
        for _ in 0..2 {
            store.list().await.unwrap();
            assert_eq!(store.read_note(named(1)).await.unwrap().unwrap(), note);
        }
        assert_eq!(server.server.count("GET", "") - server.server.count("GET", "list-type"), reads);
    }
}

#[tokio::test]
async fn a_listing_resumes_at_the_failed_page() {
    let server = S3Server::start().await;
    let store = open(&server, timeouts());
    write(&store, named(1), b"x").await.unwrap();
    let all: Vec<u64> = (10_000..11_100).collect();
    store.remove(named(1)).await.unwrap();
    for id in &all {
        let file = server.objects().join(named(*id).to_string());
        std::fs::write(file, b"x").unwrap();
    }
    assert_eq!(ids(&store).await, all);
    assert_eq!(server.server.count("GET", "list-type"), 4);

    // The last page is rejected and then cut off.
    let pages = Arc::new(AtomicUsize::new(0));
    let counted = Arc::clone(&pages);
    let is_last = |seen: &SeenRequest| seen.is("GET", "continuation-token=3");
    let mut refused = first(2, refusal(503, "SlowDown", "Less."), is_last);
    let mut cut = first(3, Fault::Cut(5_000), is_last);
    server.server.fault(move |seen| {
        counted.fetch_add(1, Ordering::Relaxed);
        refused(seen).or_else(|| cut(seen))
    });
    assert_eq!(ids(&store).await, all);
    assert_eq!(pages.load(Ordering::Relaxed), 4 + 5);

    // A page that always fails ends the listing.
    server.server.fault(first(usize::MAX, Fault::Cut(5_000), is_last));
    open(&server, impatient()).list().await.unwrap_err();
}

#[tokio::test]
async fn store_errors_include_a_remedy() {
    let server = S3Server::start().await;
    let store = open(&server, impatient());
    for (fault, expected) in [
        (
            refusal(403, "RequestTimeTooSkewed", "The difference is too large."),
            "this machine's clock is wrong, so the store rejects its signatures; set the clock (the store returned: The \
             difference is too large.)",
        ),
        (
            refusal(403, "AccessDenied", "Not you."),
            "AccessDenied: Not you.; check the credentials and their permissions",
        ),
        (
            refusal(404, "NoSuchBucket", "Gone."),
            "the bucket doesn't exist; create it, or correct its name in the settings (the store returned: Gone.)",
        ),
        (
            refusal(400, "ExpiredToken", "Too old."),
            "the session token is invalid or has expired; get new credentials (the store returned: Too old.)",
        ),
        (
            refusal(301, "PermanentRedirect", "Elsewhere."),
            "the bucket is in another region; set its region",
        ),
        (
            refusal(400, "KMS.NotFoundException", "No key."),
            "the KMS key can't be used; check its id and the permissions of the credentials (the \
             store returned: No key.)",
        ),
        (
            refusal(507, "XMinioStorageFull", "Full."),
            "the store is full; free some space or keep fewer snapshots (the store returned: Full.)",
        ),
    ] {
        server.server.fault(first(usize::MAX, fault, |seen| seen.method != "DELETE"));
        for size in [1, PART] {
            let reason = write(&store, named(1), &content(size)).await.unwrap_err();
            assert!(reason.to_string().ends_with(expected), "{reason}");
        }
    }
    server.server.fault(|_| None);
    assert_eq!(ids(&store).await, [0; 0]);

    // Status 404 for a listing doesn't say that any object is missing.
    server.server.fault(first(usize::MAX, refusal(404, "", ""), |_| true));
    let reason = store.list().await.unwrap_err().to_string();
    assert!(reason.ends_with("404; check the endpoint and the bucket's name"), "{reason}");

    // Nothing listens at the endpoint.
    let mut settings = server.settings();
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    settings.endpoint = format!("http://{}", listener.local_addr().unwrap());
    drop(listener);
    let store = Store::open(&StoreSettings::S3(settings), &|_| None, short_timeouts()).unwrap();
    let reason = store.list().await.unwrap_err().to_string();
    assert!(reason.contains("onnection refused"), "{reason}");
}

#[tokio::test]
async fn an_upload_after_one_that_was_interrupted_goes_well() {
    let server = S3Server::start().await;
    let store = open(&server, timeouts());
    let mut upload = store.begin_upload(named(1)).await.unwrap();
    upload.write(content(2 * PART)).await.unwrap();
    // The process is killed, so the upload isn't aborted.
    drop(upload);
    drop(store);
    let store = open(&server, timeouts());
    assert_eq!(ids(&store).await, [0; 0]);
    let whole = content(PART + 1);
    write(&store, named(2), &whole).await.unwrap();
    assert!(read(&store, named(2)).await.unwrap() == whole);
    assert_eq!(ids(&store).await, [2]);
}
