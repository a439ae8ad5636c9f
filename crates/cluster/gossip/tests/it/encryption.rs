//! Encryption, key rotation in a running pool, and isolation of pools.

use std::sync::Arc;
use std::time::Duration;

use gossip::keyring::{KEYS_MAX, encode_key};
use gossip::member_file::{MemoryStorage, Storage};
use gossip::sim::LinkConditions;
use gossip::{Config, KeyOperation, Keyring, Status};
use tokio::time::sleep;

use crate::pool::{Pool, address, config, simulate};

const LIMIT: Duration = Duration::from_secs(5);

async fn encrypted(seed: u64, size: usize, key: [u8; 16]) -> Pool {
    let mut pool = Pool::new(seed);
    for index in 0..size {
        let config = Config {
            keyring: Some(Keyring::in_memory(vec![key.to_vec()]).unwrap()),
            ..config(seed, index)
        };
        pool.add(config).await;
        if index > 0 {
            pool.join(index, 0).await;
        }
    }
    pool.wait_for_status(0..size, 0..size, Status::Alive).await;
    pool
}

#[test]
fn a_pool_changes_its_key_while_it_runs() {
    simulate(async {
        let (old, new) = ([1; 16], [2; 16]);
        let mut pool = encrypted(1, 5, old).await;
        assert!(pool.members[0].stats().encrypted);
        let (old, new) = (encode_key(&old), encode_key(&new));
        let member = pool.members[2].clone();

        let unknown = member.keys(KeyOperation::Use(new.clone()), LIMIT).await;
        assert_eq!((unknown.members, unknown.responded), (5, 5));
        assert_eq!(unknown.errors.len(), 5);
        assert_eq!(unknown.errors["m0"], "Requested key is not in the keyring");
        for operation in [
            KeyOperation::Install(new.clone()),
            KeyOperation::Use(new.clone()),
            KeyOperation::Remove(old.clone()),
        ] {
            let report = member.keys(operation.clone(), LIMIT).await;
            assert_eq!(report.responded, 5, "{operation:?}");
            assert!(report.errors.is_empty(), "{operation:?}: {report:?}");
            sleep(Duration::from_secs(10)).await;
        }
        let refused = member.keys(KeyOperation::Remove(new.clone()), LIMIT).await;
        assert_eq!(refused.errors["m4"], "Removing the primary key is not allowed");
        let keys = member.keys(KeyOperation::List, LIMIT).await.keys;
        assert_eq!(keys.into_iter().collect::<Vec<_>>(), [(new, 5)]);
        assert!(pool.failures(0..5).is_empty());

        // Failed members are not asked, and members without a response are not counted as responded.
        pool.net.kill(address(4));
        let report = member.keys(KeyOperation::List, LIMIT).await;
        assert_eq!((report.members, report.responded), (5, 4));
        pool.wait_for_status(0..4, [4], Status::Failed).await;
        let report = member.keys(KeyOperation::List, LIMIT).await;
        assert_eq!((report.members, report.responded), (4, 4));
    });
}

#[test]
fn a_removed_key_does_not_return_with_gossip_that_still_circulates() {
    for seed in 0..40 {
        simulate(async {
            let file: Arc<dyn Storage> = Arc::new(MemoryStorage::default());
            let config = |index| Config {
                keyring: Some(Keyring::in_memory(vec![vec![1; 16]]).unwrap()),
                member_file: (index == 4).then(|| Arc::clone(&file)),
                ..config(seed, index)
            };
            let mut pool = encrypted(seed, 4, [1; 16]).await;
            pool.add(config(4)).await;
            pool.join(4, 0).await;
            sleep(Duration::from_secs(10)).await;
            let key = encode_key(&[2; 16]);
            for operation in [KeyOperation::Install(key.clone()), KeyOperation::Remove(key.clone())]
            {
                assert_eq!(pool.members[0].keys(operation, LIMIT).await.responded, 5);
            }
            // One member restarts and one is new, and both get datagrams in any order.
            pool.net.set_conditions(LinkConditions {
                loss: 0.2,
                delay_max: Duration::from_millis(300),
                ..LinkConditions::LAN
            });
            pool.members[4].shutdown().await;
            pool.restart(4, config(4)).await;
            pool.add(config(5)).await;
            pool.join(5, 0).await;
            sleep(Duration::from_secs(10)).await;
            let report = pool.members[0].keys(KeyOperation::List, LIMIT).await;
            assert!(!report.keys.contains_key(&key), "seed {seed}: {report:?}");
        });
    }
}

#[test]
fn a_member_that_joins_does_not_bring_its_earlier_changes_of_keys() {
    simulate(async {
        let mut pool = encrypted(0, 3, [1; 16]).await;
        let keyring = Some(Keyring::in_memory(vec![vec![1; 16]]).unwrap());
        pool.add(Config { keyring, ..config(0, 3) }).await;
        let key = encode_key(&[2; 16]);
        for operation in [KeyOperation::List, KeyOperation::Install(key.clone())] {
            assert_eq!(pool.members[3].keys(operation, LIMIT).await.responded, 1);
        }
        pool.join(3, 0).await;
        sleep(Duration::from_secs(10)).await;
        assert_eq!(pool.members[0].keys(KeyOperation::List, LIMIT).await.keys[&key], 1);
    });
}

