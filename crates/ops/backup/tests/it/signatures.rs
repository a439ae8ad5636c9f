//! Compares our signatures for S3 with those of botocore, if Python has that library.

use std::collections::{BTreeMap, BTreeSet};
use std::process::Command;

use backup::stores::{S3, StoreSettings};
use serde_json::json;

use crate::server::{Fault, S3Server, SeenRequest, open};
use crate::suite::{content, ids, named, read, write};

#[tokio::test]
async fn botocore_signs_each_kind_of_request_alike() {
    let has_botocore = Command::new("python3").args(["-c", "import botocore"]).output();
    if !has_botocore.is_ok_and(|it| it.status.success()) {
        return testkit::skip("python3 with botocore is not installed");
    }
    let server = S3Server::start().await;
    let settings = S3 {
        key_prefix: "zürich/a b+c=d&e~%41".into(),
        session_token: "to/ken".into(),
        enable_kms: true,
        kms_key: "alias/backups".into(),
        ..server.settings()
    };
    let store = open(&StoreSettings::S3(settings.clone())).unwrap();
    for (id, size) in [(1, 0), (2, 100_000), (3, 9 << 20)] {
        write(&store, named(id), &content(size)).await.unwrap();
    }
    let mut aborted = store.begin_upload(named(4)).await.unwrap();
    aborted.write(content(8 << 20)).await.unwrap();
    aborted.abort().await;
    let mut cut = Some(Fault::Cut(1 << 20));
    server.server.fault(move |_| cut.take());
    read(&store, named(3)).await.unwrap();
    store.remove(named(1)).await.unwrap();
    assert_eq!(ids(&store).await, [2, 3]);

    let seen = server.server.seen();
    let kind = |it: &SeenRequest| {
        let words = ["uploads", "partNumber", "uploadId", "list-type"];
        let word = words.into_iter().find(|word| it.query.contains(word));
        format!(
            "{} {}",
            it.method,
            word.or(it.header("range").map(|_| "range")).unwrap_or("object")
        )
    };
    let kinds = Vec::from_iter(BTreeSet::from_iter(seen.iter().map(kind))).join(", ");
    let all = "DELETE object, DELETE uploadId, GET list-type, GET object, GET range, HEAD object, \
               POST uploadId, POST uploads, PUT object, PUT partNumber";
    assert_eq!(kinds, all);
    let request = |it: &SeenRequest| {
        let headers = it.headers.iter().map(|(name, it)| (name.as_str(), it.to_str().unwrap()));
        let url = format!("{}{}?{}", server.server.url, it.path, it.query);
        json!({"method": it.method.as_str(), "url": url, "headers": BTreeMap::from_iter(headers)})
    };
    let given = json!({
        "id": settings.access_key_id,
        "secret": settings.secret_access_key,
        "region": settings.region,
        "requests": Vec::from_iter(seen.iter().map(request)),
    });
    let input = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&input, given.to_string()).unwrap();
    let mut python = Command::new("python3");
    python.args(["-c", include_str!("signatures.py")]).stdin(input.reopen().unwrap());
    let ended = python.output().unwrap();
    let output = String::from_utf8([ended.stdout, ended.stderr].concat()).unwrap();
    assert!(ended.status.success() && output.is_empty(), "{output}");
}
