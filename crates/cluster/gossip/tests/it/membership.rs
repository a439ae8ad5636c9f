//! Joins, leaves, failures and returns, as all members see them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use gossip::member_file::{MemoryStorage, Storage};
use gossip::sim::LinkConditions;
use gossip::{Config, Event, EventError, JoinReport, Status};
use tokio::time::{Instant, sleep, timeout};

use crate::pool::{Pool, address, config, name, scaled, simulate};

#[test]
fn one_join_propagates_to_all_members() {
    simulate(async {
        let mut pool = Pool::of(1, 3).await;
        let names: Vec<_> = pool.members[2].members().into_iter().map(|m| m.name).collect();
        assert_eq!(names, ["m0", "m1", "m2"]);
        let joined: Vec<_> = pool
            .take_events(0)
            .into_iter()
            .filter_map(|event| match event {
                Event::Joined(member) => Some(member.name),
                _ => None,
            })
            .collect();
        assert_eq!(joined, ["m1", "m2"]);
        assert_eq!(pool.members[0].local().address, address(0));
        assert_eq!(pool.members[0].stats().members, 3);

        // An address without a listener is reported as a failure; the others still count.
        let outcome = pool.members[0].join(&[address(1), address(9)], false).await;
        assert_eq!(outcome.reached, 1);
        assert_eq!(outcome.failures.len(), 1);
        assert_eq!(outcome.failures[0].0, address(9));
        // The member's own address counts as reached, as in Consul 0.7.1: all members may get the same list.
        let itself = pool.members[0].join(&[address(0)], false).await;
        assert_eq!(itself.reached, 1, "{itself:?}");
        let empty_report = pool.members[0].join(&[], false).await;
        assert_eq!(empty_report, JoinReport::default());
    });
}

#[test]
fn a_join_spreads_although_its_contact_stops_at_once() {
    simulate(async {
        let mut pool = Pool::of(1, 8).await;
        for index in 8..11 {
            pool.add(config(1, index)).await;
            pool.join(index, 8).await;
        }
        sleep(Duration::from_secs(10)).await;
        pool.join(8, 0).await;
        pool.net.kill(address(0));
        let took = pool.wait_for_status(1..8, 8..11, Status::Alive).await;
        assert!(took < Duration::from_secs(1), "{took:?}");
    });
}

#[test]
fn a_graceful_leave_is_not_a_failure() {
    simulate(async {
        let mut pool = Pool::of(2, 5).await;
        let begun = Instant::now();
        pool.members[4].leave().await;
        assert!(begun.elapsed() < Duration::from_secs(5));
        assert_eq!(pool.members[4].local().status, Status::Left);
        pool.members[4].shutdown().await;
        pool.wait_for_status(0..4, [4], Status::Left).await;
        sleep(Duration::from_secs(60)).await;
        assert!(pool.failures(0..4).is_empty());
        assert_eq!(pool.members[0].stats().left, 1);

        // The member returns with the same name.
        pool.restart(4, config(77, 4)).await;
        pool.join(4, 0).await;
        pool.wait_for_status(0..5, [4], Status::Alive).await;
        assert_eq!(pool.members[0].stats().left, 0);
    });
}

#[test]
fn a_member_reports_that_it_has_refuted_its_departure() {
    simulate(async {
        let pool = Pool::of(3, 5).await;
        let reports = async |index: usize| {
            timeout(Duration::from_secs(90), pool.members[index].refuted_departure()).await.is_ok()
        };
        pool.net.starve(address(3), Duration::from_secs(3));
        assert!(!reports(3).await, "a suspicion is no departure");
        pool.members[0].force_leave("m3").await;
        assert!(reports(3).await);
        pool.net.starve(address(4), Duration::from_secs(20));
        assert!(reports(4).await);
        pool.members[2].leave().await;
        assert!(!reports(2).await, "it has really left");
    });
}

