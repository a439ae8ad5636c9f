//! Members that are banned while they run, and members that withdraw.

use std::time::Duration;

use gossip::keyring::encode_key;
use gossip::{Bans, Config, KeyOperation, Keyring, Status};
use tokio::time::sleep;

use crate::pool::{Pool, address, config, name, simulate};

const TAG: &str = "_holder";

/// Longer than several state exchanges.
const LONG: Duration = Duration::from_secs(120);

fn member(index: usize, tag: Option<&str>) -> Config {
    let tags = tag.map(|it| (TAG.to_owned(), it.to_owned())).into_iter().collect();
    let keyring = Some(Keyring::in_memory(vec![vec![1; 16]]).unwrap());
    Config { tags, keyring, ..config(1, index) }
}

/// Returns a pool of four, whose last member has this tag.
async fn four(tag: Option<&str>) -> Pool {
    let mut pool = Pool::new(1);
    for index in 0..4 {
        pool.add(member(index, tag.filter(|_| index == 3))).await;
        if index > 0 {
            pool.join(index, 0).await;
        }
    }
    pool.wait_for_status(0..4, 0..4, Status::Alive).await;
    pool
}

fn bans(successor: Option<&str>) -> Bans {
    let mut bans = Bans::new(TAG);
    let ban = bans.entry("M3");
    ban.former.insert("old".to_owned());
    ban.successor = successor.map(str::to_owned);
    bans
}

#[test]
fn a_banned_member_stays_out_and_gets_no_key() {
    for tag in [Some("old"), None] {
        simulate(async {
            let pool = four(tag).await;
            pool.members[0].set_bans(bans(None));
            let key = encode_key(&[2; 16]);
            let install = KeyOperation::Install(key.clone());
            let report = pool.members[0].keys(install, Duration::from_secs(5)).await;
            assert_eq!((report.members, report.responded), (3, 3));
            pool.join(3, 0).await;
            sleep(LONG).await;
            assert_eq!((pool.status(0, 3), pool.status(1, 3)), (None, Some(Status::Alive)));
            let has_key =
                |index: usize| pool.members[index].keyring().unwrap().list().contains(&key);
            assert_eq!([0, 1, 2, 3].map(has_key), [true, true, true, false]);

            pool.members[0].set_bans(Bans::default());
            pool.wait_for_status([0], [3], Status::Alive).await;
        });
    }
}

#[test]
fn a_successor_gets_its_name_from_a_member_that_still_runs() {
    for tag in [Some("old"), None] {
        simulate(async {
            let mut pool = four(tag).await;
            pool.members[0].set_bans(bans(Some("new")));
            pool.add(Config { name: name(3), ..member(4, Some("new")) }).await;
            pool.join(4, 0).await;
            let holder = || pool.members[0].member(&name(3)).map(|it| (it.address, it.status));
            let successor = Some((address(4), Status::Alive));
            pool.wait("the successor", || holder() == successor).await;
            sleep(LONG).await;
            assert_eq!(holder(), successor);
        });
    }
}

#[test]
fn a_former_holder_that_still_runs_counts_as_failed_while_its_successor_is_away() {
    simulate(async {
        let pool = four(Some("old")).await;
        pool.members[0].set_bans(bans(Some("new")));
        pool.wait_for_status([0], [3], Status::Failed).await;
        pool.join(3, 0).await;
        sleep(LONG).await;
        let statuses = [0, 1].map(|observer| pool.status(observer, 3));
        assert_eq!(statuses, [Some(Status::Failed), Some(Status::Alive)]);

        pool.members[0].set_bans(Bans::default());
        pool.wait_for_status([0], [3], Status::Alive).await;
    });
}

#[test]
fn a_member_that_withdraws_fails_and_joins_no_more() {
    simulate(async {
        let pool = four(None).await;
        pool.members[3].withdraw();
        assert_eq!(pool.members[3].join(&[address(0)], false).await.reached, 0);
        pool.members[3].leave().await;
        pool.wait_for_status(0..3, [3], Status::Failed).await;
        sleep(LONG).await;
        assert_eq!((pool.status(0, 3), pool.members[3].members_count()), (Some(Status::Failed), 1));
    });
}

#[test]
fn members_with_different_bans_do_not_exchange_their_state_without_end() {
    simulate(async {
        let pool = four(None).await;
        let traffic = async || {
            let before = pool.net.delivered_bytes();
            sleep(LONG).await;
            pool.net.delivered_bytes() - before
        };
        let usual = traffic().await;

        // The summaries of each show the other a live member that it lacks, and then refuses.
        for (index, banned) in [(0, 2), (1, 3)] {
            let mut bans = Bans::new(TAG);
            bans.entry(&name(banned));
            pool.members[index].set_bans(bans);
        }
        let with_bans = traffic().await;
        assert_eq!((pool.status(0, 2), pool.status(1, 3)), (None, None));
        assert!(with_bans <= 2 * usual, "{with_bans} bytes, and {usual} without bans");
    });
}
