//! JWTs, their claims, key sets and public keys.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| login::fuzz(bytes));
