use std::time::Duration;

use consensus::FenceCause::{Rebuilt, Recovered, Replaced};
use consensus::NodeId;

use super::judge::Evidence::{Inexact, MajorityDown, MajorityUp, NoRecord, Unconfirmed};
use super::judge::Relation::{Apart, Fences, Shared, Succeeds};
use super::judge::{Evidence, Heard, evidence, relation};
use super::lineage::Generation;
use super::outages::{Outages, Presence};
use super::statement::Statement;

fn begun(mut generation: Generation, at_ms: u64) -> Generation {
    generation.stamp(at_ms);
    generation
}

fn first() -> Generation {
    Generation::founded(1, 1000)
}

fn recovery(parent: &Generation, listed: &[NodeId], at_ms: u64) -> Generation {
    begun(Generation::recovered(Some(parent.clone()), listed.to_vec(), vec![1, 2, 3]), at_ms)
}

fn chosen(mut generation: Generation, rival: &Generation, at_ms: u64) -> Generation {
    generation.prevail([rival.tag()].into_iter(), at_ms);
    generation
}

/// A server that leads a cluster of 1, 2 and 3.
fn server(id: NodeId, generation: &Generation) -> Statement {
    let (generation, leader) = (Some(generation.clone()), Some((7, id)));
    Statement { id, generation, leader, voters: vec![1, 2, 3], ..Statement::default() }
}

#[test]
fn one_list_gives_one_generation() {
    let one = Generation::recovered(Some(first()), vec![2, 3], vec![1, 2, 3]);
    let other = Generation::recovered(Some(first()), vec![3, 2], vec![2, 3, 4]);
    let (one, other) = (begun(one, 5000), begun(other, 9000));
    assert_eq!(one.id, other.id);
    assert_eq!(one.clone().merge(other.clone()).began_ms, Some(5000));
    assert_eq!(one.clone().merge(other.clone()).tag(), other.merge(one.clone()).tag());
    // A second recovery is newer, also by a clock that is behind.
    let again = recovery(&one, &[2, 3], 10);
    assert!(again.id != one.id && again.rank > one.rank);
}

#[test]
fn a_beginning_is_converted_to_the_clock_of_its_receiver() {
    let statement = Statement { now_ms: 7000, ..server(3, &recovery(&first(), &[3], 5000)) };
    let heard = Heard::response(statement, 67_000, Duration::ZERO);
    assert_eq!(heard.generation().unwrap().began_ms, Some(65_000));
}

#[test]
fn only_a_descendant_or_a_rebuild_succeeds_a_generation() {
    let recovered = recovery(&first(), &[3], 5000);
    let rival = recovery(&first(), &[1], 4000);
    let rebuilt = |id, at_ms| begun(Generation::rebuilt(id), at_ms);
    let kept = chosen(first(), &recovered, 6000);
    for (case, mine, theirs, is_refused, expected) in [
        ("the same", first(), first(), false, Shared),
        ("a recovery", first(), recovered.clone(), false, Succeeds(Recovered)),
        ("one that Raft has noticed", first(), recovered.clone(), true, Succeeds(Recovered)),
        ("two in a row", first(), recovery(&recovered, &[3], 6000), false, Succeeds(Recovered)),
        ("the newer side", recovered.clone(), first(), false, Apart),
        ("rival recoveries", rival, recovered.clone(), true, Apart),
        ("listed", first(), recovery(&first(), &[1, 3], 5000), false, Apart),
        ("listed and late", first(), recovery(&first(), &[1, 3], 5000), true, Succeeds(Recovered)),
        ("a rebuild", recovered.clone(), rebuilt(9, 6000), false, Succeeds(Rebuilt)),
        ("a second rebuild", rebuilt(8, 5000), rebuilt(9, 6000), false, Succeeds(Rebuilt)),
        ("an earlier rebuild", recovered.clone(), rebuilt(9, 4000), false, Apart),
        ("an empty cluster", first(), Generation::founded(9, 6000), false, Apart),
        ("a recovery by an older release", first(), first(), true, Fences(Recovered)),
        ("a choice", recovered.clone(), kept.clone(), false, Fences(Replaced)),
        ("the chosen side", kept.clone(), recovered.clone(), true, Apart),
        (
            "a later choice",
            kept.clone(),
            chosen(recovered.clone(), &kept, 0),
            false,
            Fences(Replaced),
        ),
        ("an earlier choice", chosen(recovered.clone(), &kept, 0), kept, false, Apart),
    ] {
        assert_eq!(
            relation(&server(1, &mine), &server(3, &theirs), is_refused),
            expected,
            "{case}"
        );
    }
    let (me, other) = (server(1, &first()), server(3, &recovered));
    assert_eq!(relation(&me, &Statement { leader: None, ..other.clone() }, false), Apart);
    assert_eq!(relation(&me, &Statement { leader: me.leader, ..other.clone() }, false), Shared);
    let upgraded = Statement { generation: None, ..me.clone() };
    assert_eq!(relation(&upgraded, &other, false), Succeeds(Recovered));
    assert_eq!(relation(&Statement { voters: Vec::new(), ..me }, &other, false), Apart);
}

