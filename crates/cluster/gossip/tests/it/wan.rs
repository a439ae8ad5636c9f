//! Pools with the timing and the links between datacenters.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use gossip::member_file::{MemoryStorage, Storage};
use gossip::sim::LinkConditions;
use gossip::{Config, Status};
use tokio::time::{Instant, sleep};

use crate::pool::{Pool, address, config, name, scaled, simulate};

/// Round trips of 20 to 300 ms.
const LINKS: LinkConditions = LinkConditions {
    loss: 0.01,
    duplication: 0.0,
    delay_min: Duration::from_millis(10),
    delay_max: Duration::from_millis(150),
};

const AGREED_WITHIN: Duration = Duration::from_secs(30);

fn server(seed: u64, index: usize) -> Config {
    Config { seed: config(seed, index).seed, ..Config::wan(name(index), address(index)) }
}

async fn form(seed: u64, size: usize) -> Pool {
    let mut pool = Pool::new(seed);
    for index in 0..size {
        pool.add(server(seed, index)).await;
        pool.join(index, 0).await;
    }
    pool.net.set_conditions(LINKS);
    pool.wait_for_all(Status::Alive, Instant::now()).await;
    pool
}

/// Separates two groups, and waits until each lists the other as failed.
async fn partition(pool: &Pool, one: Range<usize>, other: Range<usize>) {
    let [left, right] = [&one, &other].map(|side| side.clone().map(address).collect::<Vec<_>>());
    pool.net.cut(&left, &right);
    pool.net.cut(&right, &left);
    pool.wait_for_status(one.clone(), other.clone(), Status::Failed).await;
    pool.wait_for_status(other, one, Status::Failed).await;
}

/// Kills the last members, half of them at once and the others one a second. Returns for each how long the rest took to agree.
async fn fail_in_turn(pool: &Pool, count: usize) -> Vec<Duration> {
    let survivors = 0..pool.members.len() - count;
    let fail = async |number: usize| {
        sleep(Duration::from_secs(number.saturating_sub(count / 2) as u64)).await;
        let dead = survivors.end + number;
        pool.net.kill(address(dead));
        pool.wait_for_status(survivors.clone(), [dead], Status::Failed).await
    };
    join_all((0..count).map(fail)).await
}

/// Probes go to random members, so a first one can come late. Only a percentile has the bound, and the worst case twice that.
fn assert_agreement(mut times: Vec<Duration>, percentile: usize) {
    times.sort_unstable();
    let at = |percentile: usize| times[(times.len() * percentile).div_ceil(100) - 1];
    assert!(at(percentile) <= AGREED_WITHIN && at(100) <= 2 * AGREED_WITHIN, "{times:?}");
}

/// Returns the CPU time of this thread, which runs all members. Only Linux reports it.
fn cpu_time() -> Option<Duration> {
    let statistics = std::fs::read_to_string("/proc/thread-self/schedstat").ok()?;
    Some(Duration::from_nanos(statistics.split(' ').next()?.parse().ok()?))
}

#[test]
fn many_datacenters_of_five_idle_cheaply_and_agree_on_a_failure() {
    const IDLE_SECONDS: u32 = 30;
    let size = scaled(20, 100) * 5;
    simulate(async {
        let mut pool = form(0, size).await;
        pool.wait("empty queues", || {
            pool.members.iter().all(|member| member.stats().intent_queue == 0)
        })
        .await;

        let (bytes, cpu) = (pool.net.delivered_bytes(), cpu_time());
        sleep(Duration::from_secs(IDLE_SECONDS.into())).await;
        let member_seconds = u32::try_from(size).unwrap() * IDLE_SECONDS;
        let bytes = (pool.net.delivered_bytes() - bytes) / u64::from(member_seconds);
        let cpu = cpu.zip(cpu_time()).map(|(before, after)| (after - before) / member_seconds);
        println!("at rest, per member and second: {bytes} bytes, {cpu:?} of CPU");
        assert!(bytes < 1000 && cpu.is_none_or(|cpu| cpu < Duration::from_millis(10)));
        assert_eq!(pool.failures(0..size), []);

        assert_agreement(fail_in_turn(&pool, 10).await, 90);
    });
}

#[test]
fn failures_are_agreed_on_within_thirty_seconds() {
    let seeds =
        (0..50).map(|seed| simulate(async { fail_in_turn(&form(seed, 30).await, 4).await }));
    assert_agreement(seeds.flatten().collect(), 99);
}

#[test]
fn a_partition_heals_within_thirty_seconds() {
    for seed in 0..20 {
        simulate(async {
            let pool = form(seed, 9).await;
            partition(&pool, 0..3, 3..9).await;
            sleep(Duration::from_secs(seed * 6)).await;
            pool.net.heal();
            let took = pool.wait_for_all(Status::Alive, Instant::now()).await;
            println!("seed {seed}: {took:?}");
            assert!(took <= AGREED_WITHIN);
        });
    }
}

#[test]
fn a_partition_heals_although_both_sides_restarted() {
    simulate(async {
        let files = [(); 2].map(|()| Arc::new(MemoryStorage::default()) as Arc<dyn Storage>);
        let with_file = |index: usize| Config {
            member_file: Some(Arc::clone(&files[index])),
            ..server(1, index)
        };
        let mut pool = Pool::new(1);
        pool.add(with_file(0)).await;
        pool.add(with_file(1)).await;
        pool.join(1, 0).await;
        partition(&pool, 0..1, 1..2).await;
        for index in 0..2 {
            pool.members[index].shutdown().await;
            pool.restart(index, with_file(index)).await;
        }
        sleep(AGREED_WITHIN).await;
        pool.net.heal();
        assert!(pool.wait_for_all(Status::Alive, Instant::now()).await <= AGREED_WITHIN);
    });
}

#[test]
fn a_partition_heals_although_one_side_was_rebuilt() {
    let heal = async |seed: u64| {
        let mut pool = form(seed, 9).await;
        partition(&pool, 0..6, 6..9).await;
        for member in &pool.members[..6] {
            member.shutdown().await;
        }
        for index in 0..6 {
            pool.restart(index, server(!seed, index)).await;
            pool.join(index, 0).await;
        }
        sleep(Duration::from_secs(10)).await;
        pool.net.heal();
        pool.wait_for_all(Status::Alive, Instant::now()).await
    };
    for seed in 0..50 {
        let took = simulate(heal(seed));
        // A member that waits for a periodic exchange takes up to 30 s for each attempt.
        assert!(took <= AGREED_WITHIN / 2, "seed {seed}: {took:?}");
    }
}