#[test]
fn force_leave_affects_only_failed_members() {
    simulate(async {
        let mut pool = Pool::of(3, 5).await;
        pool.members[0].force_leave("nobody").await;
        pool.members[0].force_leave("m3").await;
        sleep(Duration::from_secs(5)).await;
        for viewer in 0..5 {
            assert_eq!(pool.status(viewer, 3), Some(Status::Alive), "refuted");
        }
        pool.net.kill(address(4));
        pool.wait_for_status(0..4, [4], Status::Failed).await;
        assert_eq!(pool.members[0].stats().failed, 1);
        pool.members[1].force_leave("m4").await;
        pool.wait_for_status(0..4, [4], Status::Left).await;
        assert_eq!(pool.members[0].stats().failed, 0);
        let left = pool
            .take_events(0)
            .iter()
            .any(|event| matches!(event, Event::Left(member) if member.name == "m4"));
        assert!(left);
    });
}

#[test]
fn a_restart_within_seconds_is_no_failure_and_a_late_one_is_a_return() {
    simulate(async {
        let mut pool = Pool::of(4, 5).await;
        sleep(Duration::from_secs(5)).await;
        pool.restart(4, config(78, 4)).await;
        pool.join(4, 0).await;
        pool.wait_for_status(0..5, 0..5, Status::Alive).await;
        sleep(Duration::from_secs(20)).await;
        assert!(pool.failures(0..5).is_empty());

        pool.net.kill(address(4));
        pool.wait_for_status(0..4, [4], Status::Failed).await;
        let tags = BTreeMap::from([(String::from("role"), String::from("node"))]);
        let config = Config { tags: tags.clone(), ..config(79, 4) };
        pool.restart(4, config).await;
        pool.join(4, 1).await;
        pool.wait_for_status(0..5, 0..5, Status::Alive).await;
        for viewer in &pool.members[..4] {
            assert_eq!(viewer.member("m4").unwrap().tags, tags);
        }
    });
}

#[test]
fn a_member_that_returns_with_new_peers_is_found_by_its_former_ones() {
    // Without a key, it is found by the next exchange of states.
    for (has_key, seconds) in [(true, 8), (false, 35)] {
        simulate(async {
            let config = |index, run: u32| Config {
                keyring: has_key.then(|| gossip::Keyring::in_memory(vec![vec![1; 16]]).unwrap()),
                tags: BTreeMap::from([(String::from("run"), run.to_string())]),
                ..config(u64::from(run), index)
            };
            let mut pool = Pool::new(5);
            for index in 0..3 {
                pool.add(config(index, 0)).await;
            }
            for run in 1..4 {
                pool.restart(0, config(0, run)).await;
                pool.join(0, 1).await;
                sleep(Duration::from_secs(2)).await;
            }
            pool.restart(0, config(0, 4)).await;
            pool.join(2, 0).await;
            let is_found = || pool.members[1].member("m0").unwrap().tags["run"] == "4";
            let took = pool.wait("the new tags", is_found).await;
            assert!(took < Duration::from_secs(seconds), "{has_key}: {took:?}");
        });
    }
}

#[test]
fn a_member_rejoins_from_its_member_file() {
    simulate(async {
        let mut pool = Pool::of(5, 2).await;
        let file: Arc<dyn Storage> = Arc::new(MemoryStorage::default());
        let with_file = |seed| Config { member_file: Some(Arc::clone(&file)), ..config(seed, 2) };
        pool.add(with_file(5)).await;
        pool.join(2, 0).await;
        pool.wait_for_status(0..3, 0..3, Status::Alive).await;
        sleep(Duration::from_secs(5)).await;
        // The member that it joined through is down by then.
        pool.net.kill(address(0));
        pool.net.kill(address(2));
        pool.restart(2, with_file(80)).await;
        pool.wait_for_status([1, 2], [1, 2], Status::Alive).await;

        // After a leave the member stays alone, unless it is configured to rejoin.
        pool.members[2].leave().await;
        pool.members[2].shutdown().await;
        pool.restart(2, with_file(81)).await;
        sleep(Duration::from_secs(30)).await;
        assert_eq!(pool.members[2].members().len(), 1);
        pool.members[2].shutdown().await;
    });
}

