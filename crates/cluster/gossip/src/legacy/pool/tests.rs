//! The state machine alone: updates in every order, and invalid packets.

mod forged;

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;

use super::*;
use crate::handle::KeyOperation;
use crate::legacy::exchange::Request;
use crate::legacy::identity::encode_header;
use crate::legacy::item::{Alive, Down, Item, Leave, Suspect};
use crate::legacy::packet;
use crate::member::Versions;

fn address(last: u8) -> SocketAddr {
    SocketAddr::from(([10, 0, 0, last], 8301))
}

fn pool(name: &str, last: u8, now: Instant) -> Pool {
    Pool::new(
        Config { seed: u64::from(last), ..Config::new(name, address(last), "test") },
        address(last),
        now,
    )
}

fn alive(generation: u32, incarnation: u16, revision: u32) -> Alive {
    let versions = Versions { min: 1, max: 5, current: 2 };
    let record = Record {
        revision,
        time: 1,
        leaving: false,
        name: String::from("b"),
        tags: BTreeMap::from([(String::from("revision"), revision.to_string())]),
        protocol: versions,
        delegate: versions,
    };
    Alive {
        identity: Identity { id: Id::of("b"), generation, address: address(2) },
        incarnation,
        record: Arc::new(record),
    }
}

/// Passes an update about member b to the pool, in the notation of the tables below.
fn receive_update(pool: &mut Pool, now: Instant, update: &str) {
    let numbers: Vec<u32> =
        update.split_whitespace().skip(1).map(|number| number.parse().unwrap()).collect();
    let incarnation = |at: usize| u16::try_from(numbers[at]).unwrap();
    let identity = |generation| Identity { generation, ..alive(1, 0, 1).identity };
    match update.split_whitespace().next().unwrap() {
        "alive" => {
            let heard = alive(numbers[0], incarnation(1), numbers[2]);
            pool.handle_alive(now, &heard, numbers[0]);
        }
        "suspect" => pool.handle_suspect(
            now,
            Suspect { identity: identity(numbers[0]), incarnation: incarnation(1), from: Id(9) },
        ),
        "down" | "left" => pool.handle_down(
            now,
            Down {
                identity: identity(numbers[0]),
                incarnation: incarnation(1),
                left: update.starts_with("left"),
            },
        ),
        "leave" => pool.handle_leave(
            now,
            Leave { id: Id::of("b"), generation: numbers[0], revision: numbers[1], time: 1 },
        ),
        other => panic!("what is {other}?"),
    }
}

fn seen(pool: &Pool) -> String {
    let Some(entry) = pool.entries.get(&Id::of("b")) else {
        return String::from("unknown");
    };
    let liveness = match entry.liveness {
        Liveness::Alive => "alive",
        Liveness::Suspect(_) => "suspect",
        Liveness::Down { left: false, .. } => "down",
        Liveness::Down { left: true, .. } => "left",
    };
    format!(
        "{liveness} {} {} {}, shown {}",
        entry.identity.generation, entry.incarnation, entry.record.revision, entry.status
    )
}

