use proptest::prelude::*;

use super::*;

/// What a session has reported: the data of each stream, and the closed streams.
#[derive(Debug, Default, PartialEq)]
struct Seen {
    data: BTreeMap<StreamId, Vec<u8>>,
    closed: Vec<StreamId>,
}

fn feed(session: &mut Session, mut input: &[u8], seen: &mut Seen) -> Result<(), ProtocolError> {
    while let Some(event) = session.receive(&mut input)? {
        match event {
            Event::Data(id, data) => seen.data.entry(id).or_default().extend(data),
            Event::Closed(id) => seen.closed.push(id),
        }
    }
    assert!(input.is_empty());
    Ok(())
}

/// Moves all frames of one session to the other in pieces of `size` bytes, and returns their number of bytes.
fn transfer(from: &mut Session, to: &mut Session, size: usize, seen: &mut Seen) -> usize {
    let (batch, _) = from.next_batch(8 << 20);
    batch.chunks(size).for_each(|piece| feed(to, piece, seen).unwrap());
    batch.len()
}

fn frame(kind: Kind, flags: u16, stream: StreamId, length: u32) -> Vec<u8> {
    Header { kind, flags, stream, length }.encode().to_vec()
}

fn pair() -> (Session, Session, Seen) {
    (Session::new(Side::Client), Session::new(Side::Server), Seen::default())
}

#[test]
fn a_ping_is_echoed() {
    let (_, mut server, mut seen) = pair();
    feed(&mut server, &[0, 2, 0, 1, 0, 0, 0, 0, 0, 0, 0, 7], &mut seen).unwrap();
    assert_eq!(server.next_batch(1), (vec![0, 2, 0, 2, 0, 0, 0, 0, 0, 0, 0, 7], false));
}

#[test]
fn data_waits_for_the_window_without_blocking_other_streams() {
    let (mut client, mut server, mut seen) = pair();
    let (long, short) = (client.open().unwrap(), client.open().unwrap());
    client.send(long, vec![1; 300 << 10].into());
    transfer(&mut client, &mut server, 1000, &mut seen);
    client.send(short, Bytes::from_static(b"hi"));
    transfer(&mut client, &mut server, 1000, &mut seen);
    assert_eq!((seen.data[&long].len(), &seen.data[&short][..]), (256 << 10, &b"hi"[..]));
    assert_eq!(client.backlog(), 1);
    transfer(&mut server, &mut client, 5, &mut seen);
    transfer(&mut client, &mut server, 1000, &mut seen);
    assert_eq!((seen.data[&long].len(), client.backlog()), (300 << 10, 0));
}

#[test]
fn messages_arrive_in_order_whether_or_not_they_fit_a_frame() {
    let (mut client, mut server, mut seen) = pair();
    let id = client.open().unwrap();
    transfer(&mut client, &mut server, 1000, &mut seen);
    let mut sent = Vec::new();
    for (byte, size) in (1..).zip([0, 10, FRAME_MAX - 100, 200, 10, 2 * FRAME_MAX, 0]) {
        server.send_message(id, |out| out.extend(b"head"), vec![byte; size]);
        sent.extend([&b"head"[..], &vec![byte; size]].concat());
    }
    transfer(&mut server, &mut client, 1000, &mut seen);
    assert!(seen.data[&id] == sent);
    // Nothing is left of a message for a stream that has ended.
    server.send_message(id + 2, |out| out.extend(b"head"), vec![0; 10]);
    assert!(server.next_batch(1).0.is_empty());
}

#[test]
fn streams_open_as_earlier_ones_are_acknowledged() {
    let (mut client, mut server, mut seen) = pair();
    for _ in 0..200 {
        let id = client.open().unwrap();
        client.send(id, Bytes::from_static(b"x"));
    }
    transfer(&mut client, &mut server, 1000, &mut seen);
    assert_eq!(seen.data.len(), OPENING_MAX);
    transfer(&mut server, &mut client, 1000, &mut seen);
    transfer(&mut client, &mut server, 1000, &mut seen);
    assert_eq!(seen.data.len(), 200);
}

#[test]
fn a_closed_stream_is_forgotten_on_both_sides() {
    let (mut client, mut server, mut seen) = pair();
    let id = client.open().unwrap();
    transfer(&mut client, &mut server, 1, &mut seen);
    server.send(id, vec![0; 1 << 20].into());
    client.close(id);
    transfer(&mut server, &mut client, 1000, &mut seen);
    transfer(&mut client, &mut server, 1, &mut seen);
    transfer(&mut server, &mut client, 1, &mut seen);
    assert_eq!(seen, Seen { closed: vec![id], ..Seen::default() });
    assert_eq!((client.streams.len(), server.streams.len(), server.backlog()), (0, 0, 0));
}

#[test]
fn streams_beyond_the_limit_are_reset() {
    let (_, mut server, mut seen) = pair();
    let ids: Vec<StreamId> = (1..).step_by(2).take(STREAMS_MAX + 1).collect();
    for id in &ids {
        feed(&mut server, &frame(Kind::WindowUpdate, SYN, *id, 0), &mut seen).unwrap();
    }
    assert!(server.next_batch(1).0.ends_with(&frame(Kind::WindowUpdate, RST, ids[STREAMS_MAX], 0)));
    assert_eq!(server.streams.len(), STREAMS_MAX);
}

#[test]
fn violations_end_the_session() {
    let open = frame(Kind::WindowUpdate, SYN, 1, 0);
    let cases = [
        (vec![1; 12], ProtocolError::Version(1)),
        ([&[0, 4][..], &[0; 10]].concat(), ProtocolError::Kind(4)),
        (open.repeat(2), ProtocolError::Duplicate(1)),
        (frame(Kind::Data, SYN, 1, WINDOW + 1), ProtocolError::Window(1)),
        (frame(Kind::Data, 0, 9, u32::MAX), ProtocolError::Window(9)),
    ];
    for (input, expected) in cases {
        let (_, mut server, mut seen) = pair();
        assert_eq!(feed(&mut server, &input, &mut seen), Err(expected));
    }
}

#[test]
fn no_stream_opens_after_go_away() {
    let (mut client, _, mut seen) = pair();
    feed(&mut client, &frame(Kind::GoAway, 0, 0, 0), &mut seen).unwrap();
    assert_eq!((client.open(), client.is_exhausted()), (None, true));
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 32, rng_seed: proptest::test_runner::RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn data_arrives_in_order_however_it_is_cut(
        writes in prop::collection::vec((0..4_usize, 1..200_000_usize, any::<u8>()), 1..12),
        piece in 7..50_000_usize,
    ) {
        let (mut client, mut server, mut seen) = pair();
        let ids = [(); 4].map(|()| client.open().unwrap());
        let mut expected = Seen::default();
        for (stream, size, byte) in writes {
            client.send(ids[stream], vec![byte; size].into());
            expected.data.entry(ids[stream]).or_default().extend(vec![byte; size]);
        }
        while transfer(&mut client, &mut server, piece, &mut seen) > 0 {
            transfer(&mut server, &mut client, piece, &mut seen);
        }
        prop_assert!(seen == expected);
    }
}
