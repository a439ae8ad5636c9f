//! Pools with agents of releases that speak only the former format.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use gossip::keyring::encode_key;
use gossip::{Config, Event, KeyOperation, Keyring, Status};
use tokio::time::sleep;

use crate::pool::{Pool, address, config, name, simulate};

const SIZE: usize = 6;

fn member(seed: u64, index: usize, is_released: bool) -> Config {
    let tags = BTreeMap::from([("released".to_owned(), is_released.to_string())]);
    let keyring = Some(Keyring::in_memory(vec![vec![1; 16]]).unwrap());
    Config { is_released, tags, keyring, ..config(seed, index) }
}

async fn form(seed: u64, released: impl Fn(usize) -> bool) -> Pool {
    let mut pool = Pool::new(seed);
    for index in 0..SIZE {
        pool.add(member(seed, index, released(index))).await;
        pool.join(index, index / 2).await;
    }
    pool.wait_for_status(0..SIZE, 0..SIZE, Status::Alive).await;
    pool
}

/// Restarts a member with another release, and waits until all see that.
async fn replace(pool: &mut Pool, index: usize, is_released: bool) {
    pool.seed += 1000;
    pool.restart(index, member(pool.seed, index, is_released)).await;
    pool.join(index, (index + 1) % SIZE).await;
    let sees = |it: &gossip::Gossip| {
        it.member(&name(index)).is_some_and(|it| it.tags["released"] == is_released.to_string())
    };
    let took = pool.wait("the new tags", || pool.members.iter().all(sees)).await;
    let took = took + pool.wait_for_status(0..SIZE, 0..SIZE, Status::Alive).await;
    assert!(took < Duration::from_secs(10), "{took:?}, seed {}", pool.seed);
}

async fn packets_at_rest(pool: &Pool) -> u64 {
    sleep(Duration::from_secs(120)).await;
    let before = pool.net.delivered();
    sleep(Duration::from_secs(60)).await;
    pool.net.delivered() - before
}

#[test]
fn an_upgrade_and_a_downgrade_report_no_member_as_gone() {
    for seed in (0..20).step_by(3) {
        simulate(async {
            let mut pool = form(seed, |_| true).await;
            for is_released in [false, true, false] {
                for index in 0..SIZE {
                    replace(&mut pool, index, is_released).await;
                    sleep(Duration::from_secs(seed * seed / 3)).await;
                    let mut events = (0..SIZE).flat_map(|index| pool.take_events(index));
                    let gone = events.find(|it| {
                        matches!(it, Event::Failed(_) | Event::Left(_) | Event::Reaped(_))
                    });
                    assert_eq!(gone, None, "seed {seed}, member {index}, released: {is_released}");
                }
            }
            // The former engine has stopped.
            let (upgraded, fresh) =
                (packets_at_rest(&pool).await, packets_at_rest(&form(seed, |_| false).await).await);
            assert!(upgraded <= fresh + fresh / 50, "{upgraded} against {fresh}");
        });
    }
}

#[test]
fn a_mixed_pool_shares_events_keys_and_departures() {
    for seed in 0..10 {
        simulate(async {
            let mut pool = form(seed, |index| index % 2 == 0).await;
            sleep(Duration::from_secs(5)).await;
            for sender in [0, 1, 1] {
                pool.members[sender]
                    .user_event("e", Bytes::from_static(b"\x81\xa2ID\xa1x"), false)
                    .await
                    .unwrap();
                sleep(Duration::from_secs(2)).await;
            }
            sleep(Duration::from_secs(60)).await;
            for index in [1, 3, 5] {
                let events = pool.take_events(index);
                let copies = events
                    .iter()
                    .filter(|it| matches!(it, Event::User(it) if it.payload.ends_with(b"ID\xa1x")));
                assert_eq!(copies.count(), 3, "seed {seed}, member {index}");
            }
            for (asker, key) in [(0, 2), (1, 3)] {
                let report = pool.members[asker]
                    .keys(KeyOperation::Install(encode_key(&[key; 16])), Duration::from_secs(3))
                    .await;
                assert_eq!(
                    (report.members, report.responded, report.errors.len()),
                    (SIZE, SIZE, 0)
                );
            }
            assert!(pool.members[1].ping("m0", Duration::from_secs(1)).await);

            pool.members[5].leave().await;
            pool.members[4].leave().await;
            pool.net.kill(address(3));
            pool.net.kill(address(2));
            pool.wait_for_status(0..2, [4, 5], Status::Left).await;
            pool.wait_for_status(0..2, [2, 3], Status::Failed).await;
            pool.members[0].force_leave("m3").await;
            pool.members[1].force_leave("m2").await;
            pool.wait_for_status(0..2, 2..SIZE, Status::Left).await;
            pool.members[0].leave().await;
            sleep(Duration::from_secs(120)).await;
            assert_eq!([3, 5].map(|of| pool.status(1, of)), [Some(Status::Left); 2], "seed {seed}");
        });
    }
}

#[test]
fn the_only_released_member_stays_left() {
    for seed in 0..5 {
        simulate(async {
            let mut pool = form(seed, |_| false).await;
            replace(&mut pool, 0, true).await;
            sleep(Duration::from_secs(60)).await;
            pool.members[0].leave().await;
            pool.net.kill(address(0));
            sleep(Duration::from_secs(180)).await;
            for observer in 1..SIZE {
                assert_eq!(pool.status(observer, 0), Some(Status::Left), "seed {seed}");
            }
        });
    }
}

#[test]
fn an_event_is_later_than_those_of_released_members() {
    simulate(async {
        let mut pool = form(0, |index| index == 0).await;
        sleep(Duration::from_secs(5)).await;
        for (sender, name) in [(0, "old"), (0, "old"), (0, "old"), (3, "new")] {
            pool.members[sender].user_event(name, Bytes::new(), false).await.unwrap();
            sleep(Duration::from_secs(1)).await;
        }
        let time = |event| if let Event::User(it) = event { Some(it.ltime) } else { None };
        let times = Vec::from_iter(pool.take_events(3).into_iter().filter_map(time));
        assert!(times.len() == 4 && times.is_sorted_by(|a, b| a < b), "{times:?}");
    });
}
