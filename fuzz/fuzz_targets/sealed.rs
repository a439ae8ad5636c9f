//! Encrypted snapshots: the raw input, and a valid file with mutations taken from the input.
#![no_main]

use std::io::{self, Read};

use snapshots::seal::{Identities, SnapshotReader};

/// A test key that is used only for `sealed.age`.
const IDENTITY: &str = "AGE-SECRET-KEY-1RJ2JAYD44W0XMDYKVDGN6E24XLW70CL8QYWNYQM8FU9RZGTQJH5S8A9ESF";
const ENCRYPTED: &[u8] = include_bytes!("../sealed.age");
const PLAIN: &[u8] = include_bytes!("../../fixtures/snapshots/empty.snap");

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    let identities = Identities::read(IDENTITY.as_bytes()).expect("an identity");
    for identities in [None, Some(&identities)] {
        match SnapshotReader::new(bytes, identities) {
            Ok(mut reader) => {
                let _ = io::copy(&mut reader, &mut io::sink());
            }
            Err(error) => {
                let _ = error.to_string();
            }
        }
    }
    // Parse the input as an identity file too.
    if let Err(error) = Identities::read(bytes) {
        let _ = error.to_string();
    }
    let mutated = mutate(bytes);
    let mut plain = Vec::new();
    let reader = SnapshotReader::new(&mutated[..], Some(&identities)).map_err(io::Error::from);
    if let Ok(mut reader) = reader
        && reader.is_encrypted()
        && reader.read_to_end(&mut plain).is_ok()
    {
        assert_eq!(plain, PLAIN);
        assert_eq!(mutated, ENCRYPTED);
    }
});

/// Applies edits to the valid file. Each is a two-byte offset and an XOR mask. An offset past the
/// end truncates or extends the file.
fn mutate(edits: &[u8]) -> Vec<u8> {
    let mut mutated = ENCRYPTED.to_vec();
    for edit in edits.as_chunks().0 {
        let [high, low, mask] = *edit;
        let offset = usize::from(u16::from_be_bytes([high, low]));
        match mutated.get_mut(offset) {
            Some(byte) => *byte ^= mask,
            None if high & 0x80 == 0 => mutated.truncate(usize::from(low) * 4),
            None => mutated.push(mask),
        }
    }
    mutated
}
