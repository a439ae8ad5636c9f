//! Tests that every implementation of `Cluster` must pass.

use std::time::Duration;

use bytes::Bytes;
use model::{Command, CommandResponse, Error, KvEntry, KvGet, KvOp, KvParts, KvVerb, ReadResponse};
use rpc::{
    ByteStream, Cluster, Meta, ReadOptions, RestoreOptions, RestoreSummary, SaveOptions,
    StreamError, WriteOptions, byte_stream,
};

use crate::FakeResponse;

/// The implementation under test.
pub trait TestCluster {
    /// The handle that the tests send requests to.
    fn cluster(&self) -> Cluster;

    /// Prepares the response to the next request. Only fakes need it; real servers compute their responses.
    fn expect(&self, _: FakeResponse) {}
}

const KEY: &str = "suite/key";
const VALUE: &[u8] = b"\x00value\xff";

fn entry() -> KvEntry {
    KvEntry::new(&KvParts {
        key: KEY.as_bytes(),
        value: VALUE,
        flags: 42,
        create_index: 7,
        modify_index: 7,
        ..KvParts::default()
    })
}

fn found(index: u64) -> FakeResponse {
    let meta = Meta { index, known_leader: true, ..Meta::default() };
    FakeResponse::Read(ReadResponse::KvGet(Some(entry())), meta)
}

/// Runs all tests against an implementation.
///
/// # Panics
/// If one of them fails.
pub async fn cluster_suite(subject: &impl TestCluster) {
    let cluster = subject.cluster();
    let index = writes_are_visible_to_reads(subject, &cluster).await;
    blocking_reads_return(subject, &cluster, index).await;
    errors_keep_their_kind(subject, &cluster).await;
    snapshots_can_be_restored(subject, &cluster).await;
    truncated_snapshots_change_nothing(subject, &cluster).await;
    peers_are_known(&cluster).await;
}

async fn read(subject: &impl TestCluster, cluster: &Cluster, options: ReadOptions) -> u64 {
    subject.expect(found(options.index.max(7)));
    let question = KvGet { key: KEY.into() };
    let read = cluster.read(question, options).await.expect("a read");
    let read_entry = read.response.expect("the key is there");
    assert_eq!(read_entry.key(), KEY.as_bytes());
    assert_eq!(read_entry.value(), VALUE, "arbitrary bytes are preserved");
    assert_eq!(read_entry.flags(), 42);
    assert!(read.meta.known_leader && read.meta.index > 0);
    read.meta.index
}

async fn writes_are_visible_to_reads(subject: &impl TestCluster, cluster: &Cluster) -> u64 {
    subject.expect(FakeResponse::Write(CommandResponse::Applied(true)));
    let set =
        Command::Kv(KvOp { verb: KvVerb::Set, key: KEY.into(), value: VALUE.into(), flags: 42 });
    let reply = cluster.write(set, WriteOptions::default()).await;
    assert_eq!(reply, Ok(CommandResponse::Applied(true)));
    read(subject, cluster, ReadOptions::default()).await
}

async fn blocking_reads_return(subject: &impl TestCluster, cluster: &Cluster, index: u64) {
    subject.expect(FakeResponse::Delay);
    let options = ReadOptions { index, wait: Duration::from_millis(20), ..ReadOptions::default() };
    let after = read(subject, cluster, options).await;
    assert!(after >= index, "the index never decreases");
}

async fn errors_keep_their_kind(subject: &impl TestCluster, cluster: &Cluster) {
    subject.expect(FakeResponse::Error(Error::NoPath));
    let options = ReadOptions { datacenter: "nowhere".into(), ..ReadOptions::default() };
    let error = cluster.read(KvGet { key: KEY.into() }, options).await;
    let error = error.expect_err("there is no such datacenter");
    assert_eq!(error.kind(), &Error::NoPath);
    let text = error.to_string();
    assert_eq!(text.trim_start_matches("rpc error: "), "No path to datacenter");
}

async fn bytes_of(mut archive: ByteStream) -> Vec<u8> {
    let mut bytes = Vec::new();
    while let Some(piece) = archive.next().await {
        bytes.extend_from_slice(&piece.expect("a whole snapshot"));
    }
    bytes
}

async fn snapshots_can_be_restored(subject: &impl TestCluster, cluster: &Cluster) {
    let meta = Meta { index: 7, known_leader: true, ..Meta::default() };
    subject.expect(FakeResponse::Save(meta, vec![Ok(Bytes::from_static(b"an archive"))]));
    let save = cluster.save(SaveOptions::default()).await;
    let save = save.expect("a snapshot");
    assert!(save.meta.index > 0);
    let bytes = bytes_of(save.archive).await;
    assert!(!bytes.is_empty());

    subject.expect(FakeResponse::Restore(RestoreSummary::default()));
    let (sender, archive) = byte_stream();
    let feed = async {
        for piece in bytes.chunks(1000) {
            if !sender.send(Ok(Bytes::copy_from_slice(piece))).await {
                break;
            }
        }
        drop(sender);
    };
    let restore = cluster.restore(RestoreOptions::default(), archive);
    let (restored, ()) = futures::future::join(restore, feed).await;
    assert_eq!(restored.map(|it| it.skipped), Ok(Vec::new()));
    read(subject, cluster, ReadOptions::default()).await;
}

async fn truncated_snapshots_change_nothing(subject: &impl TestCluster, cluster: &Cluster) {
    subject.expect(FakeResponse::Error(Error::invalid("the upload broke off")));
    let (sender, archive) = byte_stream();
    let broken = StreamError("the upload broke off".to_owned());
    assert!(sender.send(Ok(Bytes::from_static(b"half"))).await);
    assert!(sender.send(Err(broken)).await);
    drop(sender);
    let restored = cluster.restore(RestoreOptions::default(), archive).await;
    assert!(restored.is_err(), "{restored:?}");
    read(subject, cluster, ReadOptions::default()).await;
}

async fn peers_are_known(cluster: &Cluster) {
    cluster.peers().await.expect("any server knows its peers");
}