#[test]
fn rejoin_after_leave_returns_to_the_pool() {
    simulate(async {
        let mut pool = Pool::of(6, 2).await;
        let file: Arc<dyn Storage> = Arc::new(MemoryStorage::default());
        let with_file = |seed| Config {
            member_file: Some(Arc::clone(&file)),
            rejoin_after_leave: true,
            ..config(seed, 2)
        };
        pool.add(with_file(6)).await;
        pool.join(2, 0).await;
        pool.wait_for_status(0..3, 0..3, Status::Alive).await;
        pool.members[2].leave().await;
        pool.members[2].shutdown().await;
        pool.restart(2, with_file(82)).await;
        pool.wait_for_status(0..3, 0..3, Status::Alive).await;
    });
}

#[test]
fn of_two_members_with_one_name_the_first_stays_until_it_is_gone() {
    simulate(async {
        let mut pool = Pool::of(7, 4).await;
        let rival = Config { name: name(3), ..config(7, 9) };
        pool.add(rival).await;
        let _ = pool.members[4].join(&[address(0)], false).await;
        sleep(Duration::from_secs(60)).await;
        for viewer in &pool.members[..4] {
            let seen = viewer.member("m3").unwrap();
            assert_eq!((seen.address, seen.status), (address(3), Status::Alive));
        }
        pool.net.kill(address(3));
        let is_rival = || {
            (0..3).all(|viewer| {
                let seen = pool.members[viewer].member("m3").unwrap();
                (seen.address, seen.status) == (address(9), Status::Alive)
            })
        };
        pool.wait("the other to have the name", is_rival).await;
    });
}

/// Returns the configuration of member 3 with an identity, at the address of member `at`.
fn identified(seed: u64, at: usize, identity: &str) -> Config {
    let tags = BTreeMap::from([("id".to_owned(), identity.to_owned())]);
    Config { name: name(3), tags, identity_tag: Some("id"), ..config(seed, at) }
}

async fn pool_with_identities(seed: u64) -> Pool {
    let mut pool = Pool::new(seed);
    for index in 0..3 {
        pool.add(Config { identity_tag: Some("id"), ..config(seed, index) }).await;
    }
    pool.add(identified(seed, 3, "a")).await;
    for index in 1..4 {
        pool.join(index, 0).await;
    }
    pool.wait_for_status(0..4, 0..4, Status::Alive).await;
    pool
}

fn all_see_member_3_at(pool: &Pool, at: usize) -> bool {
    (0..3).all(|viewer| {
        let seen = pool.members[viewer].member("m3").unwrap();
        (seen.address, seen.status) == (address(at), Status::Alive)
    })
}

#[test]
fn a_member_with_its_identity_moves_without_failing() {
    for (seed, identity) in (0..10).flat_map(|seed| [(seed, "a"), (seed, "b")]) {
        simulate(async {
            let mut pool = pool_with_identities(seed).await;
            pool.net.kill(address(3));
            sleep(Duration::from_millis(seed * 100)).await;
            pool.restart(3, identified(seed, 9, identity)).await;
            pool.join(3, 0).await;
            pool.wait("the new address", || all_see_member_3_at(&pool, 9)).await;
            sleep(Duration::from_secs(20)).await;
            assert!(all_see_member_3_at(&pool, 9), "seed {seed}");
            assert_eq!(pool.failures(0..3).is_empty(), identity == "a", "seed {seed}");
        });
    }
}

#[test]
fn a_copy_of_a_running_member_does_not_take_its_place() {
    simulate(async {
        let mut pool = pool_with_identities(7).await;
        pool.add(identified(7, 9, "a")).await;
        pool.join(4, 0).await;
        for _ in 0..600 {
            sleep(Duration::from_millis(100)).await;
            assert!(all_see_member_3_at(&pool, 3));
        }
        assert!((0..3).any(|viewer| !pool.members[viewer].name_conflicts().is_empty()));
        pool.net.kill(address(3));
        pool.wait("the copy to have the name", || all_see_member_3_at(&pool, 9)).await;
    });
}

