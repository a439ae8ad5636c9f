//! Purges in reads and in the files.

use std::time::Duration;

use consensus::sim::Crash;
use model::history::{Image, Slot};

use crate::node::{Node, SMALL, settle};

/// Returns a server with versions of a secret in closed segments and in the open one. The last version is current.
pub(crate) async fn with_secret(seed: u64) -> Node {
    let mut node = Node::start(seed, SMALL).await;
    for value in ["leaked-1", "leaked-2", "current"] {
        node.put_many(130);
        node.put("secret", value);
    }
    node.checkpoint().await;
    assert!(node.has_on_disk("leaked-"));
    node
}

#[track_caller]
pub(crate) fn assert_purged(node: &Node) {
    let show = |slot: &Slot| match slot {
        Slot::Present(Image::Kv(row)) => String::from_utf8_lossy(row.value()).into_owned(),
        other => format!("{other:?}"),
    };
    let (secret, others): (Vec<_>, Vec<_>) =
        node.changes().into_iter().partition(|it| it.2.name == "secret");
    let shown: Vec<_> = secret.iter().map(|it| [show(&it.2.before), show(&it.2.after)]).collect();
    assert_eq!(shown, [["Absent", "Purged"], ["Purged", "Purged"], ["Purged", "current"]]);
    assert!(others.iter().eq(node.expected.iter().filter(|it| it.2.name != "secret")));
}

#[tokio::test(start_paused = true)]
async fn a_purge_is_honoured_at_once_and_then_reaches_the_files() {
    let mut node = with_secret(1).await;
    node.purge("secret");
    assert_purged(&node);
    settle().await;
    assert_purged(&node);
    assert!(!node.has_on_disk("leaked-") && node.has_on_disk("current"));
    // The open segment is continued, and later versions are not affected.
    let files = node.files().len();
    node.put("secret", "later");
    settle().await;
    assert_eq!((node.changes().last(), node.files().len()), (node.expected.last(), files));
}

#[tokio::test(start_paused = true)]
async fn a_crash_at_any_step_of_a_purge_repeats_it() {
    for step in 0..40 {
        let mut node = with_secret(step).await;
        node.purge("secret");
        if step % 2 == 0 {
            node.checkpoint().await;
        }
        node.storage.crash_after(step / 2, Crash::PowerLost { may_tear: true });
        tokio::time::sleep(Duration::from_secs(1)).await;
        node.crash().await;
        assert_purged(&node);
        settle().await;
        assert_purged(&node);
        assert!(!node.has_on_disk("leaked-"), "step {step}");
    }
}

#[tokio::test(start_paused = true)]
async fn more_purges_than_the_state_keeps_cost_a_running_server_nothing() {
    let mut node = with_secret(1).await;
    node.purge("secret");
    for number in 0..1000 {
        node.purge(&number.to_string());
    }
    assert_purged(&node);
    node.checkpoint().await;
    settle().await;
    node.crash().await;
    assert_purged(&node);
}
