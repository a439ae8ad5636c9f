//! Requests and responses on gossip TCP streams.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    let _ = gossip::decode_stream(bytes);
});
