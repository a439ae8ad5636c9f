//! Forged packets in an unencrypted pool, and the bounds on their effect.

use super::*;
use crate::legacy::exchange::KnownMember;
use crate::legacy::exchange::{StateDelta, SwimState};
use foca::{Header, Message};

fn event(ltime: u64) -> UserEvent {
    UserEvent { ltime, name: String::from("deploy"), payload: Bytes::new(), coalesce: false }
}

/// Delivers sections in a frame with the pool's label.
fn deliver(pool: &mut Pool, now: Instant, from: SocketAddr, sections: &[u8]) {
    let mut rng = ChaCha8Rng::seed_from_u64(1);
    let bytes = pool.envelope.wrap(sections, &mut rng);
    pool.handle_datagram(now, from, &bytes);
}

fn core(src: Identity, dst: Identity, message: Message<Identity>) -> Vec<u8> {
    let header = Header { src, src_incarnation: 0, dst, message };
    let mut sections = Vec::new();
    packet::put_core(&encode_header(&header), &mut sections);
    sections
}

/// Returns the destinations and contents of sent datagrams.
fn sent(pool: &mut Pool) -> Vec<(SocketAddr, Bytes)> {
    let outputs = pool.outputs();
    let sent = outputs.into_iter().filter_map(|output| match output {
        Output::Send { to, bytes } => Some((to, bytes)),
        _ => None,
    });
    let sent: Vec<_> = sent.collect();
    sent.into_iter().map(|(to, bytes)| (to, pool.envelope.unwrap(&bytes).unwrap())).collect()
}

#[tokio::test(start_paused = true)]
async fn a_datagram_above_the_limit_is_rejected() {
    let now = Instant::now();
    for (length, rejected) in [(1300, 0), (1500, 1)] {
        let mut pool = pool("a", 1, now);
        let ping = core(alive(1, 0, 1).identity, pool.local.identity, Message::Ping(1));
        deliver(&mut pool, now, address(2), &ping.repeat(length / ping.len()));
        assert_eq!(pool.stats.unreadable_packets, rejected, "{length}");
    }
}

const LAST: u32 = u32::MAX;

#[tokio::test(start_paused = true)]
async fn no_packet_exhausts_the_generations_of_a_name() {
    let now = Instant::now();
    // Other members.
    let forgeries: &[&[&str]] = &[
        &["alive 1 0 1", "down 4294967295 0"],
        &["alive 1 0 1", "left 4294967295 0"],
        &["alive 1 0 1", "alive 4294967295 0 1"],
        &["alive 1 0 1", "alive 1 0 4294967295"],
        &["alive 4294967295 0 1", "alive 1 0 1"],
        &["alive 1 0 4294967295", "alive 1 0 1"],
    ];
    for heard in forgeries {
        let mut pool = pool("a", 1, now);
        for update in *heard {
            receive_update(&mut pool, now, update);
        }
        assert_eq!(seen(&pool), "alive 1 0 1, shown alive", "{heard:?}");
        let ping = Message::Ping(1);
        let forged = Identity { generation: LAST, ..alive(1, 0, 1).identity };
        let sections = core(forged, pool.local.identity, ping);
        deliver(&mut pool, now, address(2), &sections);
        assert_eq!(seen(&pool), "alive 1 0 1, shown alive", "{heard:?}, a ping");
    }
    // An unknown member that is reported as down.
    let mut other = pool("a", 1, now);
    let gone = KnownMember {
        alive: alive(LAST, 0, 1),
        record_generation: LAST,
        state: SwimState::Down,
        is_force_left: false,
        age: 0,
    };
    let given = StateDelta { members: vec![gone], events: Vec::new() };
    other.merge(now, &given, None).unwrap();
    assert_eq!(seen(&other), "unknown");
    // The victim itself.
    let mut victim = pool("b", 2, now);
    for update in ["down 4294967295 0", "alive 4294967295 0 1", "alive 1 0 4294967295"] {
        receive_update(&mut victim, now, update);
        let local = &victim.local;
        assert!(local.identity.generation < 10, "after {update}: {local:?}");
        assert!(local.record.revision < 10, "after {update}: {local:?}");
    }
    let generation = victim.local.identity.generation;
    receive_update(&mut victim, now, &format!("down {generation} 0"));
    assert_eq!(victim.local.identity.generation, generation + 1);
}

