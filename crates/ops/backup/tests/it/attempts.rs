//! The log of attempts in stores that are damaged or gone, and the records of a removed store.

use std::fs;
use std::time::SystemTime;

use backup::attempts::{Entry, Record, record_removal, record_return};
use backup::stores::{Store, StoreError};
use storage::sim::MemoryBucket;

use crate::suite::claim;

#[tokio::test]
async fn a_last_record_that_is_not_understood_is_an_error() {
    let bucket = MemoryBucket::new("memory".into(), || SystemTime::UNIX_EPOCH);
    let store = Store::new(bucket.open());
    store.append_attempt(0, &claim(1)).await.unwrap_err();
    assert!(store.append_attempt(1, &claim(1)).await.unwrap());
    for content in ["", r#"{"Kind":"claim"}"#, r#"{"Kind":"later"}"#] {
        bucket.insert("attempts/18446744073709551613.json", content.into());
        let error = store.last_attempt().await.unwrap_err().to_string();
        assert!(error.starts_with("cannot read attempts/18446744073709551613.json"), "{error}");
        assert!(!store.append_attempt(2, &claim(1)).await.unwrap());
    }
}

#[tokio::test]
async fn a_directory_with_only_attempts_has_vanished_and_a_vanished_one_is_not_created() {
    let parent = tempfile::tempdir().unwrap();
    let (claimed, missing) = (parent.path().join("claimed"), parent.path().join("missing"));
    assert!(Store::local(&claimed).append_attempt(1, &claim(1)).await.unwrap());
    assert!(Store::local(&claimed).has_conditional_create().await.unwrap());
    for folder in [&claimed, &missing] {
        let store = Store::local(folder);
        store.expect_backup(true);
        for error in [
            store.inventory().await.unwrap_err(),
            store.last_attempt().await.unwrap_err(),
            store.append_attempt(2, &claim(1)).await.unwrap_err(),
            store.has_conditional_create().await.unwrap_err(),
        ] {
            std::assert_matches!(error, StoreError::Vanished { .. });
        }
    }
    assert_eq!(fs::read_dir(&claimed).unwrap().count(), 1);
    assert!(!missing.exists());
}

#[tokio::test]
async fn a_removal_and_a_return_are_recorded_once() {
    let store = Store::new(MemoryBucket::new("memory".into(), || SystemTime::UNIX_EPOCH).open());
    record_return(&store).await.unwrap();
    assert_eq!(store.last_attempt().await.unwrap(), None);
    for (successor, number) in [("/a", 1), ("/a", 1), ("/b", 2)] {
        let successors = vec![successor.to_owned()];
        record_removal(&store, successors.clone()).await.unwrap();
        let record = Record::Removed { successors };
        assert_eq!(store.last_attempt().await.unwrap(), Some(Entry { number, record }));
    }
    for _ in 0..2 {
        record_return(&store).await.unwrap();
        assert_eq!(
            store.last_attempt().await.unwrap(),
            Some(Entry { number: 3, record: Record::Added })
        );
    }
}