#[test]
fn a_pool_merges_after_a_partition() {
    simulate(async {
        let mut pool = Pool::of(8, 7).await;
        let (left, right) = ([0, 1, 2].map(address), [3, 4, 5, 6].map(address));
        pool.net.cut(&left, &right);
        pool.net.cut(&right, &left);
        pool.wait_for_status(0..3, 3..7, Status::Failed).await;
        pool.wait_for_status(3..7, 0..3, Status::Failed).await;
        // Longer than down members are notified, so that only reconnecting helps.
        sleep(Duration::from_secs(60)).await;
        pool.net.heal();
        let took = pool.wait_for_status(0..7, 0..7, Status::Alive).await;
        assert!(took < Duration::from_secs(90), "{took:?}");
        pool.failures(0..7);
        sleep(Duration::from_secs(60)).await;
        assert!(pool.failures(0..7).is_empty());
    });
}

#[test]
fn the_end_of_a_partition_fails_no_member_on_its_own_side() {
    for (seed, seconds) in [(1, 18), (2, 24), (3, 30)].into_iter().take(scaled(1, 3)) {
        simulate(async {
            let mut pool = Pool::of(seed, 100).await;
            let [left, right] = [0..40, 40..100].map(|side| Vec::from_iter(side.map(address)));
            pool.net.cut(&left, &right);
            pool.net.cut(&right, &left);
            sleep(Duration::from_secs(seconds)).await;
            pool.net.heal();
            sleep(Duration::from_secs(30)).await;
            pool.wait_for_all(Status::Alive, Instant::now()).await;
            let is_left = |member: &str| (0..40).any(|index| name(index) == member);
            let mut failures = pool.failures(0..100);
            assert!(!failures.is_empty(), "seed {seed}: the partition was too short");
            failures.retain(|(viewer, member)| (*viewer < 40) == is_left(member));
            assert_eq!(failures, [], "seed {seed}");
        });
    }
}

#[test]
fn a_pool_recovers_from_one_way_partitions_and_lossy_links() {
    for seed in 0..5 {
        simulate(async {
            let pool = Pool::of(seed, 6).await;
            pool.net.set_conditions(LinkConditions {
                loss: 0.3,
                duplication: 0.2,
                delay_min: Duration::from_millis(1),
                delay_max: Duration::from_millis(200),
            });
            pool.net.cut(&[address(0)], &[address(1), address(2)]);
            pool.net.cut(&[address(3)], &[address(0)]);
            sleep(Duration::from_secs(120)).await;
            pool.net.heal();
            pool.net.set_conditions(LinkConditions::LAN);
            pool.wait_for_status(0..6, 0..6, Status::Alive).await;
        });
    }
}

#[test]
fn reaped_members_do_not_reappear() {
    simulate(async {
        let mut pool = Pool::new(9);
        for index in 0..4 {
            let config = Config {
                reconnect_timeout: Duration::from_secs(300),
                tombstone_timeout: Duration::from_secs(200),
                ..config(9, index)
            };
            pool.add(config).await;
            if index > 0 {
                pool.join(index, 0).await;
            }
        }
        pool.wait_for_status(0..4, 0..4, Status::Alive).await;
        pool.net.kill(address(3));
        pool.members[2].leave().await;
        pool.members[2].shutdown().await;
        pool.wait_for_status(0..2, [3], Status::Failed).await;
        sleep(Duration::from_secs(700)).await;
        for viewer in 0..2 {
            assert_eq!(pool.members[viewer].members().len(), 2);
            let reaped: Vec<_> = pool
                .take_events(viewer)
                .into_iter()
                .filter_map(|event| match event {
                    Event::Reaped(member) => Some(member.name),
                    _ => None,
                })
                .collect();
            assert_eq!(reaped, ["m2", "m3"]);
        }
    });
}

#[test]
fn a_late_joiner_learns_of_failed_members() {
    simulate(async {
        let mut pool = Pool::of(10, 3).await;
        pool.net.kill(address(2));
        pool.wait_for_status(0..2, [2], Status::Failed).await;
        pool.add(config(10, 3)).await;
        pool.join(3, 1).await;
        assert_eq!(pool.status(3, 2), Some(Status::Failed));
    });
}

