use uuid::Uuid;

use super::*;
use crate::facts::{Backup, Generation, Inspection, LatestPoint, Policy, StoreFacts, Witness};

const AFTER: Duration = Duration::from_secs(120);
const GENERATION: Generation = Generation { rank: 50, id: 7 };

fn seconds(count: u64) -> Duration {
    Duration::from_secs(count)
}

fn empty(node: &str) -> Report {
    Report {
        id: Uuid::from_u128(node.as_bytes()[0].into()),
        node: node.to_owned(),
        address: format!("{node}:8300"),
        voters: Some(3),
        listened: seconds(30),
        ..Report::default()
    }
}

fn survivor(node: &str, index: u64, has_all: bool) -> Report {
    let log = Log {
        term: 2,
        index,
        is_voter: true,
        voter_count: 3,
        leader_ago: Some(AFTER),
        root_count: 2,
        accepts_token: true,
        stores: Vec::new(),
        comparison: Some(Comparison { index: 90, has_all }),
    };
    Report { is_member: true, generation: Some(GENERATION), log: Some(log), ..empty(node) }
}

fn log(server: &mut Report) -> &mut Log {
    server.log.as_mut().unwrap()
}

fn backup(facts: &mut Facts) -> &mut Backup {
    let StoreState::Backup(backup) = &mut facts.stores[0].state else { unreachable!() };
    backup
}

fn testify(facts: &mut Facts, change: impl FnOnce(&mut Witness)) {
    let node = "app".to_owned();
    let mut witness =
        Witness { node, generation: Some(GENERATION), root_count: 2, leader_ago: None };
    change(&mut witness);
    facts.peers[0].witnesses.push(witness);
}

fn add_store(facts: &mut Facts, state: StoreState) -> &mut StoreFacts {
    facts.stores.push_mut(StoreFacts::new("second".to_owned(), state))
}

/// Three empty servers and an empty store.
fn new() -> Facts {
    Facts {
        policy: Policy { recovery_after: Some(AFTER), may_found: true },
        own: empty("a"),
        peers: vec![empty("b"), empty("c")],
        stores: vec![StoreFacts::new("store".to_owned(), StoreState::Empty)],
        ..Facts::default()
    }
}

/// Three empty servers, and the backup of a cluster that has been quiet for long enough.
fn lost() -> Facts {
    let pulse = Pulse::Stopped { age: seconds(140), quiet: AFTER };
    let backup = Backup { index: 90, pulse, rank: 50, generations: vec![7] };
    Facts {
        stores: vec![StoreFacts::new("store".to_owned(), StoreState::Backup(backup))],
        latest: Some(LatestPoint { store: "store".to_owned(), index: 90, is_encrypted: true }),
        inspection: Some(Ok(Inspection { root_count: 2, accepts_token: true, stores: Vec::new() })),
        ..new()
    }
}

/// A survivor with all writes, and two empty servers.
fn without_majority() -> Facts {
    Facts { own: survivor("s", 95, true), inspection: None, ..lost() }
}

/// Returns a decision in a few words.
fn shown(decision: &Decision) -> String {
    match decision {
        Decision::Join(address) => format!("join {address}"),
        Decision::Inspect(store) => format!("inspect {store}"),
        Decision::Wait(reason) => {
            format!("{reason:?}").chars().take_while(char::is_ascii_alphabetic).collect()
        }
        Decision::Act(Action { node, source, .. }) => match source {
            None => format!("{node} founds"),
            Some(Source::Survivor) => format!("{node} from its log"),
            Some(Source::Store(store)) => format!("{node} from {store}"),
        },
    }
}

