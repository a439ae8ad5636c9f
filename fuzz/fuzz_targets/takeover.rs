//! A takeover's ticket, its plan with the steps that follow from it, and the Raft statistics of HashiCorp's servers.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    takeover::fuzz(bytes);
});