#[test]
fn a_refused_join_reports_the_reason() {
    simulate(async {
        let mut pool = Pool::new(11);
        for index in 0..2 {
            let config = Config {
                admit: Arc::new(|member| match member.tags.get("dc") {
                    Some(dc) if dc != "dc1" => {
                        Err(format!("Member '{}' part of wrong datacenter '{dc}'", member.name))
                    }
                    _ => Ok(()),
                }),
                ..config(11, index)
            };
            pool.add(config).await;
        }
        pool.join(1, 0).await;
        let tags = BTreeMap::from([(String::from("dc"), String::from("dc2"))]);
        let stranger = Config { tags, ..config(11, 2) };
        pool.add(stranger).await;
        let joined = pool.members[2].join(&[address(0)], false).await;
        assert_eq!(
            joined.failures,
            [(address(0), String::from("Member 'm2' part of wrong datacenter 'dc2'"))]
        );
        sleep(Duration::from_secs(60)).await;
        assert_eq!(pool.members[0].members().len(), 2);
        assert_eq!(pool.members[2].members().len(), 1);
    });
}

#[test]
fn new_tags_propagate_and_oversized_tags_are_rejected() {
    simulate(async {
        let mut pool = Pool::of(12, 5).await;
        let tags = BTreeMap::from([(String::from("vsn"), String::from("3"))]);
        pool.members[2].set_tags(tags.clone()).unwrap();
        pool.wait("tags", || {
            (0..5).all(|viewer| pool.members[viewer].member("m2").unwrap().tags == tags)
        })
        .await;
        let updated = pool
            .take_events(0)
            .iter()
            .any(|event| matches!(event, Event::Updated(member) if member.tags == tags));
        assert!(updated);
        let long = BTreeMap::from([(String::from("a"), "b".repeat(512))]);
        let error = pool.members[2].set_tags(long).unwrap_err();
        assert_eq!(error.to_string(), "tags take 533 bytes, more than 512");
    });
}

#[test]
fn changes_of_tags_add_up_before_they_are_gossiped() {
    simulate(async {
        let pool = Pool::of(12, 3).await;
        let member = &pool.members[2];
        let mut expected = member.local().tags;
        member.pin_tag("pinned", Some(&"p".repeat(200)));
        pool.wait("the pin", || member.local().tags.contains_key("pinned")).await;
        for (name, value) in [("a", Some("1")), ("b", Some("2")), ("c", Some("3")), ("c", None)] {
            member.update_tags(&[(name, value.map(String::from))]).unwrap();
        }
        // It would fit only in place of the pinned tag, so neither of its parts is applied.
        member.update_tags(&[("a", None), ("long", Some("l".repeat(300)))]).unwrap_err();
        let added = [("a", "1".into()), ("b", "2".into()), ("pinned", "p".repeat(200))];
        expected.extend(added.map(|(name, value)| (name.to_owned(), value)));
        pool.wait("tags", || pool.members[0].member("m2").unwrap().tags == expected).await;
    });
}

#[test]
fn a_user_event_reaches_each_member_once() {
    simulate(async {
        let mut pool = Pool::of(13, 20).await;
        pool.net.set_conditions(LinkConditions {
            loss: 0.1,
            duplication: 0.3,
            ..LinkConditions::LAN
        });
        let mut times = Vec::new();
        for (index, payload) in ["one", "two", "three"].into_iter().enumerate() {
            let member = &pool.members[index * 3];
            let payload = Bytes::from_static(payload.as_bytes());
            times.push(member.user_event("deploy", payload, false).await.unwrap());
            sleep(Duration::from_secs(5)).await;
        }
        assert!(times.is_sorted() && times[0] < times[2], "{times:?}");
        // State syncs deliver the events that gossip missed.
        sleep(Duration::from_secs(120)).await;
        for index in 0..20 {
            let mut seen: Vec<_> = pool
                .take_events(index)
                .into_iter()
                .filter_map(|event| match event {
                    Event::User(event) => Some(event.payload),
                    _ => None,
                })
                .collect();
            seen.sort_unstable();
            assert_eq!(seen, ["one", "three", "two"], "member {index}");
        }
        let long = Bytes::from(vec![0; 507]);
        let refused = pool.members[0].user_event("deploy", long, false).await;
        assert_eq!(refused, Err(EventError::TooLarge));

        // A member that joins later gets earlier events only on request.
        for (index, replay_events) in [(20, false), (21, true)] {
            pool.add(config(13, index)).await;
            pool.members[index].join(&[address(0)], replay_events).await;
            sleep(Duration::from_secs(60)).await;
            let events = pool.take_events(index);
            let seen = events.iter().filter(|e| matches!(e, Event::User(_))).count();
            assert_eq!(seen, if replay_events { 3 } else { 0 });
        }
    });
}

