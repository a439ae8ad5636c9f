//! Compares the deserializer with that of `rmp_serde`, whose serializer writes our messages.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use proptest::prelude::*;
use serde::{Deserialize, Serialize};

use crate::compact::{from_slice, to_vec};

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct Unit;

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct Wrapper(Option<u16>);

type Scalars = (u8, u32, u64, u128, i8, i64, i128, bool, char, ());
type Containers = (Vec<u8>, BTreeMap<u8, String>, Result<IpAddr, Duration>);

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
enum Value {
    Empty,
    Scalars(Scalars),
    Containers(Containers),
    Tuple(Unit, Wrapper),
    Struct {
        #[serde(with = "serde_bytes")]
        bytes: Vec<u8>,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        added: Option<u8>,
    },
}

fn value() -> impl Strategy<Value = Value> {
    prop_oneof![
        Just(Value::Empty),
        any::<Scalars>().prop_map(Value::Scalars),
        any::<Containers>().prop_map(Value::Containers),
        any::<Option<u16>>().prop_map(|number| Value::Tuple(Unit, Wrapper(number))),
        any::<(Vec<u8>, Option<u8>)>().prop_map(|(bytes, added)| Value::Struct { bytes, added }),
    ]
}

proptest! {
    #[test]
    fn every_kind_of_value_round_trips(value in value(), single: f32, double: f64) {
        let all = (value, single, double);
        prop_assert_eq!(from_slice::<(Value, f32, f64)>(&to_vec(&all).unwrap()).unwrap(), all);
    }

    #[test]
    fn damaged_input_is_rejected_or_read_as_before(value in value(), at: usize, byte: u8) {
        let mut bytes = to_vec(&value).unwrap();
        let at = at % bytes.len();
        bytes[at] = byte;
        if let Ok(value) = from_slice::<Value>(&bytes) {
            prop_assert_eq!(value, rmp_serde::from_slice::<Value>(&bytes).unwrap());
        }
    }
}

#[test]
fn every_change_of_one_byte_is_rejected_or_read_as_before() {
    let map = BTreeMap::from([(1, "a".to_owned())]);
    for value in [
        Value::Empty,
        Value::Scalars((200, 70_000, u64::MAX, 1, -100, i64::MIN, -1, true, 'é', ())),
        Value::Containers((vec![0, 200], map.clone(), Ok(IpAddr::from([10, 0, 0, 1])))),
        Value::Containers((Vec::new(), map, Err(Duration::from_millis(1500)))),
        Value::Tuple(Unit, Wrapper(Some(300))),
        Value::Struct { bytes: vec![1, 0xff], added: Some(2) },
    ] {
        let encoded = to_vec(&value).unwrap();
        for at in 0..encoded.len() {
            let mut bytes = encoded.clone();
            for byte in 0..=u8::MAX {
                bytes[at] = byte;
                if let Ok(read) = from_slice::<Value>(&bytes) {
                    assert_eq!(
                        rmp_serde::from_slice::<Value>(&bytes).ok(),
                        Some(read),
                        "{bytes:x?}"
                    );
                }
            }
        }
    }
}

#[test]
fn values_of_another_shape_are_rejected() {
    for (bytes, message) in [
        (&b"\xa5Later"[..], "unknown variant `Later`"),
        (b"\xa5Tuple", "expected a variant with fields"),
        (b"\x81\xa5Empty\x01", "expected unit"),
        (b"\x82\xa5Empty\xc0\xa5Empty\xc0", "incorrect length"),
        (b"\x81\xa5Tuple\xc0", "unexpected nil"),
        (b"\x81\xa5Tuple\x91\x90", "invalid length 1"),
        (b"\x81\xa5Tuple\x93\x90\x01\x02", "incorrect length, expected 2"),
        (b"\x81\xa5Tuple\x92\x90\xce\x00\x01\x00\x00", "expected u16"),
        (b"\x81\xa6Struct\x80", "invalid length 0"),
        (b"\x81\xa5Tuple\x80", "expected an array, found a map"),
    ] {
        let error = from_slice::<Value>(bytes).unwrap_err().to_string();
        assert!(error.contains(message), "{bytes:?}: {error}");
    }
}

#[test]
fn nesting_is_limited() {
    #[derive(Debug, Deserialize)]
    struct Tree(Vec<Self>);
    let nested = |depth| from_slice::<Tree>(&[vec![0x91; depth], vec![0x90]].concat());
    assert_eq!(nested(100).unwrap().0.len(), 1);
    assert!(nested(100_000).unwrap_err().to_string().contains("depth limit"));
}

#[test]
fn nesting_of_variants_is_limited() {
    #[derive(Debug, Serialize, Deserialize)]
    enum Chain {
        Link(Box<Self>),
        End,
    }
    let nested = |depth| [b"\x81\xa4Link".repeat(depth), b"\xa3End".to_vec()].concat();
    let deepest: Chain = from_slice(&nested(128)).unwrap();
    assert_eq!(to_vec(&deepest).unwrap(), nested(128));
    for depth in [129, 100_000] {
        let error = from_slice::<Chain>(&nested(depth)).unwrap_err();
        assert!(error.to_string().contains("depth limit"), "{error}");
    }
    let siblings = [vec![0x92], nested(127), nested(127)].concat();
    assert_eq!(from_slice::<Vec<Chain>>(&siblings).unwrap().len(), 2);
}
