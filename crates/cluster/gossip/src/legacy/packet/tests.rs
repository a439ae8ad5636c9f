use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use foca::Message;
use rand::SeedableRng;
use testkit::{assert_recorded, each_variant};

use super::*;
use crate::coordinate::Coordinate;
use crate::event::UserEvent;
use crate::handle::KeyOperation;
use crate::legacy::exchange::{
    Clocks, EventKey, KeyResponse, KnownMember, StateDelta, StateVersion, Summary, SwimState,
    SyncRequest, SyncResponse,
};
use crate::legacy::identity::Id;
use crate::legacy::item::{Alive, Down, Leave, Record, Suspect};
use crate::member::Versions;

/// Returns the identity of a member with this name.
fn identity(name: &str) -> Identity {
    Identity { id: Id::of(name), generation: 2, address: SocketAddr::from(([10, 0, 0, 1], 8301)) }
}

fn alive(name: &str) -> Alive {
    let record = Record {
        revision: 3,
        time: 4,
        leaving: false,
        name: String::from(name),
        tags: BTreeMap::from([(String::from("dc"), String::from("dc1"))]),
        protocol: Versions { min: 1, max: 5, current: 2 },
        delegate: Versions { min: 2, max: 4, current: 4 },
    };
    Alive { identity: identity(name), incarnation: 7, record: Arc::new(record) }
}

fn event() -> UserEvent {
    UserEvent {
        ltime: 9,
        name: String::from("deploy"),
        payload: Bytes::from_static(b"\x00\xff"),
        coalesce: true,
    }
}

fn items() -> Vec<Item> {
    let six = SocketAddr::from(([0xfd00, 0, 0, 0, 0, 0, 0, 1], 8301));
    vec![
        Item::Alive(alive("web1")),
        Item::Suspect(Suspect {
            identity: Identity { address: six, ..identity("web2") },
            incarnation: 1,
            from: Id(5),
        }),
        Item::Down(Down { identity: identity("web2"), incarnation: 1, left: true }),
        Item::Leave(Leave { id: Id(6), generation: 1, revision: 2, time: 3 }),
        Item::User(event()),
        Item::Nack { number: 4, target: Id(5) },
        Item::WhoAreYou,
        Item::Coordinate(Coordinate::default()),
    ]
}

fn headers() -> Vec<Header<Identity>> {
    let other = identity("db1");
    let probe_number = 250;
    let messages = [
        Message::Ping(1),
        Message::Ack(2),
        Message::PingReq { target: other, probe_number },
        Message::IndirectPing { origin: other, probe_number },
        Message::IndirectAck { target: other, probe_number },
        Message::ForwardedAck { origin: other, probe_number },
        Message::Announce,
        Message::Feed,
        Message::Gossip,
        Message::Broadcast,
        Message::TurnUndead,
    ];
    messages
        .into_iter()
        .map(|message| Header {
            src: identity("web1"),
            src_incarnation: 3,
            dst: identity("web2"),
            message,
        })
        .collect()
}

fn given() -> StateDelta {
    StateDelta {
        members: vec![KnownMember {
            alive: alive("web3"),
            record_generation: 1,
            state: SwimState::Down,
            is_force_left: true,
            age: 60,
        }],
        events: vec![event()],
    }
}

fn requests() -> Vec<Request> {
    let version = StateVersion::new(2, 7, SwimState::Suspect, (2, 3, false));
    vec![
        Request::Ping,
        Request::Sync(Box::new(SyncRequest {
            is_join: true,
            own: alive("web1"),
            clocks: Clocks { member: 1, event: 2, query: 3 },
            members: vec![Summary { id: Id(1), version }],
            events: vec![EventKey { ltime: 1, hash: 2 }],
        })),
        Request::Push(given()),
        Request::Keys(KeyOperation::List),
        Request::Keys(KeyOperation::Install(String::from("key"))),
        Request::Keys(KeyOperation::Use(String::from("key"))),
        Request::Keys(KeyOperation::Remove(String::from("key"))),
        Request::AbortJoin(String::from("no")),
    ]
}

fn responses() -> Vec<Response> {
    vec![
        Response::Pong(identity("web1")),
        Response::Sync(Box::new(SyncResponse {
            own: alive("web1"),
            clocks: Clocks::default(),
            wanted: vec![Id(4)],
            wanted_events: vec![EventKey { ltime: 1, hash: 2 }],
            delta: given(),
        })),
        Response::Accepted,
        Response::Keys(KeyResponse { error: String::from("no"), keys: vec![String::from("key")] }),
        Response::Refused(String::from("no")),
    ]
}

