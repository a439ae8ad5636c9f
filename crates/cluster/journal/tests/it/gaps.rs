//! Gaps that other servers fill.

use std::time::Duration;

use bytes::Bytes;
use consensus::{Peer, Transport, TransportError, TransportFuture};
use journal::{Journal, Limits};
use model::history::Gap;

use crate::node::{Node, SMALL, settle};
use crate::purges::{assert_purged, with_secret};

/// The journals of the other servers by id; `None` for one that is down.
struct Servers(Vec<Option<Journal>>);

impl Transport for Servers {
    fn call(&self, peer: Peer, message: Bytes) -> TransportFuture {
        assert_eq!(protocol::ServerCall::of(&message), Some(protocol::ServerCall::History));
        let journal = self.0[usize::try_from(peer.id).unwrap()].clone();
        Box::pin(async move {
            Ok(journal.ok_or(TransportError::Unreachable(peer.name))?.answer(&message).await)
        })
    }
}

/// Lets a server fetch from others for a while.
async fn fill(node: &Node, others: &[Option<&Node>]) {
    let servers = Servers(others.iter().map(|it| it.map(|it| it.journal.clone())).collect());
    let peer = |id| Peer { id, address: String::new(), name: format!("s{id}") };
    let filling = node.journal.fill_gaps(&servers, || (0..others.len() as u64).map(peer).collect());
    tokio::time::timeout(Duration::from_secs(20), filling).await.unwrap_err();
}

/// Returns a server that has applied the first entries of another.
async fn follower_of(leader: &Node, entries: usize) -> Node {
    let mut node = Node::empty(2, SMALL).await;
    for entry in &leader.log[..entries] {
        node.apply_entry(entry.clone());
    }
    node.now_ms = leader.now_ms + 1;
    node.checkpoint().await;
    node
}

#[tokio::test(start_paused = true)]
async fn a_checkpoint_from_the_leader_leaves_a_gap_that_is_filled() {
    for (entries, writes) in [(0, 0), (0, 5), (100, 0), (100, 5)] {
        let mut leader = Node::start(1, SMALL).await;
        leader.put_many(500);
        let mut node = follower_of(&leader, entries).await;
        node.install_from(&mut leader).await;
        node.put_many(writes);
        assert_eq!(node.coverage().gaps, [Gap { from: entries as u64 + 1, to: 501 }]);
        fill(&node, &[None, Some(&leader)]).await;
        node.assert_complete();
        node.put_many(5);
        node.crash().await;
        settle().await;
        node.assert_complete();
    }
}

#[tokio::test(start_paused = true)]
async fn a_discarded_journal_is_a_gap_at_once_and_is_fetched_again() {
    let mut leader = Node::start(1, SMALL).await;
    leader.put_many(200);
    let mut node = follower_of(&leader, 201).await;
    node.journal.discard();
    node.put("later", "");
    for _ in ["before the writer runs", "afterwards"] {
        assert_eq!(node.coverage().gaps, [Gap { from: 1, to: 201 }]);
        settle().await;
    }
    assert!(!node.has_on_disk("many/"));
    fill(&node, &[Some(&leader)]).await;
    node.assert_complete();
}

#[tokio::test(start_paused = true)]
async fn a_record_of_several_pages_is_fetched() {
    let mut leader = Node::start(1, Limits::default()).await;
    for number in 0..30 {
        leader.put(&number.to_string(), vec![7; 100_000]);
    }
    leader.delete_tree("");
    let mut node = Node::empty(2, Limits::default()).await;
    node.install_from(&mut leader).await;
    fill(&node, &[Some(&leader)]).await;
    node.assert_complete();
}

#[tokio::test(start_paused = true)]
async fn filling_ends_where_records_have_expired_there_or_would_here() {
    let large = Limits::default();
    for (theirs, ours) in [(SMALL, large), (large, SMALL)] {
        let mut leader = Node::start(1, theirs).await;
        leader.put_many(1500);
        let mut node = Node::empty(2, ours).await;
        node.install_from(&mut leader).await;
        // A server that is down may have more.
        fill(&node, &[Some(&leader), None]).await;
        assert_eq!(node.coverage().gaps.is_empty(), ours == SMALL);
        fill(&node, &[Some(&leader)]).await;
        let coverage = node.coverage();
        assert!(coverage.gaps.is_empty() && (500..900).contains(&coverage.expired), "{coverage:?}");
        assert!(node.expected.ends_with(&node.changes()));
    }
}

#[tokio::test(start_paused = true)]
async fn records_that_the_cluster_has_lost_are_replaced_and_never_fetched() {
    for lost in [50, 200, 300] {
        let mut leader = Node::start(1, SMALL).await;
        leader.put_many(299);
        let (mut node, mut stale) =
            (follower_of(&leader, 100).await, follower_of(&leader, 100).await);
        node.put_many(lost);
        stale.put_many(400);
        settle().await;
        node.install_from(&mut leader).await;
        fill(&node, &[Some(&stale), Some(&leader)]).await;
        node.assert_complete();
    }
}

#[tokio::test(start_paused = true)]
async fn purges_apply_to_old_files_and_to_what_a_lagging_server_sends() {
    let mut leader = with_secret(1).await;
    let (mut node, lagging) = (follower_of(&leader, 200).await, follower_of(&leader, 394).await);
    leader.purge("secret");
    node.install_from(&mut leader).await;
    fill(&node, &[Some(&lagging), Some(&leader)]).await;
    assert_purged(&node);
    assert!(!node.has_on_disk("leaked-"));
}

#[tokio::test(start_paused = true)]
async fn a_server_that_has_missed_a_forgotten_purge_discards_its_journal() {
    let mut leader = with_secret(1).await;
    let (mut node, lagging) = (follower_of(&leader, 200).await, follower_of(&leader, 394).await);
    leader.purge("secret");
    for number in 0..1000 {
        leader.purge(&number.to_string());
    }
    node.install_from(&mut leader).await;
    assert_eq!(node.coverage().gaps, [Gap { from: 1, to: 1395 }]);
    fill(&node, &[Some(&lagging), Some(&leader)]).await;
    assert_purged(&node);
    assert!(!node.has_on_disk("leaked-"));
}
