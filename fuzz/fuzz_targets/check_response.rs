//! The response to an HTTP check, with the flaws that Go's client accepts.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    agent::fuzzing::read_check_response(bytes);
});