#[test]
fn full_keyrings_are_listed_whole_although_datagrams_are_lost() {
    simulate(async {
        let keys = Vec::from_iter((0..KEYS_MAX).map(|it| vec![u8::try_from(it).unwrap(); 32]));
        let mut pool = Pool::new(1);
        for index in 0..4 {
            let keyring = Some(Keyring::in_memory(keys.clone()).unwrap());
            let name = index.to_string().repeat(255);
            pool.add(Config { name, keyring, ..config(1, index) }).await;
            if index > 0 {
                pool.join(index, 0).await;
            }
        }
        pool.wait("all members", || pool.members.iter().all(|it| it.members_count() == 4)).await;
        for loss in [0.0, 0.2] {
            pool.net.set_conditions(LinkConditions { loss, ..LinkConditions::LAN });
            let report = pool.members[0].keys(KeyOperation::List, LIMIT).await;
            assert!(report.responded == 4 && report.errors.is_empty(), "{report:?}");
            assert_eq!(report.keys, keys.iter().map(|it| (encode_key(it), 4)).collect());
            assert_eq!(report.primary_keys, [(encode_key(&keys[0]), 4)].into());
        }
    });
}

#[test]
fn key_errors_match_the_original() {
    simulate(async {
        let pool = encrypted(2, 1, [1; 16]).await;
        let cases = [
            ("AAAA", "key size must be 16, 24 or 32 bytes"),
            ("%", "illegal base64 data at input byte 0"),
        ];
        for (key, expected) in cases {
            let operation = KeyOperation::Install(String::from(key));
            let report = pool.members[0].keys(operation, LIMIT).await;
            assert_eq!(report.errors["m0"], expected);
        }
        let plain = Pool::of(3, 2).await;
        let report = plain.members[0].keys(KeyOperation::List, LIMIT).await;
        assert_eq!(report.errors["m1"], "Keyring is empty (encryption not enabled)");
        let operation = KeyOperation::Install(encode_key(&[1; 16]));
        let report = plain.members[0].keys(operation, LIMIT).await;
        assert_eq!(report.errors["m1"], "No keyring to modify (encryption not enabled)");
        assert_eq!((report.members, report.responded), (2, 2));
    });
}

#[test]
fn a_member_without_the_key_cannot_join() {
    simulate(async {
        let mut pool = encrypted(4, 2, [1; 16]).await;
        let other = Config {
            keyring: Some(Keyring::in_memory(vec![vec![9; 32]]).unwrap()),
            ..config(4, 2)
        };
        pool.add(other).await;
        pool.add(config(4, 3)).await;
        for (index, to, reason) in [
            (2, 0, "its pool is encrypted with another key"),
            (3, 0, "its pool is encrypted, but this one is not"),
            (0, 2, "its pool is encrypted with another key"),
            (0, 3, "its pool is not encrypted, but this one is"),
        ] {
            let joined = pool.members[index].join(&[address(to)], false).await;
            assert_eq!(joined.failures, [(address(to), String::from(reason))]);
        }
        sleep(Duration::from_secs(30)).await;
        assert_eq!(pool.members[0].members().len(), 2);
        assert!(pool.members[0].stats().unreadable_packets >= 2);
    });
}

#[test]
fn a_running_pool_gets_its_first_key_in_three_rounds() {
    simulate(async {
        let mut pool = Pool::of(6, 4).await;
        for (round, (verify_incoming, verify_outgoing)) in
            (100..).zip([(false, false), (false, true), (true, true)])
        {
            for index in 0..4 {
                let keyring = Some(Keyring::in_memory(vec![vec![1; 16]]).unwrap());
                pool.restart(
                    index,
                    Config { keyring, verify_incoming, verify_outgoing, ..config(round, index) },
                )
                .await;
                pool.join(index, (index + 1) % 4).await;
                sleep(Duration::from_secs(30)).await;
                assert_eq!(pool.failures(0..4), []);
            }
        }
        pool.add(config(6, 4)).await;
        assert_eq!(pool.members[4].join(&[address(0)], false).await.reached, 0);
    });
}

#[test]
fn pools_with_two_labels_never_mix() {
    for is_encrypted in [false, true] {
        simulate(async {
            let mut pool = Pool::new(5);
            for index in 0..6 {
                let label = if index < 3 { "lan:dc1" } else { "wan" };
                let keyring = is_encrypted.then(|| Keyring::in_memory(vec![vec![7; 16]]).unwrap());
                let config = Config { label: String::from(label), keyring, ..config(5, index) };
                pool.add(config).await;
            }
            for (index, to) in [(1, 0), (2, 0), (4, 3), (5, 3)] {
                pool.join(index, to).await;
            }
            let mixed = pool.members[0].join(&[address(3)], false).await;
            assert_eq!(
                mixed.failures,
                [(address(3), String::from("it belongs to another pool, 'wan'"))]
            );
            sleep(Duration::from_secs(60)).await;
            for member in &pool.members {
                assert_eq!(member.members().len(), 3);
            }
            assert_eq!(pool.members[3].stats().foreign_packets, 1);
        });
    }
}
