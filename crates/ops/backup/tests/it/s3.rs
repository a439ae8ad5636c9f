//! The test suite for a local directory and S3, and tests that are specific to S3.

use backup::stores::{S3, Store, StoreError, StoreSettings};

use crate::server::{S3Server, open};
use crate::suite::{Fixture, content, ids, named, read, write};

store_suite!(folder, async {
    let folder = tempfile::tempdir().unwrap();
    Fixture {
        store: Store::local(&folder.path().join("made/when/needed")),
        resources: Box::new(folder),
    }
});

store_suite!(amazon, async {
    let server = S3Server::start().await;
    Fixture { store: server.open(), resources: Box::new(server) }
});

#[tokio::test]
async fn foreign_objects_are_not_listed() {
    let server = S3Server::start().await;
    let store = server.open();
    write(&store, named(5), b"x").await.unwrap();
    let folder = server.objects();
    std::fs::create_dir_all(folder.join("deeper")).unwrap();
    for stray in [
        "consul-1500000000000000001.snap.part",
        "consul-01500000000000000001.snap",
        "consul-270104230000.snap",
        "consul-18000000000000000000.snap",
        "deeper/consul-1500000000000000009.snap",
        "zebra",
        "../consul-1500000000000000008.snap",
        "../consulate-7.snap",
        "consul-1500000000000000006.snap.json",
    ] {
        std::fs::write(folder.join(stray), b"x").unwrap();
    }
    assert_eq!(ids(&store).await, [5]);
}

#[tokio::test]
async fn a_static_name_is_reused() {
    let server = S3Server::start().await;
    let store = open(&StoreSettings::S3(S3 {
        static_snapshot_name: "dc1/consul/latest.snap".into(),
        ..server.settings()
    }))
    .unwrap();
    write(&store, named(1), b"first").await.unwrap();
    write(&store, named(2), &content(9 << 20)).await.unwrap();
    store.write_note(named(2), "{}".into()).await.unwrap();
    assert_eq!(read(&store, named(7)).await.unwrap(), content(9 << 20));
    assert_eq!(store.list().await.unwrap(), []);
    let (objects, _) = server.files();
    assert_eq!(objects, ["latest.snap", "latest.snap.json"]);
}

#[tokio::test]
async fn server_side_encryption_follows_the_settings() {
    for (is_kms, key, kind) in
        [(false, "", "AES256"), (true, "", "aws:kms"), (true, "k-1", "aws:kms")]
    {
        let server = S3Server::start().await;
        let store = open(&StoreSettings::S3(S3 {
            server_side_encryption: true,
            enable_kms: is_kms,
            kms_key: key.into(),
            ..server.settings()
        }))
        .unwrap();
        write(&store, named(1), b"short").await.unwrap();
        write(&store, named(2), &content(if key.is_empty() { 1 } else { 8 << 20 })).await.unwrap();
        let asked: Vec<(String, Option<String>)> = (server.server.seen().iter())
            .filter(|seen| seen.begins_object())
            .map(|seen| {
                let word = |name| seen.header(name).map(str::to_owned);
                let kind = word("x-amz-server-side-encryption").unwrap_or_default();
                (kind, word("x-amz-server-side-encryption-aws-kms-key-id"))
            })
            .collect();
        let key = Some(key.to_owned()).filter(|key| !key.is_empty());
        assert_eq!(asked, [(kind.to_owned(), key.clone()), (kind.to_owned(), key)]);
    }
}

#[tokio::test]
async fn wrong_credentials_or_bucket_locations_are_rejected() {
    let server = S3Server::start().await;
    let good = server.settings();
    let bad = |change: fn(&mut S3)| {
        let mut settings = good.clone();
        change(&mut settings);
        settings
    };
    for (settings, expected) in [
        (
            bad(|s3| s3.access_key_id = "AKIAOTHER".into()),
            "unknown access key id; check the credentials (the store returned: no such key)",
        ),
        (
            bad(|s3| s3.secret_access_key = "other".into()),
            "the secret access key doesn't match the access key id; check both",
        ),
    ] {
        let store = open(&StoreSettings::S3(settings)).unwrap();
        let short = write(&store, named(1), b"x").await.unwrap_err();
        let long = write(&store, named(1), &content(9 << 20)).await.unwrap_err();
        let listed = store.list().await.unwrap_err();
        let noted = store.write_note(named(1), "{}".into()).await.unwrap_err();
        for why in [short, long, listed, noted] {
            let text = why.to_string();
            std::assert_matches!(why, StoreError::Failed { .. }, "{text}");
            assert!(text.contains(expected), "{text}");
            assert!(text.starts_with("cannot ") && text.lines().count() == 1, "{text}");
        }
    }
    assert_eq!(server.files(), (Vec::new(), Vec::new()));
    let store = open(&StoreSettings::S3(S3 { bucket: "nobodys".into(), ..good })).unwrap();
    let why = store.list().await.unwrap_err().to_string();
    assert!(
        why.contains("the bucket doesn't exist; create it, or correct its name in the settings"),
        "{why}"
    );
}
