//! A segment of the journal of history, and the messages with which servers fetch its records.
#![no_main]

use wire::frame::FrameWriter;

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    journal::decode_message(bytes);
    let _ = journal::decode_segment(bytes);
    // The checksums reject mutated input, so decode it again with corrected ones.
    let Some((mark, mut rest)) = bytes.split_first_chunk::<8>() else { return };
    let mut fixed = FrameWriter::new(mark.to_vec());
    while let Some((head, after)) = rest.split_first_chunk::<8>() {
        let len = u32::from_le_bytes([head[0], head[1], head[2], head[3]]) as usize;
        let payload;
        (payload, rest) = after.split_at(len.min(after.len()));
        fixed.write_frame(payload).expect("writing to memory");
    }
    let _ = journal::decode_segment(&fixed.into_inner());
});
