//! Checks the example bytes in `docs/internals/rpc.md`.

use protocol::{FeatureLevel, handshake};
use rpc::frame::{self, Kind};

/// The bytes of the page's line that begins with this word.
fn example(word: &str) -> Vec<u8> {
    let docs = include_str!("../../../../../docs/internals/rpc.md");
    let line = docs.lines().find(|line| line.starts_with(word)).unwrap();
    let bytes = line.split_whitespace().skip(1);
    bytes.map(|byte| u8::from_str_radix(byte, 16).unwrap()).collect()
}

#[test]
fn the_documented_handshake_is_correct() {
    let asked = example("asked ");
    let (preface, rest) = asked.split_at(2);
    assert_eq!(preface, [4, 1]);
    let (ask, size) = frame::decode(rest).unwrap().unwrap();
    assert_eq!((ask.kind, ask.id, size), (Kind::Request, 1, rest.len()));
    assert_eq!(ask.payload, handshake::hello(FeatureLevel::NEWEST));

    let answered = example("answered ");
    let (answer, size) = frame::decode(&answered).unwrap().unwrap();
    assert_eq!((answer.kind, answer.id, size), (Kind::Response, 1, answered.len()));
    assert_eq!(handshake::welcome(ask.payload, FeatureLevel::NEWEST).unwrap(), answer.payload);
}
