//! Raft messages, statements about generations, and a server's vote, membership and identity files.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    consensus::decode_message(bytes);
    consensus::decode_small(bytes);
    server::judge_statements(bytes, bytes);
});
