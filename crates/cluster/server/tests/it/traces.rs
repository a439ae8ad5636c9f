//! The spans of the write pipeline.

use std::collections::{BTreeMap, BTreeSet};

use futures::FutureExt as _;
use futures::future::join_all;
use rpc::WriteOptions;
use spans::{Sampler, Tracer};

use crate::servers::TestServers;
use crate::setup::set;

#[tokio::test(start_paused = true)]
async fn only_a_queued_write_has_a_span_for_its_lane() {
    let env = TestServers::start(1).await;
    env.write(1, set("ready", "")).await.unwrap();
    let (tracer, mut spans) = Tracer::new(Sampler::DEFAULT, 100);
    let large = set("k", &"v".repeat(512 << 10));
    let writes = (0..16).map(|_| {
        let (cluster, command) = (env.cluster(1), large.clone());
        let write = async move { cluster.write(command, WriteOptions::default()).await };
        tracer.start_request(None).unwrap().instrument(write.boxed(), |_, _| {})
    });
    assert!(join_all(writes).await.iter().all(Result::is_ok));

    // Spans arrive in the order in which they end.
    let mut children = BTreeMap::<[u8; 8], Vec<String>>::new();
    while let Ok(span) = spans.try_recv() {
        if let Some(parent) = span.parent_id {
            children.entry(parent).or_default().push(span.name);
        }
    }
    assert_eq!(children.len(), 16);
    let sequences: BTreeSet<String> = children.values().map(|names| names.join(" ")).collect();
    assert_eq!(Vec::from_iter(sequences), ["lane.wait raft.commit", "raft.commit"]);
}
