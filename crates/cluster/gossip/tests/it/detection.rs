//! Time to detect a failure, and false positives.

use std::time::Duration;

use gossip::Status;
use gossip::sim::LinkConditions;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use tokio::time::{Instant, sleep};

use crate::pool::{Pool, address, scaled, simulate};

/// Returns the sorted times until all others have noticed the death of a member.
fn detection_times(size: usize, seeds: u64) -> Vec<Duration> {
    let detect = |seed| {
        simulate(async {
            let mut pool = Pool::of(seed, size).await;
            let calm = ChaCha8Rng::seed_from_u64(seed).random_range(5_000..15_000);
            sleep(Duration::from_millis(calm)).await;
            let early = pool.failures(0..size);
            assert!(early.is_empty(), "seed {seed}: {early:?}");
            pool.net.kill(address(size - 1));
            pool.wait_for_status(0..size - 1, [size - 1], Status::Failed).await
        })
    };
    let mut times = Vec::from_iter((0..seeds).map(detect));
    times.sort_unstable();
    times
}

#[test]
fn a_death_is_noticed_no_later_than_by_the_original() {
    // Consul 0.7.1 takes 6.1 to 6.8 seconds with five members.
    let times = detection_times(5, scaled(50, 200));
    assert!(times[times.len() / 2] <= Duration::from_millis(6100), "{times:?}");
    assert!(times[times.len() - 1] <= Duration::from_millis(7500), "{times:?}");
    // It waits about a second for a probe, a second for its end, 4 s times the logarithm of the size, and for gossip.
    for (size, millis) in [(2, 6000), (3, 6000), (12, 6300), (32, 8400)] {
        let times = detection_times(size, 21);
        println!("{size} members: {times:?}");
        assert!(times[10] <= Duration::from_millis(millis), "{size} members");
    }
}

#[test]
fn a_pause_that_the_original_survives_is_no_failure() {
    for (seed, size) in (0..).zip([2, 3, 4, 5, 9, 12, 20].repeat(5)) {
        simulate(async {
            let mut pool = Pool::of(seed, size).await;
            sleep(Duration::from_millis(5000 + 137 * seed)).await;
            pool.net.starve(address(0), Duration::from_millis(4900));
            sleep(Duration::from_secs(30)).await;
            let failures = pool.failures(0..size);
            assert!(failures.is_empty(), "seed {seed}, {size} members: {failures:?}");
        });
    }
}

#[test]
fn a_healthy_pool_has_no_false_positives() {
    for seed in 0..5 {
        simulate(async {
            let mut pool = Pool::of(seed, 10).await;
            sleep(Duration::from_secs(300)).await;
            assert!(pool.failures(0..10).is_empty(), "seed {seed}");
            for member in &pool.members {
                assert_eq!(member.stats().health_score, 0);
            }
        });
    }
}

#[test]
fn packet_loss_causes_no_false_failures() {
    for seed in 0..10 {
        simulate(async {
            let mut pool = Pool::of(seed, 10).await;
            pool.net.set_conditions(LinkConditions {
                loss: 0.1,
                duplication: 0.05,
                delay_min: Duration::from_millis(1),
                delay_max: Duration::from_millis(80),
            });
            sleep(Duration::from_secs(120)).await;
            let failures = pool.failures(0..10);
            assert!(failures.is_empty(), "seed {seed}: {failures:?}");
        });
    }
}

/// How a process is stalled: ranges of its pauses and of its run time between them, in milliseconds.
#[derive(Debug, Clone, Copy)]
struct StallPattern {
    pause: (u64, u64),
    run: (u64, u64),
    loss: f64,
}

/// Stalls some members repeatedly. Returns the healthy members that were reported as failed, and the number of
/// reports about stalled ones.
async fn starve(
    seed: u64,
    size: usize,
    starved: usize,
    how: StallPattern,
) -> (Vec<(usize, String)>, usize) {
    let mut pool = Pool::of(seed, size).await;
    pool.net.set_conditions(LinkConditions { loss: how.loss, ..LinkConditions::LAN });
    sleep(Duration::from_secs(10)).await;
    let starving = (0..starved).map(|index| {
        let net = pool.net.clone();
        let mut rng = ChaCha8Rng::seed_from_u64(seed * 1000 + index as u64);
        async move {
            let until = Instant::now() + Duration::from_secs(180);
            while Instant::now() < until {
                let pause = Duration::from_millis(rng.random_range(how.pause.0..how.pause.1));
                net.starve(address(index), pause);
                let run = Duration::from_millis(rng.random_range(how.run.0..how.run.1));
                sleep(pause + run).await;
            }
        }
    });
    futures::future::join_all(starving).await;
    let failures = pool.failures(0..size);
    let reports = failures.len();
    let is_starved = |name: &str| (0..starved).any(|index| *name == crate::pool::name(index));
    let healthy: Vec<_> = failures.into_iter().filter(|(_, name)| !is_starved(name)).collect();
    let of_starved = reports - healthy.len();
    (healthy, of_starved)
}

/// Long pauses with seconds between them; almost no run time; and run time in small pieces.
const STALL_PATTERNS: [StallPattern; 3] = [
    StallPattern { pause: (500, 10_000), run: (100, 4000), loss: 0.0 },
    StallPattern { pause: (2000, 32_000), run: (1, 100), loss: 0.0 },
    StallPattern { pause: (50, 1000), run: (1, 50), loss: 0.02 },
];

#[test]
fn starved_members_declare_no_healthy_member_failed() {
    for (seed, how) in (0..).zip(STALL_PATTERNS) {
        let (healthy, of_starved) = simulate(starve(seed, scaled(30, 100), 5, how));
        println!("{how:?}: {of_starved} reports of starved members");
        assert!(healthy.is_empty(), "seed {seed}, {how:?}: {healthy:?}");
    }
}

/// In a small pool suspicions are short, so a stalled member has little time to notice its error.
#[test]
fn starved_members_cause_no_false_failures_in_a_small_pool() {
    for seed in 0..scaled(5, 30) {
        for how in STALL_PATTERNS {
            let (healthy, _) = simulate(starve(seed, 3, 1, how));
            assert!(healthy.is_empty(), "seed {seed}, {how:?}: {healthy:?}");
            let (healthy, _) = simulate(starve(seed, 6, 2, how));
            assert!(healthy.is_empty(), "seed {seed}, {how:?}: {healthy:?}");
        }
    }
}