#[tokio::test(start_paused = true)]
async fn a_forged_leave_is_refuted_by_the_next_update() {
    let now = Instant::now();
    let mut other = pool("a", 1, now);
    for (update, expected) in [
        ("alive 1 0 1", "alive 1 0 1, shown alive"),
        ("leave 4294967295 4294967295", "alive 1 0 1, shown leaving"),
        ("leave 4294967295 4294967294", "alive 1 0 1, shown leaving"),
        ("alive 1 0 2", "alive 1 0 2, shown alive"),
    ] {
        receive_update(&mut other, now, update);
        assert_eq!(seen(&other), expected, "after {update}");
    }
    let mut victim = pool("b", 2, now);
    receive_update(&mut victim, now, "leave 4294967295 4294967295");
    let record = &victim.local.record;
    assert_eq!((record.revision, record.leaving), (2, false));
    // The others limit the leave to the record that they know, so the victim refutes it only once.
    receive_update(&mut victim, now, "leave 1 1");
    assert_eq!(victim.local.record.revision, 2);
}

#[tokio::test(start_paused = true)]
async fn no_packet_exhausts_a_lamport_clock() {
    let now = Instant::now();
    let mut pool = pool("a", 1, now);
    pool.handle_user_event(event(LTIME_MAX - 1));
    pool.witness_member_time(LTIME_MAX - 1);
    let far = Clocks { member: LTIME_MAX - 1, event: LTIME_MAX - 1, query: LTIME_MAX - 1 };
    let own = alive(1, 0, 1);
    let compare = crate::legacy::exchange::SyncRequest {
        is_join: false,
        own,
        clocks: far,
        members: Vec::new(),
        events: Vec::new(),
    };
    let request = Request::Sync(Box::new(compare)).encode();
    let request = pool.envelope.wrap(&request, &mut ChaCha8Rng::seed_from_u64(1));
    let _ = pool.handle_request(now, address(2), &request);
    pool.outputs();
    let clocks = pool.clocks();
    assert!(clocks.event < 100 && clocks.member < 100 && clocks.query < 100, "{clocks:?}");
    let time = pool.user_event(String::from("deploy"), Bytes::new(), false);
    let outputs = pool.outputs();
    let is_emitted =
        outputs.iter().any(|output| matches!(output, Output::Event(event) if event.ltime == time));
    assert!(is_emitted);
}

#[tokio::test(start_paused = true)]
async fn saved_clocks_are_trusted_up_to_a_bound() {
    let now = Instant::now();
    let mut pool = pool("a", 1, now);
    let end = Clocks { member: u64::MAX, event: u64::MAX, query: u64::MAX };
    pool.restore(end, None);
    pool.set_tags(BTreeMap::from([(String::from("a"), String::from("b"))]));
    pool.request_key_operation(Id::of("b"), &KeyOperation::List, 1);
    pool.outputs();
    pool.user_event(String::from("deploy"), Bytes::new(), false);
    let is_emitted = |output: &Output| matches!(output, Output::Event(_));
    assert!(pool.outputs().iter().any(is_emitted));
    assert!(pool.clocks().member < LTIME_MAX);
}

#[tokio::test(start_paused = true)]
async fn unknown_senders_get_limited_replies_and_no_broadcasts() {
    let now = Instant::now();
    let mut pool = pool("a", 1, now);
    receive_update(&mut pool, now, "alive 1 0 1");
    pool.user_event(String::from("deploy"), Bytes::new(), false);
    let waiting = pool.queue.transmit_counts();
    pool.outputs();
    // Requests for an introduction.
    let who_are_you = Item::WhoAreYou.encode();
    for _ in 0..10_000 {
        deliver(&mut pool, now, address(9), &who_are_you);
    }
    let answers = sent(&mut pool);
    assert!((1..=200).contains(&answers.len()), "{}", answers.len());
    // An outdated identity of a known member, a name conflict, and an unknown member.
    let past = Identity { generation: 0, ..alive(1, 0, 1).identity };
    let unknown = Identity { id: Id(5), ..alive(1, 0, 1).identity };
    let mut rival = alive(2, 0, 1);
    rival.identity.address = address(9);
    let to = pool.local.identity;
    for _ in 0..1000 {
        for sections in [
            core(past, to, Message::Ping(1)),
            core(unknown, to, Message::Ping(1)),
            Item::Alive(rival.clone()).encode().to_vec(),
        ] {
            deliver(&mut pool, now, address(9), &sections);
        }
    }
    for (to, sections) in sent(&mut pool) {
        assert_eq!(to, address(9), "only the source gets a reply");
        assert!(sections.len() < 200, "{}", sections.len());
    }
    assert_eq!(pool.queue.transmit_counts(), waiting, "broadcasts go to members only");
}