#[tokio::test(start_paused = true)]
async fn newer_updates_win_in_any_order() {
    let now = Instant::now();
    // The updates in order, and the resulting state: generation, incarnation, record.
    let table: &[(&[&str], &str)] = &[
        (&["suspect 1 0"], "unknown"),
        (&["down 1 0"], "unknown"),
        (&["alive 1 0 1"], "alive 1 0 1, shown alive"),
        (&["alive 1 0 2", "alive 1 0 1"], "alive 1 0 2, shown alive"),
        (&["alive 1 3 1", "alive 1 2 2"], "alive 1 3 2, shown alive"),
        (&["alive 1 0 1", "suspect 1 0"], "suspect 1 0 1, shown alive"),
        (&["alive 1 1 1", "suspect 1 0"], "alive 1 1 1, shown alive"),
        (&["alive 1 0 1", "suspect 1 0", "alive 1 0 1"], "suspect 1 0 1, shown alive"),
        (&["alive 1 0 1", "suspect 1 0", "alive 1 1 1"], "alive 1 1 1, shown alive"),
        (&["alive 1 0 1", "suspect 1 5", "alive 1 5 1"], "suspect 1 5 1, shown alive"),
        (&["alive 1 0 1", "down 1 0", "alive 1 9 1"], "down 1 0 1, shown alive"),
        (&["alive 1 0 1", "down 1 0", "alive 2 0 1"], "alive 2 0 1, shown alive"),
        (&["alive 2 0 1", "down 1 0"], "alive 2 0 1, shown alive"),
        (&["alive 2 0 1", "suspect 1 0"], "alive 2 0 1, shown alive"),
        (&["alive 1 0 1", "left 1 0"], "left 1 0 1, shown left"),
        (&["alive 1 0 1", "down 1 0", "left 1 0"], "left 1 0 1, shown left"),
        (&["alive 1 0 1", "left 1 0", "down 1 0"], "left 1 0 1, shown left"),
        (&["alive 1 0 1", "leave 1 1"], "alive 1 0 1, shown leaving"),
        (&["alive 1 0 1", "leave 1 1", "alive 1 0 2"], "alive 1 0 2, shown alive"),
        (&["alive 1 0 2", "leave 1 1"], "alive 1 0 2, shown alive"),
        (&["alive 1 0 1", "leave 1 1", "down 1 0"], "left 1 0 1, shown left"),
        (&["alive 1 0 1", "down 1 0", "leave 1 1"], "left 1 0 1, shown left"),
        (&["alive 1 0 1", "left 1 0", "alive 2 0 2"], "alive 2 0 2, shown alive"),
    ];
    for (heard, expected) in table {
        let mut pool = pool("a", 1, now);
        for update in *heard {
            receive_update(&mut pool, now, update);
        }
        assert_eq!(seen(&pool), *expected, "{heard:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_member_that_missed_a_rejoin_learns_of_it_from_the_next_notification() {
    let now = Instant::now();
    let (mut a, mut b) = (pool("a", 1, now), pool("b", 2, now));
    receive_update(&mut a, now, "alive 1 0 1");
    for pool in [&mut a, &mut b] {
        receive_update(pool, now, "down 1 0");
        // A partition drops these packets.
        pool.outputs();
    }
    let later = now + a.timing.gossip_interval;
    let deliver = |sender: &mut Pool, receiver: &mut Pool| {
        for output in sender.outputs() {
            if let Output::Send { to, bytes } = output {
                assert_eq!(to, receiver.local.identity.address);
                receiver.handle_datagram(later, sender.local.identity.address, &bytes);
            }
        }
    };
    a.tick(later);
    deliver(&mut a, &mut b);
    deliver(&mut b, &mut a);
    assert_eq!(seen(&a), "alive 2 0 2, shown alive");
}

#[tokio::test(start_paused = true)]
async fn a_requested_ping_waits_for_the_ack_of_a_known_member() {
    use tokio::sync::oneshot::{self, error::TryRecvError};

    let now = Instant::now();
    let mut a = pool("a", 1, now);
    receive_update(&mut a, now, "alive 1 0 1");
    let [abandoned, mut known, mut unknown] = ["b", "b", "c"].map(|name| {
        let (reply, acked) = oneshot::channel();
        a.ping(Id::of(name), reply);
        acked
    });
    drop(abandoned);
    assert_eq!(unknown.try_recv(), Err(TryRecvError::Closed));
    assert_eq!(known.try_recv(), Err(TryRecvError::Empty));
    let ack = foca::Header {
        src: alive(1, 0, 1).identity,
        src_incarnation: 0,
        dst: a.local.identity,
        message: foca::Message::Ack(0),
    };
    a.core_message(now, address(2), ack, None);
    assert_eq!(known.try_recv(), Ok(()));
    assert!(a.pings.is_empty());
}

#[tokio::test(start_paused = true)]
async fn suspicion_bumps_the_incarnation_and_death_the_generation() {
    let now = Instant::now();
    let mut pool = pool("b", 2, now);
    for (update, expected) in [
        ("suspect 1 0", (1, 1)),
        ("suspect 1 0", (1, 1)),
        ("suspect 1 4", (1, 5)),
        ("down 1 5", (2, 0)),
        ("down 1 5", (2, 0)),
        ("suspect 1 5", (2, 0)),
        ("down 7 0", (8, 0)),
    ] {
        receive_update(&mut pool, now, update);
        let local = &pool.local;
        assert_eq!((local.identity.generation, local.incarnation), expected, "after {update}");
        assert_eq!(*pool.core.identity(), local.identity);
    }
}

#[tokio::test(start_paused = true)]
async fn a_stalled_process_accuses_no_member() {
    let mut now = Instant::now();
    let mut pool = pool("a", 1, now);
    receive_update(&mut pool, now, "alive 1 0 1");
    receive_update(&mut pool, now, "suspect 1 0");
    // The process is stalled for a minute again and again, and runs for a moment in between: too short to
    // receive a refutation.
    for _ in 0..100 {
        now += Duration::from_secs(60);
        pool.on_wake(now);
        pool.tick(now);
        assert!(seen(&pool).starts_with("suspect"), "{}", seen(&pool));
        now += Duration::from_millis(1);
        pool.on_wake(now);
        pool.tick(now);
    }
    // Once the process runs, the suspicion times out.
    for _ in 0..600 {
        now += Duration::from_millis(10);
        pool.on_wake(now);
        pool.tick(now);
    }
    assert!(seen(&pool).starts_with("down"), "{}", seen(&pool));
}

/// No content of a valid frame causes a panic or unbounded growth.
#[tokio::test(start_paused = true)]
async fn hostile_packets_are_survived() {
    let mut now = Instant::now();
    let mut rng = ChaCha8Rng::seed_from_u64(7);
    let mut pools = [pool("a", 1, now), pool("b", 2, now), pool("c", 3, now)];
    let mut heard: Vec<Vec<u8>> = Vec::new();
    let mut asked: Vec<Vec<u8>> = Vec::new();
    pools[0].join(now, address(2), 1, true);
    pools[2].join(now, address(2), 1, true);
    pools[0].user_event(String::from("e"), Bytes::new(), false);
    for round in 0..20_000 {
        now += Duration::from_millis(20);
        for at in 0..pools.len() {
            pools[at].on_wake(now);
            pools[at].tick(now);
            for output in pools[at].outputs() {
                match output {
                    Output::Send { to, bytes } => {
                        let content = pools[at].envelope.unwrap(&bytes).unwrap();
                        heard.push(content.to_vec());
                        if let Some(other) = (1..4).find(|last| address(*last) == to) {
                            let from = address(u8::try_from(at).unwrap() + 1);
                            pools[usize::from(other) - 1].handle_datagram(now, from, &bytes);
                        }
                    }
                    Output::Exchange { to, request, purpose } => {
                        let content = pools[at].envelope.unwrap(&request).unwrap();
                        asked.push(content.to_vec());
                        let Some(other) = (1..4).find(|last| address(*last) == to) else {
                            continue;
                        };
                        let answer =
                            pools[usize::from(other) - 1].handle_request(now, to, &request);
                        let answer = match answer {
                            RequestAction::Respond(bytes) => Ok(bytes),
                            RequestAction::Ignore | RequestAction::ChangeKeys(_) => {
                                Err(std::io::Error::other("refused"))
                            }
                        };
                        pools[at].handle_response(now, to, purpose, answer);
                    }
                    _ => {}
                }
            }
        }
        heard.drain(..heard.len().saturating_sub(200));
        asked.drain(..asked.len().saturating_sub(50));
        // An earlier message with some bytes changed, in a valid frame.
        let victim = round % 2;
        for (samples, is_request) in [(&heard, false), (&asked, true)] {
            if samples.is_empty() {
                continue;
            }
            let mut content = samples[rng.random_range(0..samples.len())].clone();
            for _ in 0..rng.random_range(0..4) {
                let at = rng.random_range(0..content.len());
                content[at] = rng.random();
            }
            let bytes = pools[victim].envelope.wrap(&content, &mut rng);
            if is_request {
                let _ = pools[victim].handle_request(now, address(9), &bytes);
                let purpose = Purpose::Sync;
                let _ = pools[victim].handle_response(now, address(9), purpose, Ok(bytes));
            } else {
                pools[victim].handle_datagram(now, address(9), &bytes);
            }
        }
    }
    for pool in &pools {
        assert!(pool.queue.intents() <= 4096);
        assert!(pool.indirect_probes.len() <= 1024);
        assert_eq!(*pool.core.identity(), pool.local.identity);
    }
    // They still work.
    assert!(pools[2].stats().members >= 3);
}

#[tokio::test(start_paused = true)]
async fn an_unknown_sender_gets_an_ack_and_an_identity_request() {
    let now = Instant::now();
    let mut pool = pool("a", 1, now);
    pool.outputs();
    let stranger = alive(1, 0, 1).identity;
    let ping = foca::Header {
        src: stranger,
        src_incarnation: 0,
        dst: pool.local.identity,
        message: foca::Message::Ping(5),
    };
    let mut content = Vec::new();
    packet::put_core(&encode_header(&ping), &mut content);
    let bytes = pool.envelope.wrap(&content, &mut ChaCha8Rng::seed_from_u64(1));
    pool.handle_datagram(now, stranger.address, &bytes);
    let mut kinds = Vec::new();
    for output in pool.outputs() {
        if let Output::Send { to, bytes } = output {
            assert_eq!(to, stranger.address);
            let content = pool.envelope.unwrap(&bytes).unwrap();
            kinds.push(content[0]);
        }
    }
    assert_eq!(kinds, [packet::CORE, 8]);
    assert_eq!(seen(&pool), "unknown");
}
