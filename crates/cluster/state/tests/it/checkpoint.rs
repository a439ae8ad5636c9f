//! Checkpoint round trips and corruption detection.

use std::io;

use model::{Command, KvOp, KvVerb, StateSize, Text};
use proptest::prelude::*;
use state::checkpoint::{self, LoadError};
use state::{Store, View};

use crate::archive::{fixture, restored};

mod kept;

/// Writes a checkpoint, and checks that the digest matches the rows, and that a server that starts from it has the same digest and size.
pub(crate) fn checkpoint(view: &View) -> Vec<u8> {
    let mut bytes = Vec::new();
    checkpoint::write(view, &mut bytes).unwrap();
    assert_eq!(view.damaged_tables(), [""; 0]);
    let loaded = installed(&bytes).unwrap();
    assert_eq!(loaded.digest(), (view.log_index(), view.digest()));
    let size_of_rows = |view: &View| StateSize { kept: 0, ..view.size() };
    assert_eq!(size_of_rows(&loaded.freeze()), size_of_rows(view));
    bytes
}

pub(crate) fn installed(bytes: &[u8]) -> Result<Store, LoadError> {
    let mut store = Store::new();
    store.install(&mut &bytes[..])?;
    Ok(store)
}

#[test]
fn checkpoints_round_trip() {
    let empty = checkpoint(&Store::new().freeze());
    assert_eq!(checkpoint(&installed(&empty).unwrap().freeze()), empty);
    for name in ["full-0.7.1.snap", "large-10k.snap", "from-1.4.0.snap"] {
        let view = restored(&fixture(name));
        let bytes = checkpoint(&view);
        let again = installed(&bytes).unwrap().freeze();
        assert_eq!(checkpoint(&again), bytes, "{name}");
        assert_eq!(again.restore_index(), view.restore_index());
        assert_eq!(again.log_index(), view.log_index());
        assert_eq!(again.key_count(), view.key_count());
    }
}

#[test]
fn a_row_may_be_larger_than_a_frame() {
    let mut store = Store::new();
    let entry = model::LogEntry {
        at_ms: 1,
        stamp: None,
        command: Command::Kv(KvOp {
            verb: KvVerb::Set,
            key: Text::from("k"),
            value: Text::from(vec![7; 3 << 20]),
            flags: 0,
        }),
    };
    store.apply(1, 1, entry).result.unwrap();
    let bytes = checkpoint(&store.freeze());
    assert_eq!(checkpoint(&installed(&bytes).unwrap().freeze()), bytes);
}

#[test]
fn truncation_and_bit_flips_are_detected() {
    let bytes = checkpoint(&restored(&fixture("empty.snap")));
    for len in 0..bytes.len() {
        assert!(installed(&bytes[..len]).is_err(), "{len}");
    }
    for at in 0..bytes.len() {
        for bit in 0..8 {
            let mut flipped = bytes.clone();
            flipped[at] ^= 1 << bit;
            assert!(installed(&flipped).is_err(), "{at}.{bit}");
        }
    }
    let twice = [&bytes[..], &bytes[..]].concat();
    assert!(installed(&twice).is_err());
}

/// Wraps an arbitrary payload in a valid frame.
fn framed(payload: &[u8]) -> Vec<u8> {
    let mut out = wire::frame::FrameWriter::new(Vec::new());
    out.write_frame(payload).unwrap();
    out.into_inner()
}

#[test]
fn errors_describe_the_corruption() {
    let header = wire::compact::to_vec(&("consul checkpoint", 1)).unwrap();
    let later = wire::compact::to_vec(&("consul checkpoint", 3)).unwrap();
    let other = wire::compact::to_vec(&("something else", 1)).unwrap();
    for (bytes, expected) in [
        (Vec::new(), "not a checkpoint"),
        (framed(b"text"), "not a checkpoint"),
        (framed(&other), "not a checkpoint"),
        (framed(&later), "unsupported checkpoint version 3: expected 1 or 2"),
        (framed(&header), "truncated checkpoint: missing end record after 0 records"),
        (
            framed(&[&header[..], &[200, 0]].concat()),
            "corrupt checkpoint: record 1 has the unknown type 200",
        ),
        (
            framed(&[&header[..], &[1, 0]].concat()),
            "corrupt checkpoint: record 1 of type 1: decoding a value: ",
        ),
        (
            framed(&[&header[..], &[255, 1]].concat()),
            "truncated checkpoint: missing end record after 0 records",
        ),
        (
            framed(&header)[..9].to_vec(),
            "failed to read checkpoint: the frame at byte 0 is torn: its end is missing",
        ),
        (
            b"no frame at all".to_vec(),
            "failed to read checkpoint: the frame at byte 0 is damaged: ",
        ),
    ] {
        let error = installed(&bytes).unwrap_err().to_string();
        assert!(error.starts_with(expected), "{error}");
    }
}

#[test]
fn a_failed_install_leaves_the_store_as_it_was() {
    let view = restored(&fixture("full-0.7.1.snap"));
    let bytes = checkpoint(&view);
    let mut store = installed(&bytes).unwrap();
    let torn = &bytes[..bytes.len() - 1];
    assert!(store.install(&mut &torn[..]).is_err());
    assert_eq!(checkpoint(&store.freeze()), bytes);
}

#[test]
fn errors_of_the_disk_are_passed_on() {
    struct Full;
    impl io::Write for Full {
        fn write(&mut self, _: &[u8]) -> io::Result<usize> {
            Err(io::ErrorKind::StorageFull.into())
        }
        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }
    let error = checkpoint::write(&Store::new().freeze(), &mut Full).unwrap_err();
    assert_eq!(error.kind(), io::ErrorKind::StorageFull);
}

proptest! {
    #[test]
    fn arbitrary_bytes_cause_no_panic(bytes: Vec<u8>) {
        prop_assert!(installed(&bytes).is_err());
        prop_assert!(installed(&framed(&bytes)).is_err());
    }

    /// Arbitrary records after a valid header cause no panic.
    #[test]
    fn arbitrary_records_cause_no_panic(records in prop::collection::vec((0_u8..13, any::<Vec<u8>>()), 0..8)) {
        let mut payload = wire::compact::to_vec(&("consul checkpoint", 1)).unwrap();
        for (kind, bytes) in records {
            payload.push(kind);
            payload.extend(bytes);
        }
        let _ = installed(&framed(&payload));
    }

    /// Decoding an arbitrary log entry causes no panic.
    #[test]
    fn arbitrary_log_entries_cause_no_panic(bytes: Vec<u8>) {
        let _ = wire::compact::from_slice::<model::LogEntry>(&bytes);
    }
}
