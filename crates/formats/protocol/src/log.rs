//! Entries of the replicated log.

use model::LogEntry;
use model::history::Stamp;
use wire::compact::{self, DecodeError, EncodeError};

use crate::{Format, earlier};

/// The first byte of an entry in format 1: an array of two fields.
const FORMAT_1_START: u8 = 0x92;

/// Encodes an entry.
///
/// # Errors
/// If a value can't be encoded.
pub fn encode(entry: &LogEntry) -> Result<Vec<u8>, EncodeError> {
    Format::Two.encode(entry)
}

/// An encoded entry whose stamp has no time yet.
///
/// An entry is admitted by its size, and then may wait in a queue. Its time is set afterwards, so that times are in the
/// order of the log.
#[derive(Debug)]
pub struct PendingEntry {
    bytes: Vec<u8>,
    is_stamped: bool,
}

impl PendingEntry {
    /// Encodes an entry.
    ///
    /// # Errors
    /// If a value can't be encoded.
    pub fn new(mut entry: LogEntry) -> Result<Self, EncodeError> {
        // The last field of the last field: with this value it takes the last eight bytes.
        entry.stamp = entry.stamp.map(|stamp| Stamp { time_ms: u64::MAX, ..stamp });
        Ok(Self { is_stamped: entry.stamp.is_some(), bytes: encode(&entry)? })
    }

    /// Returns the encoding.
    pub fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// Returns whether the entry has a stamp.
    pub fn is_stamped(&self) -> bool {
        self.is_stamped
    }

    /// Sets the time of the stamp, if there is one, and returns the encoding.
    pub fn finish(mut self, time_ms: impl FnOnce() -> u64) -> Vec<u8> {
        if let Some(time) = self.bytes.last_chunk_mut().filter(|_| self.is_stamped) {
            *time = time_ms().to_be_bytes();
        }
        self.bytes
    }
}

/// Decodes an entry of either format.
///
/// # Errors
/// If the bytes are no entry, or have a field that this release lacks: a server that skipped it would diverge.
pub fn decode(bytes: &[u8]) -> Result<LogEntry, DecodeError> {
    let mut entry: LogEntry = compact::from_slice(bytes)?;
    if bytes.first() == Some(&FORMAT_1_START) {
        earlier::reveal_format_1(&mut entry.command);
    }
    Ok(entry)
}

#[cfg(test)]
mod tests {
    use model::Command;

    use super::*;

    #[test]
    fn entries_of_both_formats_are_read() {
        for command in crate::recorded::commands() {
            let entry = LogEntry::new(1, command);
            assert_eq!(decode(&encode(&entry).unwrap()).unwrap(), entry);
            assert_eq!(decode(&Format::One.encode(&entry).unwrap()).unwrap(), entry);
        }
    }

    #[test]
    fn the_time_of_a_stamp_is_set_after_encoding() {
        for command in crate::recorded::commands() {
            for time_ms in [None, Some(0), Some(1_800_000_000_000)] {
                let stamp = time_ms.map(|time_ms| Stamp { time_ms, ..Stamp::default() });
                let entry = LogEntry { at_ms: 1, command: command.clone(), stamp };
                let bytes = PendingEntry::new(entry.clone()).unwrap().finish(|| time_ms.unwrap());
                assert_eq!(decode(&bytes).unwrap(), entry);
            }
        }
    }

    #[test]
    fn an_unknown_field_is_never_skipped() {
        #[derive(serde::Serialize)]
        struct Later {
            at_ms: u64,
            command: Command,
            author: &'static str,
        }
        let later = Later { at_ms: 1, command: Command::TombstoneReap(2), author: "a" };
        let error = decode(&Format::Two.encode(&later).unwrap()).unwrap_err().to_string();
        assert!(error.contains("unknown field `author`"), "{error}");
    }
}
