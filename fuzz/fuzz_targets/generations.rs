//! The statements of two servers about their generations, each judged by the other, and a generation's gossip tag.
#![no_main]

use protocol::{GenerationTag, ServerCall};

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    // Each statement begins with the same prefix.
    let second =
        (0..bytes.len()).rfind(|at| ServerCall::of(&bytes[*at..]) == Some(ServerCall::Generation));
    let (one, other) = bytes.split_at(second.unwrap_or(0));
    server::judge_statements(one, other);
    server::judge_statements(other, one);
    if let Some(tag) = GenerationTag::parse(&String::from_utf8_lossy(bytes)) {
        assert_eq!(GenerationTag::parse(&tag.to_string()), Some(tag));
    }
});