fn packet() -> Vec<u8> {
    let mut content = Vec::new();
    for header in headers() {
        put_core(&identity::encode_header(&header), &mut content);
    }
    for item in items() {
        content.put(&item.encode());
    }
    content
}

#[test]
fn encoding_round_trips() {
    for item in items() {
        let bytes = item.encode();
        let content = &bytes[3..];
        assert_eq!(Item::decode(bytes[0], content), Ok(Some(item)));
        for cut in 0..content.len() {
            assert!(Item::decode(bytes[0], &content[..cut]).is_err());
        }
    }
    for header in headers() {
        let bytes = identity::encode_header(&header);
        assert_eq!(identity::decode_header(&mut Reader::new(&bytes)), Ok(header));
    }
    for request in requests() {
        let bytes = request.encode();
        assert_eq!(Request::decode(&bytes), Ok(request));
        for cut in 0..bytes.len() {
            assert!(Request::decode(&bytes[..cut]).is_err());
        }
    }
    for answer in responses() {
        let bytes = answer.encode();
        assert_eq!(Response::decode(&bytes), Ok(answer));
        for cut in 0..bytes.len() {
            assert!(Response::decode(&bytes[..cut]).is_err());
        }
    }
}

#[test]
fn unknown_kinds_are_skipped_and_invalid_names_rejected() {
    assert_eq!(Item::decode(200, b"whatever"), Ok(None));
    let mut other = alive("web1");
    other.identity.id = Id::of("web2");
    let bytes = Item::Alive(other).encode();
    assert_eq!(Item::decode(bytes[0], &bytes[3..]), Err(DecodeError::Value));
}

#[test]
fn every_flipped_bit_of_a_frame_is_noticed() {
    let mut rng = ChaCha8Rng::seed_from_u64(1);
    let key = Keyring::in_memory(vec![vec![1; 16]]).unwrap();
    for keyring in [None, Some(key)] {
        let envelope = Envelope::new(String::from("lan:dc1"), keyring);
        let bytes = envelope.wrap(&packet(), &mut rng);
        assert_eq!(envelope.unwrap(&bytes).unwrap(), packet());
        for at in 0..bytes.len() {
            for bit in 0..8 {
                let mut flipped = bytes.to_vec();
                flipped[at] ^= 1 << bit;
                assert!(envelope.unwrap(&Bytes::from(flipped)).is_err());
            }
            assert!(envelope.unwrap(&bytes.slice(..at)).is_err());
        }
    }
}

#[test]
fn a_full_packet_fits_into_a_datagram() {
    let mut rng = ChaCha8Rng::seed_from_u64(1);
    let key = Keyring::in_memory(vec![vec![1; 16]]).unwrap();
    for keyring in [None, Some(key)] {
        for label in [String::new(), "l".repeat(255)] {
            let envelope = Envelope::new(label, keyring.clone());
            let content = vec![0; envelope.payload_max()];
            let bytes = envelope.wrap(&content, &mut rng);
            assert_eq!(bytes.len(), DATAGRAM_SIZE_MAX);
        }
    }
    // The longest name, the largest tags and an IPv6 address fit into the smallest datagram, along with a core
    // message.
    let mut longest = alive(&"n".repeat(255));
    longest.identity.address = SocketAddr::from(([0xfd00, 0, 0, 0, 0, 0, 0, 1], 8301));
    let record = Arc::make_mut(&mut longest.record);
    record.tags = BTreeMap::from([(String::from("k"), "v".repeat(507))]);
    let key = Keyring::in_memory(vec![vec![1; 16]]).unwrap();
    let envelope = Envelope::new("l".repeat(255), Some(key));
    assert!(Item::Alive(longest).encode().len() + 100 < envelope.payload_max());
}