#[test]
fn a_lagging_subscriber_learns_how_much_it_missed() {
    simulate(async {
        let mut pool = Pool::of(14, 1).await;
        pool.take_events(0);
        for _ in 0..gossip::EVENTS_QUEUED_MAX + 5 {
            pool.members[0].user_event("e", Bytes::new(), false).await.unwrap();
        }
        let events = pool.take_events(0);
        assert_eq!(events[0], Event::Missed(5));
        assert_eq!(events.len(), gossip::EVENTS_QUEUED_MAX + 1);
        pool.members[0].shutdown().await;
        assert_eq!(pool.events[0].next().await, None);
        let closed = pool.members[0].user_event("e", Bytes::new(), false).await;
        assert_eq!(closed, Err(EventError::Closed));
        timeout(Duration::from_secs(1), pool.members[0].leave()).await.unwrap();
    });
}

#[test]
fn round_trips_become_distances() {
    simulate(async {
        let pool = Pool::of(15, 5).await;
        pool.net.set_conditions(LinkConditions {
            delay_min: Duration::from_millis(9),
            delay_max: Duration::from_millis(11),
            ..LinkConditions::LAN
        });
        sleep(Duration::from_secs(300)).await;
        let own = pool.members[0].coordinate().unwrap();
        for other in 1..5 {
            let there = pool.members[0].coordinate_of(&name(other)).unwrap();
            let distance = own.distance(&there);
            assert!((0.015..0.025).contains(&distance), "{distance}");
        }
    });
}

/// Two runs with the same seed have identical events.
#[test]
fn a_seed_replays() {
    let run = |seed| {
        simulate(async {
            let mut pool = Pool::of(seed, 12).await;
            pool.net.set_conditions(LinkConditions {
                loss: 0.05,
                duplication: 0.05,
                delay_min: Duration::from_millis(1),
                delay_max: Duration::from_millis(50),
            });
            pool.net.starve(address(2), Duration::from_secs(7));
            sleep(Duration::from_secs(20)).await;
            pool.net.kill(address(5));
            sleep(Duration::from_secs(20)).await;
            pool.restart(5, config(seed + 1, 5)).await;
            let _ = pool.members[5].join(&[address(1), address(2)], true).await;
            pool.members[7].leave().await;
            sleep(Duration::from_secs(20)).await;
            let kinds: Vec<_> = (0..12)
                .flat_map(|index| pool.take_events(index))
                .map(|event| match event {
                    Event::Joined(member) => format!("joined {}", member.name),
                    Event::Failed(member) => format!("failed {}", member.name),
                    Event::Left(member) => format!("left {}", member.name),
                    _ => String::from("something else"),
                })
                .collect();
            (pool.net.hash(), pool.net.delivered(), kinds)
        })
    };
    assert_eq!(run(100), run(100));
    assert_ne!(run(100).0, run(101).0);
}

#[test]
fn pruning_removes_only_failed_members_and_lets_them_return() {
    simulate(async {
        let mut pool = Pool::of(3, 5).await;
        pool.net.kill(address(4));
        pool.wait_for_status(0..4, [4], Status::Failed).await;
        pool.members[1].prune("m3").await;
        pool.members[1].prune("m4").await;
        for seconds in [5, 120] {
            sleep(Duration::from_secs(seconds)).await;
            for viewer in 0..4 {
                assert_eq!(
                    (pool.status(viewer, 3), pool.status(viewer, 4)),
                    (Some(Status::Alive), None)
                );
            }
        }
        pool.restart(4, config(78, 4)).await;
        pool.join(4, 0).await;
        pool.wait_for_status(0..5, 0..5, Status::Alive).await;
    });
}
