//! Samples of the messages of subscriptions.

use std::time::Duration;

use model::subscription::{
    ListChanges, ListDigest, ListOutcome, ListUpdate, ListVersion, Recency, Splice,
};
use model::{KvList, ReadRequest, ReadResponse, Text};

fn version() -> ListVersion {
    let recency = Recency { last_change: 7, restore_index: 2, reaped: 3 };
    ListVersion { digest: ListDigest([1, u64::MAX]), recency }
}

pub(super) fn request() -> ReadRequest {
    ListChanges { query: KvList { prefix: "app/".into() }.into(), known: Some(version()) }.into()
}

pub(crate) fn response() -> ReadResponse {
    ReadResponse::ListChanges(ListOutcome::Update(ListUpdate {
        version: version(),
        applied: 9,
        bytes: 40,
        starts_over: true,
        splices: vec![Splice { at: 1, removed: 2, inserted: Text::from(&b"\x90"[..]) }],
        expires_in: Some(Duration::from_secs(60)),
    }))
}