#[test]
fn the_documented_example_is_correct() {
    let page = include_str!("../../../../../../docs/internals/gossip-legacy.md");
    let (datagram, request) =
        (&manual::hex(page, "hex datagram"), &manual::hex(page, "hex request"));
    let ping = Header {
        src: identity("web1"),
        src_incarnation: 3,
        dst: identity("web2"),
        message: Message::Ping(1),
    };
    let mut content = Vec::new();
    put_core(&identity::encode_header(&ping), &mut content);
    content.put(&Item::Alive(alive("web1")).encode());
    let envelope = Envelope::new(String::from("lan:dc1"), None);
    let mut rng = ChaCha8Rng::seed_from_u64(1);
    let bytes = envelope.wrap(&content, &mut rng);
    assert_eq!(hex(datagram), hex(&bytes));
    assert_eq!(decode_packet("lan:dc1", datagram), Ok(2));
    assert_eq!(decode_packet("wan", datagram), Err(DecodeError::Label));

    let [_, compare, ..] = &requests()[..] else {
        panic!("no comparison");
    };
    assert_eq!(hex(request), hex(&compare.encode()));
    assert_eq!(decode_stream(request), Ok(()));
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// The seeds of the fuzz targets are valid messages.
#[test]
fn fuzz_seeds_are_valid() {
    let packet = include_bytes!("../../../../../../fuzz/corpus/gossip_packet/all-sections");
    assert_eq!(hex(packet), hex(&self::packet()));
    let compare = include_bytes!("../../../../../../fuzz/corpus/gossip_stream/compare");
    assert_eq!(hex(compare), hex(&requests()[1].encode()));
    let compared = include_bytes!("../../../../../../fuzz/corpus/gossip_stream/compared");
    assert_eq!(hex(compared), hex(&responses()[1].encode()));
}

#[test]
fn names_with_control_characters_are_rejected() {
    let bytes = Item::Alive(alive("web\u{1b}[2J")).encode();
    assert_eq!(Item::decode(bytes[0], &bytes[3..]), Err(DecodeError::Value));
    let named = UserEvent { name: String::from("deploy\r"), ..event() };
    let bytes = Item::User(named).encode();
    assert_eq!(Item::decode(bytes[0], &bytes[3..]), Err(DecodeError::Value));
}

#[test]
fn oversized_lists_are_rejected() {
    let keys = |count| {
        Response::Keys(KeyResponse { error: String::new(), keys: vec![String::new(); count] })
            .encode()
    };
    assert!(Response::decode(&keys(64)).is_ok());
    assert_eq!(Response::decode(&keys(65)), Err(DecodeError::Value));
    let compare = |count| {
        let events = vec![EventKey { ltime: 1, hash: 2 }; count];
        Request::Sync(Box::new(SyncRequest {
            is_join: true,
            own: alive("web1"),
            clocks: Clocks::default(),
            members: Vec::new(),
            events,
        }))
        .encode()
    };
    assert!(Request::decode(&compare(512)).is_ok());
    assert_eq!(Request::decode(&compare(513)), Err(DecodeError::Value));
}

/// Datagrams, requests and responses have the same bytes as in the first release.
#[test]
fn messages_match_the_first_release() {
    let items = each_variant!(Item {
        Alive, Suspect, Down, Leave, User, Nack, WhoAreYou, Coordinate,
    } of items());
    let requests = each_variant!(Request { Ping, Sync, Push, Keys, AbortJoin } of requests());
    let answers = each_variant!(Response { Pong, Sync, Accepted, Keys, Refused } of responses());
    let messages: Vec<_> = headers().into_iter().map(|header| header.message).collect();
    let names = each_variant!(Message {
        Ping, Ack, PingReq, IndirectPing, IndirectAck, ForwardedAck, Announce, Feed, Gossip,
        Broadcast, TurnUndead,
    } of messages);
    let mut recorded: Vec<(String, Vec<u8>)> = (names.into_iter().zip(headers()))
        .map(|((name, _), header)| (name, identity::encode_header(&header)))
        .collect();
    recorded.extend((items.iter()).map(|(name, item)| (name.clone(), item.encode().to_vec())));
    recorded.extend((requests.iter()).map(|(name, request)| (name.clone(), request.encode())));
    recorded.extend((answers.iter()).map(|(name, answer)| (name.clone(), answer.encode())));
    let mut rng = ChaCha8Rng::seed_from_u64(1);
    let key = Keyring::in_memory(vec![vec![1; 16]]).unwrap();
    for (name, keyring) in [("Frame.plain", None), ("Frame.sealed", Some(key))] {
        let envelope = Envelope::new(String::from("lan:dc1"), keyring);
        let bytes = envelope.wrap(&Item::WhoAreYou.encode(), &mut rng);
        recorded.push((name.to_owned(), bytes.to_vec()));
    }
    assert_recorded(include_str!("recorded.txt"), &recorded);
}
