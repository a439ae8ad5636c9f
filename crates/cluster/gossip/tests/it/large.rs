//! Large pools.

use std::time::Duration;

use gossip::Status;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use tokio::time::{Instant, sleep};

use crate::pool::{Pool, address, config, scaled, simulate};

/// Time from the first start until all members agree.
const FORMED_WITHIN: Duration = Duration::from_secs(30);

#[test]
fn up_to_a_thousand_form_one_pool_within_thirty_seconds() {
    let size = scaled(200, 1000);
    simulate(async {
        let seed = 1;
        let begun = Instant::now();
        let mut rng = ChaCha8Rng::seed_from_u64(seed);
        let mut pool = Pool::new(seed);
        for index in 0..size {
            pool.add(config(seed, index)).await;
        }
        // Each member joins through one of the first three, at a random time within five seconds.
        let mut joins = tokio::task::JoinSet::new();
        for (index, member) in pool.members.iter().cloned().enumerate().skip(1) {
            let to = address(rng.random_range(0..3.min(index)));
            let delay = Duration::from_millis(rng.random_range(0..5000));
            joins.spawn(async move {
                sleep(delay).await;
                member.join(&[to], false).await
            });
        }
        while let Some(joined) = joins.join_next().await {
            assert_eq!(joined.unwrap().reached, 1);
        }
        let took = pool.wait_for_all(Status::Alive, begun).await;
        println!("{took:?}, {} packets", pool.net.delivered());
        assert!(took <= FORMED_WITHIN, "{took:?}");
        let failures = pool.failures(0..size);
        assert!(failures.is_empty(), "{failures:?}");
    });
}

#[test]
fn a_pool_at_rest_sends_no_more_than_memberlist() {
    let size: usize = scaled(100, 1000);
    simulate(async {
        let mut pool = Pool::new(1);
        for index in 0..size {
            pool.add(config(1, index)).await;
            pool.join(index, 0).await;
        }
        pool.wait_for_all(Status::Alive, Instant::now()).await;
        pool.wait("empty queues", || pool.members.iter().all(|it| it.stats().intent_queue == 0))
            .await;

        // In one interval of state exchanges, memberlist's defaults send one of them, and a ping and an ack each second. Those have 65 and
        // 150 bytes. No compression takes a member in an exchange below 30: its id alone has 16 random ones.
        let seconds = 30 * u64::from(size.next_power_of_two().ilog2() - 4);
        let limits = (2 * seconds + 1, (65 + 150) * seconds + 2 * 30 * size as u64);
        let before = [pool.net.delivered(), pool.net.delivered_bytes()];
        sleep(Duration::from_secs(seconds)).await;
        let [packets, bytes] =
            [pool.net.delivered() - before[0], pool.net.delivered_bytes() - before[1]]
                .map(|it| it / size as u64);
        println!(
            "per member in {seconds} s: {packets} packets and {bytes} bytes; memberlist: {limits:?}"
        );
        assert!(packets <= limits.0 && bytes <= limits.1);
    });
}
