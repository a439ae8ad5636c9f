//! Tells a write that a crash has torn from a record that was whole and is damaged.
//!
//! A segment has its length before its first record, holds zeros, and is never reused. A disk writes a sector whole or not
//! at all, and a killed process stops between two pages. So what a torn write lacks are sectors, and they read as zeros.
//! Its sync never ended, so none of its entries was acknowledged. A file that is too short is not the work of a crash.
//!
//! etcd decides the same way (`isTornEntry` in `decoder.go` of its package `wal`), but takes any sector of zeros for a tear.
//! Values may hold zeros, so a record states how many such sectors it was written with, and only further ones count.

use super::record::{self, PAYLOAD_MAX, RECORD_HEADER, RawHeader, SECTOR};

/// Returns whether a part of the invalid record at `at` was never written. `group` is that of the record before it.
pub(super) fn is_torn(segment: &[u8], at: usize, group: u64, sequence: u64) -> bool {
    // In a whole record, neither the first eight bytes nor the next are all zero.
    if is_unwritten_from(segment, at) || is_unwritten_from(segment, at + 8) {
        return true;
    }
    let Some(header) = segment.get(at..).and_then(RawHeader::read) else { return false };
    let is_plausible = header.has_known_kind()
        && [group, at as u64].contains(&u64::from(header.group()))
        && header.length() <= PAYLOAD_MAX;
    if !is_plausible {
        return false;
    }
    let Some(record) = segment.get(at..at + record::record_len(header.length())) else {
        return false;
    };
    let found = record::zero_sectors(record, at);
    let rest = &segment[at + RECORD_HEADER..];
    found > header.zero_sectors() && !is_whole(header, found, rest, sequence)
}

/// Returns whether the rest of the sector at this offset is zero.
fn is_unwritten_from(segment: &[u8], at: usize) -> bool {
    let end = (at + 1).next_multiple_of(SECTOR).min(segment.len());
    segment.get(at..end).is_some_and(|rest| !rest.is_empty() && record::is_zero(rest))
}

/// Returns whether the record only seems to lack sectors, because its count of them or a byte of its length is damaged. A
/// length that has grown reaches into the zeros behind the record.
fn is_whole(header: RawHeader, found: u16, rest: &[u8], sequence: u64) -> bool {
    let mut originals = header.with_other_lengths().chain([header.with_zero_sectors(found)]);
    originals.any(|original| original.matches(rest, sequence))
}
