//! Compact encoding of this program's own values: messages, commands in the log, rows of a checkpoint.
//!
//! It is current MessagePack. A struct is an array of its fields, or in the tagged form a map from their tags.
//! The format has no version of its own, so callers that store values must store a version with them.

use serde::{Deserialize, Serialize};

use self::deserializer::UnknownTags;
use crate::msgpack;

mod deserializer;

/// Encoding error. Only types that the format can't express, and failing writers, result in one.
#[derive(Debug, thiserror::Error)]
#[error("encoding a value: {0}")]
pub struct EncodeError(#[from] rmp_serde::encode::Error);

/// Decoding error.
#[derive(Debug, thiserror::Error)]
pub enum DecodeError {
    /// The bytes are not exactly one MessagePack value.
    #[error("decoding a value: {0}")]
    Structure(#[from] msgpack::DecodeError),
    /// The value has another type.
    #[error("decoding a value: {0}")]
    Value(#[from] rmp_serde::decode::Error),
}

/// Encodes a value.
pub fn to_vec<T: Serialize + ?Sized>(value: &T) -> Result<Vec<u8>, EncodeError> {
    // `rmp_serde::to_vec` has its own type of writer, for which each encoder would be compiled again.
    let mut out = Vec::new();
    append(&mut out, value)?;
    Ok(out)
}

/// Encodes a value, and appends it to `out`.
pub fn append<T: Serialize + ?Sized>(out: &mut Vec<u8>, value: &T) -> Result<(), EncodeError> {
    Ok(rmp_serde::encode::write(out, value)?)
}

/// Encodes a value to a writer, and stops at the writer's first error.
pub fn write<T: Serialize + ?Sized>(
    out: &mut impl std::io::Write,
    value: &T,
) -> Result<(), EncodeError> {
    Ok(rmp_serde::encode::write(out, value)?)
}

/// Like [`write()`], in the tagged form. The tag of a field is the name that serde has for it.
pub fn write_tagged<T: Serialize + ?Sized>(
    out: &mut impl std::io::Write,
    value: &T,
) -> Result<(), EncodeError> {
    Ok(rmp_serde::encode::write_named(out, value)?)
}

/// Decodes a value of either form from all of `bytes`. It may borrow from them.
///
/// Trailing bytes and unknown fields are an error, since they mean that the value was written as another type.
pub fn from_slice<'a, T: Deserialize<'a>>(bytes: &'a [u8]) -> Result<T, DecodeError> {
    decode(bytes, UnknownTags::Refuse)
}

/// Like [`from_slice`], but skips the fields whose tags `T` doesn't have.
pub fn from_slice_skipping<'a, T: Deserialize<'a>>(bytes: &'a [u8]) -> Result<T, DecodeError> {
    decode(bytes, UnknownTags::Skip)
}

fn decode<'a, T: Deserialize<'a>>(bytes: &'a [u8], unknown: UnknownTags) -> Result<T, DecodeError> {
    let (value, rest) = deserializer::decode(bytes, unknown).map_err(|error| {
        // Damage explains the failure better than the type that was expected there.
        msgpack::Decoder::new(bytes).skip().map_or_else(DecodeError::from, |()| error.into())
    })?;
    rest.finish()?;
    Ok(value)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    #[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
    enum Command {
        Set {
            key: String,
            flags: u64,
            #[serde(with = "serde_bytes")]
            value: Vec<u8>,
        },
        Many(Vec<Option<i64>>, BTreeMap<String, f64>),
        Nothing,
    }

    fn command() -> impl Strategy<Value = Command> {
        prop_oneof![
            any::<(String, u64, Vec<u8>)>().prop_map(|(key, flags, value)| Command::Set {
                key,
                flags,
                value
            }),
            any::<(Vec<Option<i64>>, BTreeMap<String, i32>)>().prop_map(|(list, map)| {
                Command::Many(list, map.into_iter().map(|(key, n)| (key, f64::from(n))).collect())
            }),
            Just(Command::Nothing),
        ]
    }

    #[test]
    fn structs_are_arrays_and_bytes_are_bytes() {
        let set = Command::Set { key: "k".into(), flags: 7, value: vec![0xff] };
        let bytes = to_vec(&set).unwrap();
        assert_eq!(bytes, b"\x81\xa3Set\x93\xa1k\x07\xc4\x01\xff");
        assert_eq!(from_slice::<Command>(&bytes).unwrap(), set);
    }

    fn tagged(value: &impl Serialize) -> Vec<u8> {
        let mut bytes = Vec::new();
        write_tagged(&mut bytes, value).unwrap();
        bytes
    }

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Before {
        a: u8,
        z: u8,
    }

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct After {
        #[serde(default)]
        first: Vec<Before>,
        a: u8,
        #[serde(default)]
        middle: String,
        z: u8,
        #[serde(default)]
        last: bool,
    }

    #[test]
    fn tagged_structs_gain_fields_at_any_position() {
        let before = || Before { a: 1, z: 2 };
        let after = After { first: vec![before()], a: 1, middle: "m".into(), z: 2, last: true };
        assert_eq!(tagged(&before()), b"\x82\xa1a\x01\xa1z\x02");
        assert_eq!(from_slice::<After>(&tagged(&after)).unwrap(), after);

        let list = tagged(&vec![&after, &after]);
        assert_eq!(from_slice_skipping::<Vec<Before>>(&list).unwrap(), [before(), before()]);
        let refused = from_slice::<Vec<Before>>(&list).unwrap_err().to_string();
        assert!(refused.contains("unknown field `first`"), "{refused}");

        let filled = After { first: Vec::new(), a: 1, middle: String::new(), z: 2, last: false };
        assert_eq!(from_slice::<After>(&tagged(&before())).unwrap(), filled);
    }

    #[test]
    fn missing_repeated_and_reordered_tags_are_rejected() {
        for bytes in [
            &b"\x81\xa1z\x02"[..],
            b"\x83\xa1a\x01\xa1z\x02\xa1z\x03",
            b"\x82\xa1z\x02\xa1a\x01",
            b"\x82\x00\x01\x01\x02",
        ] {
            assert!(from_slice_skipping::<Before>(bytes).is_err(), "{bytes:x?}");
        }
    }

    #[test]
    fn a_unit_struct_gains_its_first_field() {
        #[derive(Debug, PartialEq, Deserialize)]
        struct Unit;
        let bytes = tagged(&Before { a: 1, z: 2 });
        assert_eq!(from_slice_skipping::<Unit>(&bytes).unwrap(), Unit);
        assert!(from_slice::<Unit>(&bytes).is_err());
    }

    #[test]
    fn borrows_from_its_input() {
        let bytes = to_vec("text").unwrap();
        let text: &str = from_slice(&bytes).unwrap();
        assert_eq!(text, "text");
    }

    #[test]
    fn trailing_and_truncated_input_is_rejected() {
        let mut bytes = to_vec(&7_u8).unwrap();
        bytes.push(0);
        let error = from_slice::<u8>(&bytes).unwrap_err();
        assert_eq!(
            error.to_string(),
            "decoding a value: unexpected bytes after the value at byte 1"
        );
        let error = from_slice::<u8>(&[]).unwrap_err();
        assert_eq!(error.to_string(), "decoding a value: unexpected EOF at byte 0");
        let bytes = to_vec(&(1, "text")).unwrap();
        for length in 0..bytes.len() {
            assert!(from_slice::<(u8, String)>(&bytes[..length]).is_err());
        }
    }

    #[test]
    fn a_declared_length_is_not_trusted() {
        // An array and a string with a claimed length of 4 GiB.
        assert!(from_slice::<Vec<u64>>(&[0xdd, 0xff, 0xff, 0xff, 0xff, 0]).is_err());
        assert!(from_slice::<String>(&[0xdb, 0xff, 0xff, 0xff, 0xff, 0]).is_err());
    }

    proptest! {
        #[test]
        fn encoding_round_trips(command in command(), prefix: Vec<u8>) {
            let mut bytes = prefix.clone();
            append(&mut bytes, &command).unwrap();
            prop_assert!(bytes.starts_with(&prefix));
            prop_assert_eq!(&bytes[prefix.len()..], to_vec(&command).unwrap());
            prop_assert_eq!(from_slice::<Command>(&bytes[prefix.len()..]).unwrap(), command);
        }

        #[test]
        fn arbitrary_bytes_never_panic(bytes: Vec<u8>) {
            let _ = from_slice::<Command>(&bytes);
        }
    }
}
