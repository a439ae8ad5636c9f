//! Uploads to S3: transient errors, slow connections, long lists of parts.

use std::sync::Arc;
use std::time::Duration;

use backup::stores::{S3, StoreSettings};
use http::StatusCode;
use tokio::sync::Notify;

use crate::server::{Fault, S3Server, SeenRequest, open, refusal};
use crate::suite::{PART, content, ids, named, read, write};

fn is_upload(seen: &SeenRequest) -> bool {
    seen.method == "PUT" && !seen.path.ends_with(".json")
}

/// Injects a fault into the first matching request.
fn once(
    fault: Fault,
    matches: fn(&SeenRequest) -> bool,
) -> impl FnMut(&SeenRequest) -> Option<Fault> + Send + 'static {
    let mut fault = Some(fault);
    move |seen| if matches(seen) { fault.take() } else { None }
}

#[tokio::test]
async fn retries_the_same_errors_as_aws_tools() {
    for (status, code) in
        [(400, "RequestTimeout"), (400, "BadDigest"), (400, "ExpiredToken"), (503, "SlowDown")]
    {
        let server = S3Server::start().await;
        let store = server.open();
        for (id, size) in [(1, 5), (2, PART + 5)] {
            let whole = content(size);
            let refused = refusal(status, code, "Once.");
            server.server.fault(once(refused, is_upload));
            write(&store, named(id), &whole).await.unwrap();
            assert!(read(&store, named(id)).await.unwrap() == whole, "{code}");
        }
    }
}

#[tokio::test]
async fn multipart_completion_may_fail_despite_status_200() {
    let server = S3Server::start().await;
    let store = server.open();
    let failed = |code| {
        let Fault::Answer(_, body) = refusal(200, code, "We tried.") else { unreachable!() };
        Fault::Answer(StatusCode::OK, format!("\n \n {body}"))
    };
    let joins = |seen: &SeenRequest| seen.is("POST", "uploadId");
    server.server.fault(once(failed("InternalError"), joins));
    write(&store, named(1), &content(PART + 1)).await.unwrap();
    server.server.fault(once(failed("InvalidPart"), joins));
    let reason = write(&store, named(2), &content(PART + 1)).await;
    let reason = reason.unwrap_err().to_string();
    assert!(reason.ends_with("InvalidPart: We tried."), "{reason}");
    assert_eq!(ids(&store).await, [1]);
}

#[tokio::test]
async fn multipart_completion_may_take_ten_minutes() {
    let server = S3Server::start().await;
    let store = server.open();
    let (arrived, release) = (Arc::new(Notify::new()), Arc::new(Notify::new()));
    let mut hold = once(Fault::Hold(Arc::clone(&release)), |seen| seen.is("POST", "uploadId"));
    let notifier = Arc::clone(&arrived);
    server.server.fault(move |seen| hold(seen).inspect(|_| notifier.notify_one()));
    tokio::spawn(async move {
        arrived.notified().await;
        // A clock that stayed paused would skip to the next timeout during socket I/O.
        tokio::time::pause();
        tokio::time::advance(Duration::from_secs(600)).await;
        tokio::time::resume();
        release.notify_one();
    });
    let whole = content(PART + 1);
    write(&store, named(1), &whole).await.unwrap();
    assert_eq!(server.server.count("POST", "uploadId"), 1);
    assert_eq!(server.server.count("DELETE", "uploadId"), 0);
    assert!(read(&store, named(1)).await.unwrap() == whole);
}

#[tokio::test]
async fn a_long_list_of_parts_has_a_length() {
    let server = S3Server::start().await;
    let store = server.open();
    // With long ETags, a few parts result in a long list.
    server.server.fault(|seen| {
        let is_list = seen.is("POST", "uploadId");
        let is_chunked = seen.header("transfer-encoding").is_some();
        let reason = "A header you provided implies functionality that is not implemented";
        match seen.method.as_str() {
            "PUT" => Some(Fault::WrongHeader("etag", format!("\"{}\"", "e".repeat(35_000)))),
            "POST" if is_list && is_chunked => Some(refusal(501, "NotImplemented", reason)),
            "POST" if is_list => Some(Fault::Answer(
                StatusCode::OK,
                "<CompleteMultipartUploadResult><ETag>e</ETag></CompleteMultipartUploadResult>"
                    .into(),
            )),
            _ => None,
        }
    });
    write(&store, named(1), &content(PART + 1)).await.unwrap();
    let seen = server.server.seen();
    let list = seen.iter().find(|seen| seen.is("POST", "uploadId")).unwrap();
    let length: usize = list.header("content-length").unwrap().parse().unwrap();
    assert!(length > 70_000, "{length}");
}

#[tokio::test]
async fn an_object_that_is_overwritten_is_known_when_the_answer_is_lost() {
    let server = S3Server::start().await;
    let store = open(&StoreSettings::S3(S3 {
        static_snapshot_name: "dc1/consul/latest.snap".into(),
        ..server.settings()
    }))
    .unwrap();
    write(&store, named(1), &content(PART + 7)).await.unwrap();
    let mut other = content(PART + 7).to_vec();
    other[0] ^= 1;
    server.server.fault(once(Fault::Lose, |seen| seen.is("POST", "uploadId")));
    write(&store, named(2), &other).await.unwrap();
    assert!(read(&store, named(2)).await.unwrap() == other);
    // The previous object with the same size doesn't count as a successful upload.
    server.server.fault(|seen| {
        let refused = refusal(400, "InvalidRequest", "No.");
        seen.is("POST", "uploadId").then_some(refused)
    });
    write(&store, named(3), &content(PART + 7)).await.unwrap_err();
}

#[tokio::test]
async fn an_undeletable_snapshot_keeps_its_note() {
    let server = S3Server::start().await;
    let store = server.open();
    write(&store, named(1), b"held").await.unwrap();
    store.write_note(named(1), "{}".into()).await.unwrap();
    server.server.fault(|seen| {
        let is_snapshot = seen.method == "DELETE" && seen.path.ends_with(".snap");
        is_snapshot.then(|| refusal(403, "AccessDenied", "Held."))
    });
    store.remove(named(1)).await.unwrap_err();
    let note = store.read_note(named(1)).await.unwrap();
    assert_eq!(note.as_deref(), Some(&b"{}"[..]));
    server.server.fault(|_| None);
    store.remove(named(1)).await.unwrap();
    assert_eq!(server.files(), (Vec::new(), Vec::new()));
}