type Row = (&'static str, fn(&mut Facts));

#[track_caller]
fn check(base: fn() -> Facts, rows: &[Row]) {
    for (number, (expected, change)) in rows.iter().enumerate() {
        let mut facts = base();
        change(&mut facts);
        assert_eq!(shown(&decide(&facts)), *expected, "row {number}");
    }
}

#[test]
fn every_reason_to_wait_outranks_founding_and_recovering() {
    for base in [new, lost, without_majority] {
        check(
            base,
            &[
                ("join c:8300", |facts| facts.peers[1].has_leader = true),
                ("Stranger", |facts| facts.strangers.push("d:8300".to_owned())),
                ("AgentHasLeader", |facts| testify(facts, |it| it.leader_ago = Some(seconds(9)))),
                ("Unreadable", |facts| {
                    _ = add_store(facts, StoreState::Unreadable("403".to_owned()))
                }),
                ("Vanished", |facts| add_store(facts, StoreState::Empty).expects_backup = true),
                ("Conflict", |facts| facts.conflict = Some("two heads".to_owned())),
                ("OtherVoters", |facts| facts.peers[0].voters = Some(5)),
                ("NoVoters", |facts| facts.own.voters = None),
                ("Claimed", |facts| facts.stores[0].claim = Some((Uuid::max(), "x".to_owned()))),
                ("Blocked", |facts| facts.peers[0].obstacle = Some("no mount".to_owned())),
                ("Listening", |facts| {
                    facts.own.listened = seconds(1);
                    facts.peers.iter_mut().for_each(|peer| peer.listened = seconds(1));
                }),
            ],
        );
    }
}

#[test]
fn enough_empty_servers_found_a_cluster_that_nobody_has_known() {
    check(
        new,
        &[
            ("a founds", |_| {}),
            ("a founds", |facts| facts.stores.clear()),
            ("b founds", |facts| facts.own = empty("z")),
            ("TooFewToFound", |facts| facts.peers.truncate(1)),
            ("TooFewToFound", |facts| facts.peers[1].node = "B".to_owned()),
            ("MayNotFound", |facts| facts.policy.may_found = false),
            ("KnownCluster", |facts| testify(facts, |_| {})),
            ("KnownCluster", |facts| facts.peers[0].is_member = true),
            ("NoSuccessor", |facts| facts.stores[0].state = StoreState::Removed(Vec::new())),
            ("NoHeartbeat", |facts| facts.peers[0] = survivor("s", 5, true)),
        ],
    );
}

#[test]
fn replacements_recover_a_quiet_cluster_from_its_backup() {
    check(
        lost,
        &[
            ("a from store", |_| {}),
            ("a from store", |facts| testify(facts, |it| it.leader_ago = Some(AFTER))),
            ("a from store", |facts| _ = add_store(facts, StoreState::Empty)),
            ("inspect store", |facts| facts.inspection = None),
            ("b from store", |facts| (facts.own, facts.inspection) = (empty("z"), None)),
            ("HeartbeatMoves", |facts| backup(facts).pulse = Pulse::Moves(None)),
            ("NotQuiet", |facts| backup(facts).pulse = Pulse::Due),
            ("NotQuiet", |facts| facts.peers[0].quiet = Some(seconds(119))),
            ("NotQuiet", |facts| testify(facts, |it| it.leader_ago = Some(seconds(119)))),
            ("NoHeartbeat", |facts| backup(facts).pulse = Pulse::Missing),
            ("inspect store", |facts| {
                (facts.own, facts.inspection) = (empty("z"), None);
                backup(facts).pulse = Pulse::Missing;
            }),
            ("ForeignStore", |facts| backup(facts).pulse = Pulse::Foreign),
            ("RecoveryIsOff", |facts| facts.policy.recovery_after = None),
            ("TooFewToRecover", |facts| facts.peers.truncate(1)),
            ("Unusable", |facts| facts.inspection = Some(Err("wrong key".to_owned()))),
            ("TokenRevoked", |facts| {
                facts.inspection = Some(Ok(Inspection { root_count: 2, ..Inspection::default() }));
            }),
            ("LaterAuthority", |facts| testify(facts, |it| it.root_count = 3)),
            // The backup's settings may name a store that has it.
            ("inspect store", |facts| {
                testify(facts, |it| it.generation = Some(Generation { rank: 51, id: 8 }));
                facts.inspection = None;
            }),
            ("LaterGeneration", |facts| {
                testify(facts, |it| it.generation = Some(Generation { rank: 51, id: 8 }));
                (facts.own, facts.inspection) = (empty("z"), None);
            }),
            ("LaterGeneration", |facts| {
                testify(facts, |it| it.generation = Some(Generation { rank: 51, id: 8 }));
            }),
            ("a from store", |facts| {
                testify(facts, |it| it.generation = Some(Generation { rank: 51, id: 7 }));
            }),
            ("LaterLeader", |facts| {
                backup(facts).pulse = Pulse::Stopped { age: seconds(600), quiet: seconds(580) };
                testify(facts, |it| it.leader_ago = Some(seconds(300)));
            }),
        ],
    );
}

#[test]
fn a_lost_majority_is_recovered_from_the_most_complete_source() {
    check(
        without_majority,
        &[
            ("s from its log", |_| {}),
            ("b from store", |facts| facts.own = survivor("s", 80, false)),
            ("t from its log", |facts| facts.peers[0] = survivor("t", 96, true)),
            ("t from its log", |facts| {
                facts.peers[0] = survivor("t", 91, true);
                log(&mut facts.peers[0]).term = 3;
            }),
            ("Uncompared", |facts| log(&mut facts.own).comparison = None),
            ("Uncompared", |facts| facts.latest.as_mut().unwrap().index = 91),
            // Only the backup's settings name the store with the latest point.
            ("b from store", |facts| {
                facts.own = survivor("s", 80, false);
                facts.latest.as_mut().unwrap().index = 91;
            }),
            ("Uncompared", |facts| {
                facts.own = survivor("s", 80, false);
                facts.latest.as_mut().unwrap().index = 70;
            }),
            ("TokenRevoked", |facts| log(&mut facts.own).accepts_token = false),
            ("NotQuiet", |facts| log(&mut facts.own).leader_ago = Some(seconds(100))),
            // A zone is away, and nothing is replaced.
            ("TooFewToRecover", |facts| facts.peers.clear()),
            ("TooFewToRecover", |facts| {
                facts.peers = vec![survivor("t", 95, true), survivor("u", 95, true)];
            }),
            // One that stands by is a source, and doesn't count.
            ("TooFewToRecover", |facts| log(&mut facts.own).is_voter = false),
            ("s from its log", |facts| {
                log(&mut facts.own).is_voter = false;
                facts.peers.push(empty("d"));
            }),
            // The founder was lost before the others had their votes.
            ("s from its log", |facts| {
                (log(&mut facts.own).is_voter, log(&mut facts.own).voter_count) = (false, 1);
            }),
            // A longer log of an earlier generation is no source.
            ("s from its log", |facts| {
                let generation = Some(Generation { rank: 40, id: 6 });
                facts.peers.push(Report { generation, ..survivor("t", 999, true) });
            }),
        ],
    );
}

#[test]
fn a_person_needs_one_server_and_overrules_no_sign_of_life() {
    fn alone(command: Command, facts: Facts) -> Facts {
        Facts { command: Some(command), policy: Policy::default(), peers: Vec::new(), ..facts }
    }
    let unreadable = || StoreState::Unreadable("timeout".to_owned());
    check(
        || alone(Command::Init, new()),
        &[
            ("a founds", |_| {}),
            ("HasBackup", |facts| facts.stores = lost().stores),
            ("Stranger", |facts| {
                facts.stores = lost().stores;
                facts.strangers.push("s:8300".to_owned());
            }),
        ],
    );
    check(
        || alone(Command::Restore, lost()),
        &[
            ("a from store", |_| {}),
            ("a from store", |facts| backup(facts).pulse = Pulse::Missing),
            ("HeartbeatMoves", |facts| backup(facts).pulse = Pulse::Moves(None)),
        ],
    );
    check(
        || alone(Command::Recover, without_majority()),
        &[
            ("s from its log", |_| {}),
            ("s from its log", |facts| (facts.stores, facts.latest) = (Vec::new(), None)),
            ("s from store", |facts| facts.own = survivor("s", 80, false)),
            ("a from store", |facts| facts.own = empty("a")),
            ("HasSurvivor", |facts| {
                facts.peers.push(std::mem::replace(&mut facts.own, empty("a")))
            }),
            ("HeartbeatIsDue", |facts| backup(facts).pulse = Pulse::Due),
            ("NoSource", |facts| *facts = alone(Command::Recover, new())),
        ],
    );

    let mut facts = alone(Command::Restore, lost());
    add_store(&mut facts, unreadable());
    assert_eq!(shown(&decide(&facts)), "Unreadable");
    facts.stores[1].is_optional = true;
    assert_eq!(shown(&decide(&facts)), "a from store");
    assert!(
        matches!(&warnings(&facts)[..], [Reason::Unreadable { store, .. }] if store == "second")
    );
}
