//! The file with the copies of DNS answers.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| rpc::copies::fuzz(bytes));
