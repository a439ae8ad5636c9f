//! The hash of Go values by `mitchellh/hashstructure`, version 1.
//!
//! It is FNV-1 of each value, chained for lists, and combined by XOR for fields and maps.

use model::Text;

pub(super) fn fnv(bytes: &[u8]) -> u64 {
    const OFFSET_BASIS: u64 = 0xcbf2_9ce4_8422_2325;
    const PRIME: u64 = 0x0100_0000_01b3;
    bytes.iter().fold(OFFSET_BASIS, |hash, byte| hash.wrapping_mul(PRIME) ^ u64::from(*byte))
}

pub(super) fn integer(number: i64) -> u64 {
    fnv(&number.to_le_bytes())
}

pub(super) fn flag(flag: bool) -> u64 {
    fnv(&[flag.into()])
}

pub(super) fn pair(first: u64, second: u64) -> u64 {
    fnv([first.to_le_bytes(), second.to_le_bytes()].as_flattened())
}

pub(super) fn list(items: impl Iterator<Item = u64>) -> u64 {
    items.fold(0, pair)
}

pub(super) fn map<'a>(entries: impl Iterator<Item = (&'a Text, u64)>) -> u64 {
    entries.fold(0, |hash, (key, value)| hash ^ pair(fnv(key), value))
}

pub(super) fn structure(name: &str, fields: &[(&str, u64)]) -> u64 {
    let hashes = fields.iter().map(|(name, value)| pair(fnv(name.as_bytes()), *value));
    hashes.fold(fnv(name.as_bytes()), |hash, field| hash ^ field)
}
