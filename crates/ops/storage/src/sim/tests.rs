use futures::TryStreamExt as _;

use super::*;

/// A connection that gives each request one fault.
#[derive(Debug)]
struct Always(Fault);

impl Connection for Always {
    fn send(&self, request: Request) -> BoxFuture<'_, Result<Response, StoreError>> {
        Box::pin(async move { request.execute(Some(self.0)) })
    }
}

fn bucket_with(keys: &[&str]) -> Arc<MemoryBucket> {
    let bucket = MemoryBucket::new("memory".into(), || SystemTime::UNIX_EPOCH);
    for key in keys {
        bucket.insert(key, Bytes::from_static(b"abc"));
    }
    bucket
}

fn query(folder: &'static str, after: &str, limit: usize) -> Query {
    let select = |key: &str| !key.ends_with(".tmp");
    Query { subject: "the objects", folder, after: after.to_owned(), limit, select }
}

#[tokio::test]
async fn a_listing_has_what_its_query_selects() {
    let storage = bucket_with(&["a", "b.tmp", "c/1", "c/2.tmp", "c/d/3", "cc", "e/4"]).open();
    for (query, expected) in [
        (query("", "", 9), &["a", "cc"][..]),
        (query("", "a", 1), &["cc"]),
        (query("c/", "", 9), &["c/1", "c/d/3"]),
        (query("c/", "", 1), &["c/1"]),
        (query("c/", "c/1", 1), &["c/d/3"]),
        (query("c/", "d", 9), &[]),
        (query("b/", "", 9), &[]),
    ] {
        let entries = storage.list(query.clone()).await.unwrap();
        assert_eq!(Vec::from_iter(entries.iter().map(|entry| &entry.key)), expected, "{query:?}");
    }
}

#[tokio::test]
async fn a_listing_shows_a_new_upload_but_no_damage() {
    let bucket = bucket_with(&["a"]);
    let storage = bucket.open();
    let list = async || storage.list(query("", "", 9)).await.unwrap();
    let first = list().await;
    bucket.objects().flip_bit("a", |_| 0);
    let mut upload = storage.begin("a".to_owned(), KeyKind::Reused).await.unwrap();
    upload.write(Bytes::from_static(b"xyz")).await.unwrap();
    assert_eq!((list().await, bucket.open_uploads()), (first.clone(), 1));
    upload.publish().await.unwrap();
    assert_ne!(list().await[0].version, first[0].version);
}

#[tokio::test]
async fn a_fault_decides_the_response_and_the_effect() {
    for (fault, read, is_removed) in [
        (Fault::Refused, None, false),
        (Fault::Denied, None, false),
        (Fault::RequestLost, None, false),
        (Fault::ResponseLost, None, true),
        (Fault::FlippedBit, Some(&b"acc"[..]), true),
        (Fault::Truncated, Some(b"ab"), true),
        (Fault::BrokenOff, None, true),
    ] {
        let bucket = bucket_with(&["a"]);
        let storage = bucket.connect(Arc::new(Always(fault)));
        let pieces: Option<Vec<Bytes>> = match storage.get("a".to_owned()).await {
            Ok(content) => content.try_collect().await.ok(),
            Err(_) => None,
        };
        assert_eq!(pieces.map(|pieces| pieces.concat()).as_deref(), read, "{fault:?}");
        let _ = storage.delete("a".to_owned()).await;
        assert_eq!(bucket.objects().get("a").is_none(), is_removed, "{fault:?}");
    }
}

#[tokio::test]
async fn a_conditional_create_finds_its_own_object_after_a_lost_response() {
    for (condition, expected, kept) in [
        (Condition::Enforced, [Creation::Stored, Creation::Taken], Some("own")),
        (Condition::Ignored, [Creation::Stored; 2], Some("other")),
        (Condition::Unsupported, [Creation::Unsupported; 2], None),
    ] {
        let bucket = bucket_with(&[]);
        bucket.set_condition(condition);
        let lossy = bucket.connect(Arc::new(Always(Fault::ResponseLost)));
        lossy.create_new("a".to_owned(), "own".into()).await.unwrap_err();
        let storage = bucket.open();
        let repeated = storage.create_new("a".to_owned(), "own".into()).await.unwrap();
        let rival = storage.create_new("a".to_owned(), "other".into()).await.unwrap();
        assert_eq!([repeated, rival], expected, "{condition:?}");
        let stored = bucket.objects().get("a").map(|object| object.content.clone());
        assert_eq!(stored, kept.map(Bytes::from), "{condition:?}");
    }
}
