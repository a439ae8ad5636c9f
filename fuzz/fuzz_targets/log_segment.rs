//! A Raft log segment with arbitrary corruption.
#![no_main]

/// The sizes of the segment and record headers in bytes; see `docs/internals/data-directory.md`.
const SEGMENT_HEADER: usize = 64;
const RECORD_HEADER: usize = 32;

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    consensus::decode_segment(bytes);
    consensus::decode_records(bytes);
    // The checksums reject mutated input, so decode it again with corrected checksums.
    let mut fixed = bytes.to_vec();
    if fix_checksums(&mut fixed).is_some() {
        consensus::decode_segment(&fixed);
    }
});

/// Recomputes the checksums of the header and all records. Returns `None` if the header is
/// incomplete.
fn fix_checksums(bytes: &mut [u8]) -> Option<()> {
    let (header, mut rest) = bytes.split_first_chunk_mut::<SEGMENT_HEADER>()?;
    let (covered, checksum) = header.split_at_mut(SEGMENT_HEADER - 4);
    checksum.copy_from_slice(&crc32fast::hash(covered).to_le_bytes());
    let sequence: [u8; 8] = covered[8..16].try_into().ok()?;
    while rest.len() >= RECORD_HEADER {
        let length = u32::from_le_bytes(rest[4..8].try_into().ok()?) as usize;
        let end = RECORD_HEADER.checked_add(length).filter(|end| *end <= rest.len());
        // Leave a truncated record unchanged, to cover torn writes.
        let Some(end) = end else { break };
        let mut checksum = crc32fast::Hasher::new();
        checksum.update(&sequence);
        checksum.update(&rest[4..end]);
        rest[..4].copy_from_slice(&checksum.finalize().to_le_bytes());
        let next = end.next_multiple_of(8).min(rest.len());
        rest = &mut rest[next..];
    }
    Some(())
}
