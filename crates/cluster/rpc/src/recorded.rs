//! Prefaces, frames and user events, compared with the bytes of the first release.

use model::{EventFilters, NewEvent, Uuid};
use testkit::{assert_recorded, each_variant};

use crate::event;
use crate::frame::{self, Frame, Kind};
use crate::preface::{Protocol, TLS};

/// The prefaces of connections, and a frame of each kind.
fn frames() -> Vec<(String, Vec<u8>)> {
    let protocols = [Protocol::Raft, Protocol::Requests, Protocol::Snapshot];
    let protocols = each_variant!(Protocol { Raft, Requests, Snapshot } of protocols);
    let mut messages = vec![("Protocol.TLS".to_owned(), vec![TLS])];
    messages.extend(protocols.into_iter().map(|(name, protocol)| {
        assert_eq!(Protocol::from_byte(protocol.byte()), Some(protocol));
        (name, protocol.preface().to_vec())
    }));
    let kinds = each_variant!(Kind {
        Request, RequestPart, Response, ResponsePart, Cancel, Ping, Pong, Chunk, End, Abort,
    } of Kind::ALL);
    messages.extend(kinds.into_iter().map(|(name, kind)| {
        let (id, payload) = (46, &b"payload"[..]);
        let sent = Frame { kind, id, payload };
        let mut bytes = Vec::new();
        frame::append(&mut bytes, sent);
        assert_eq!(frame::decode(&bytes), Ok(Some((sent, bytes.len()))));
        (name, bytes)
    }));
    messages
}

fn new_event() -> NewEvent {
    NewEvent {
        id: None,
        name: "deploy".into(),
        payload: "v2".into(),
        filters: EventFilters { node: "^web".into(), service: "api".into(), tag: "blue".into() },
    }
}

#[test]
fn messages_match_the_first_release() {
    let fired = new_event().with_id(Uuid::from_u128(47));
    let (name, envelope) = event::encode(&fired).unwrap();
    assert_eq!(event::decode(&name, &envelope), Some(Ok(fired)));
    // The recording has this key as the first release spells it.
    let envelope =
        [&envelope[..1], b"\xa2id", envelope[1..].strip_prefix(b"\xa2ID").unwrap()].concat();
    let messages = [frames(), vec![(format!("Event({name})"), envelope)]];
    assert_recorded(include_str!("recorded.txt"), &messages.concat());
}
