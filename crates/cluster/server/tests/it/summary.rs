//! The console's summaries on a server: their times and their blocking queries.

use std::sync::Arc;
use std::time::Duration;

use model::{Check, Command, FailingChecks, KeySummaries, Node, Registration};
use server::{Config, WallClock};
use tokio::time::{Instant, sleep};

use crate::setup::{SingleServer, config};

/// A wall clock that starts in 1970 and follows Tokio's time.
pub(crate) struct PausedClock(pub(crate) Instant);

impl WallClock for PausedClock {
    fn now_ms(&self) -> u64 {
        self.0.elapsed().as_millis().try_into().unwrap()
    }
}

#[tokio::test(start_paused = true)]
async fn a_key_has_the_time_of_its_write_until_it_is_restored() {
    let start = Instant::now();
    let single = SingleServer::start_with_clock(config("n1"), Arc::new(PausedClock(start))).await;
    let modified = async || {
        let mut keys = single.read(KeySummaries { limit: 1, ..KeySummaries::default() }).await;
        keys.response.rows.remove(0).metadata.unwrap().modified.time.unwrap()
    };
    for value in ["one", "two"] {
        single.put("a", value).await;
        let written = start.elapsed().as_secs();
        sleep(Duration::from_secs(100)).await;
        let time = modified().await;
        assert!(
            time.is_exact && (written..=written + 10).contains(&time.seconds.into()),
            "{time:?}"
        );
    }
    single.restore(&single.save().await.1).await.unwrap();
    let time = modified().await;
    assert!(!time.is_exact && time.seconds >= 200, "{time:?}");
}

#[tokio::test(start_paused = true)]
async fn a_blocking_summary_visits_no_row_until_the_catalog_changes() {
    let config = Config { step_rows_max: 1, ..config("n1") };
    let single =
        SingleServer::start_with_clock(config, Arc::new(PausedClock(Instant::now()))).await;
    let wait = Duration::from_secs(50);
    sleep(wait).await;
    let start = Instant::now();
    let change = async {
        sleep(wait / 2).await;
        assert_eq!(single.server.status().longest_inline_read, 0);
        let node = Node { name: "db".into(), address: "10.0.0.1".into(), ..Node::default() };
        let checks = vec![Check { check_id: "disk".into(), ..Check::default() }];
        let registration = Registration { node, service: None, checks, ..Default::default() };
        single.write(Command::Register(Box::new(registration))).await.unwrap();
    };
    let (found, ()) =
        tokio::join!(single.wait(FailingChecks, single.server.status().index, wait), change);
    assert!(start.elapsed() < wait);
    assert!(found.response.rows[0].status_since.unwrap().time.unwrap().is_exact);
}
