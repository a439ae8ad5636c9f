//! Long reads, long log entries and many watchers give the same results, and let other requests pass.

use std::sync::Arc;
use std::time::Duration;

use model::{CatalogNode, Command, KvGet, KvList, KvOp, KvVerb, Node, Registration, Text};
use server::Config;
use tokio::task::{JoinSet, yield_now};

use crate::setup::{SingleServer, config};

const ROWS_MAX: usize = 8;
const KEYS: usize = 50;
const WAIT: Duration = Duration::from_secs(30);

async fn server_with_tree() -> Arc<SingleServer> {
    let single = SingleServer::start(Config { step_rows_max: ROWS_MAX, ..config("n1") }).await;
    for number in 0..KEYS {
        single.put(&format!("tree/{number}"), "value").await;
    }
    Arc::new(single)
}

fn tree() -> KvList {
    KvList { prefix: Text::from("tree/") }
}

#[tokio::test(start_paused = true)]
async fn a_short_read_passes_a_long_one() {
    let single = server_with_tree().await;
    let mut long = Box::pin(single.read(tree()));
    tokio::select! {
        biased;
        _ = &mut long => panic!("the long read has run on the event loop"),
        short = single.read(KvGet { key: Text::from("tree/1") }) => assert!(short.response.is_some()),
    }
    // The long read keeps the view on which it began.
    single.put("tree/later", "value").await;
    assert_eq!(long.await.response.len(), KEYS);
    assert_eq!(single.server.status().longest_inline_read, ROWS_MAX);
}

#[tokio::test(start_paused = true)]
async fn a_long_blocking_query_sees_a_large_deletion_as_one_change() {
    let single = server_with_tree().await;
    let index = single.read(tree()).await.meta.index;
    let started = tokio::time::Instant::now();
    let delete = async {
        single.put("other", "value").await;
        let op =
            KvOp { verb: KvVerb::DeleteTree, key: tree().prefix, value: Text::default(), flags: 0 };
        single.write(Command::Kv(op)).await.unwrap();
    };
    let (result, ()) = tokio::join!(single.wait(tree(), index, WAIT), delete);
    assert!(started.elapsed() < WAIT);
    assert_eq!((result.response.len(), result.meta.index), (0, index + 2));
}

#[tokio::test(start_paused = true)]
async fn other_tasks_run_while_many_watchers_wake() {
    const WATCHERS: usize = 2000;
    let single = server_with_tree().await;
    let key = || KvGet { key: Text::from("tree/1") };
    let index = single.read(key()).await.meta.index;
    let mut watchers = JoinSet::new();
    for _ in 0..WATCHERS {
        let single = Arc::clone(&single);
        watchers.spawn(async move { single.wait(key(), index, WAIT).await.meta.index });
    }
    // A task of its own takes its turn in the queue, which the test's main future doesn't.
    let other_task = tokio::spawn(async move {
        single.put("tree/1", "changed").await;
        while !watchers.is_empty() {
            let portion: Vec<_> = std::iter::from_fn(|| watchers.try_join_next()).collect();
            assert!(portion.len() < WATCHERS / 10, "{} watchers woke in one turn", portion.len());
            assert!(portion.into_iter().all(|woken_at| woken_at.unwrap() > index));
            yield_now().await;
        }
    });
    other_task.await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn an_unchanged_node_keeps_its_modify_index() {
    let single = SingleServer::start(config("n1")).await;
    let register = async |address: &str| {
        let node = Node { name: Text::from("db"), address: Text::from(address), ..Node::default() };
        single
            .write(Command::Register(Box::new(Registration { node, ..Registration::default() })))
            .await
            .unwrap();
        single
            .read(CatalogNode { node: Text::from("db") })
            .await
            .response
            .unwrap()
            .node
            .modify_index
    };
    let first = register("10.0.0.1").await;
    assert_eq!(register("10.0.0.1").await, first);
    assert!(register("10.0.0.2").await > first);
}