/// The statement of a voter that was in this state 50 s ago, by a clock that is `id` hours ahead.
fn witness(id: NodeId, presence: Presence, voters: usize) -> Statement {
    let now_ms = id * 3_600_000;
    let mut outages = Outages::default();
    match presence {
        Presence::Served => (1..=100).rev().for_each(|ago| outages.contact(now_ms - ago * 1000)),
        Presence::Leaderless => outages.contact(now_ms - 60_000),
        Presence::Down => {
            outages.contact(now_ms - 65_000);
            outages.start(Some(now_ms - 60_000), now_ms - 1000);
        }
        Presence::Unknown => outages.contact(now_ms - 1000),
    }
    let (last_contact_ms, voters) = (outages.last_contact, (1..).take(voters).collect());
    let statement = Statement { now_ms, last_contact_ms, outages, voters, ..server(id, &first()) };
    Statement::decode(&statement.encode()).unwrap()
}

#[test]
fn a_majority_must_have_been_down() {
    use Presence::{Down, Leaderless, Served, Unknown};
    let (rebuilt, recovered) =
        (begun(Generation::rebuilt(9), 5000), recovery(&first(), &[3], 5000));
    // The first presence is this server's. Further voters don't answer.
    let cases: [(_, _, &[Presence], _); 11] = [
        (&rebuilt, 3, &[Down, Down], MajorityDown),
        (&rebuilt, 3, &[Leaderless, Down, Down], MajorityDown),
        (&rebuilt, 3, &[Down], Unconfirmed),
        (&rebuilt, 3, &[Served], MajorityUp),
        (&rebuilt, 3, &[Down, Served], MajorityUp),
        (&rebuilt, 3, &[Down, Leaderless, Leaderless], MajorityUp),
        (&rebuilt, 3, &[Unknown, Down, Down], NoRecord),
        (&rebuilt, 1, &[Down], MajorityDown),
        (&recovered, 3, &[Down], MajorityDown),
        (&recovered, 5, &[Down], Unconfirmed),
        // The listed server is a copy, and its original answers.
        (&recovered, 3, &[Down, Unknown, Served], MajorityUp),
    ];
    for (generation, voters, presences, expected) in cases {
        let mut statements = (1..).zip(presences).map(|(id, it)| witness(id, *it, voters));
        let me = statements.next().unwrap();
        let heard = |statement| Heard::response(statement, me.now_ms, Duration::ZERO);
        let newer = heard(Statement { now_ms: 55_000, ..server(9, generation) });
        let others = Vec::from_iter(statements.map(heard));
        assert_eq!(evidence(&me, &newer, others.iter()), expected, "{presences:?} of {voters}");
    }
}

#[test]
fn a_delayed_request_does_not_outweigh_a_response() {
    let me = witness(1, Presence::Down, 3);
    // The recovery began 1 s after the last contact of the voters.
    let newer = Statement { now_ms: 64_000, ..server(3, &recovery(&first(), &[3], 5000)) };
    let newer = Heard::response(newer, me.now_ms, Duration::ZERO);
    let response = Heard::response(witness(2, Presence::Down, 3), me.now_ms, Duration::ZERO);
    let delayed = Heard::request(response.statement.clone(), me.now_ms + 1200);
    for heard in [[&delayed, &response], [&response, &delayed]] {
        assert_eq!(evidence(&me, &newer, heard.into_iter()), MajorityDown);
    }
    // A request counts if the voter doesn't respond.
    let request = Heard::request(witness(2, Presence::Served, 3), me.now_ms);
    assert_eq!(evidence(&me, &newer, [&request].into_iter()), MajorityUp);
    // So it does if the voter has stopped responding.
    let later = Statement { now_ms: request.statement.now_ms + 6000, ..request.statement };
    let later = Heard::request(later, me.now_ms + 6000);
    assert_eq!(evidence(&me, &newer, [&response, &later].into_iter()), MajorityUp);
}

/// Returns server 1's evidence about a recovery of server 3 at 50 s, if servers 1 and 2 were down for this time.
///
/// The responses of servers 3 and 2 are delayed by so many milliseconds.
fn evidence_with_delays((from, to): (u64, u64), [newer_ms, voter_ms]: [u64; 2]) -> Evidence {
    let mut outages = Outages::default();
    outages.contact(40_000);
    outages.start(Some(from), to);
    let old = |id| Statement { now_ms: 60_000, outages: outages.clone(), ..server(id, &first()) };
    let delayed = |statement, ms| {
        let statement = Statement { now_ms: 60_000 - ms, ..statement };
        Heard::response(statement, 60_000, Duration::from_millis(ms + 1))
    };
    let newer = delayed(server(3, &recovery(&first(), &[3], 50_000)), newer_ms);
    evidence(&old(1), &newer, [delayed(old(2), voter_ms)].iter())
}

#[test]
fn a_slow_response_does_not_move_a_recovery_out_of_an_outage() {
    for (outage, delays, expected) in [
        ((45_000, 50_150), [1, 1], MajorityDown),
        ((45_000, 50_150), [260, 1], Unconfirmed),
        ((49_500, 55_000), [1, 700], MajorityDown),
        ((49_500, 50_150), [1, 1400], MajorityDown),
    ] {
        assert_eq!(evidence_with_delays(outage, delays), expected, "{outage:?}, {delays:?}");
    }
}

#[test]
fn a_slow_response_does_not_move_a_copy_into_an_outage() {
    assert_eq!(evidence_with_delays((50_150, 55_000), [260, 1]), Inexact);
    assert_eq!(evidence_with_delays((50_150, 55_000), [1, 1]), MajorityUp);
    assert_eq!(evidence_with_delays((53_000, 55_000), [1400, 1400]), MajorityUp);
}
