//! The text of a join token.
#![no_main]

libfuzzer_sys::fuzz_target!(|text: &str| {
    let _ = text.parse::<authority::join_token::Invitation>();
    // The checksum would keep the fuzzer from the decoder behind it.
    let _ = wire::compact::from_slice::<authority::join_token::Invitation>(text.as_bytes());
});