#[tokio::test(start_paused = true)]
async fn forged_addresses_are_not_probed() {
    let now = Instant::now();
    let mut pool = pool("a", 1, now);
    receive_update(&mut pool, now, "alive 1 0 1");
    let mut known = alive(1, 0, 1).identity;
    known.address = address(77);
    let stranger = Identity { id: Id(5), ..known };
    pool.outputs();
    for third in [known, stranger] {
        for message in [
            Message::PingReq { target: third, probe_number: 1 },
            Message::IndirectAck { target: third, probe_number: 1 },
        ] {
            let sections = core(alive(1, 0, 1).identity, pool.local.identity, message);
            deliver(&mut pool, now, address(2), &sections);
        }
    }
    let places: Vec<_> = sent(&mut pool).into_iter().map(|(to, _)| to).collect();
    assert!(!places.contains(&address(77)), "{places:?}");
    // The requester still gets a NACK.
    assert!(!pool.indirect_probes.is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_name_moves_only_after_its_holder_had_time_to_refute() {
    let mut now = Instant::now();
    let mut pool = pool("a", 1, now);
    receive_update(&mut pool, now, "alive 1 0 1");
    receive_update(&mut pool, now, "down 1 0");
    let mut rival = alive(2, 0, 1);
    rival.identity.address = address(9);
    pool.handle_alive(now, &rival, 2);
    let ping = core(rival.identity, pool.local.identity, Message::Ping(1));
    deliver(&mut pool, now, address(9), &ping);
    let end = Down { identity: rival.identity, incarnation: 0, left: false };
    pool.handle_down(now, end);
    assert_eq!(pool.entries[&Id::of("b")].identity, alive(1, 0, 1).identity);
    receive_update(&mut pool, now, "alive 2 0 1");
    assert_eq!(seen(&pool), "alive 2 0 1, shown alive");
    // After that time the name can be taken.
    receive_update(&mut pool, now, "down 2 0");
    for _ in 0..200 {
        now += Duration::from_millis(20);
        pool.on_wake(now);
        pool.tick(now);
    }
    rival.identity.generation = 3;
    pool.handle_alive(now, &rival, 3);
    assert_eq!(pool.entries[&Id::of("b")].identity, rival.identity);
}

#[tokio::test(start_paused = true)]
async fn a_member_has_one_timer_however_often_it_is_suspected() {
    let now = Instant::now();
    let mut pool = pool("a", 1, now);
    receive_update(&mut pool, now, "alive 1 0 1");
    for incarnation in 0..20_000 {
        receive_update(&mut pool, now, &format!("suspect 1 {incarnation}"));
    }
    // There are few timers of suspect probes, and they are short.
    assert!(pool.timers.len() < 50, "{}", pool.timers.len());
}

#[tokio::test(start_paused = true)]
async fn a_reaped_member_is_new_to_the_failure_detector() {
    let now = Instant::now();
    let mut pool = pool("a", 1, now);
    for update in ["alive 1 0 1", "down 1 0", "down 2 0"] {
        receive_update(&mut pool, now, update);
    }
    pool.remove_member(Id::of("b"));
    receive_update(&mut pool, now, "alive 1 0 1");
    assert_eq!(seen(&pool), "alive 1 0 1, shown alive");
    let watched: Vec<_> = pool.core.iter_members().map(|member| *member.id()).collect();
    assert_eq!(watched, [alive(1, 0, 1).identity]);
}
