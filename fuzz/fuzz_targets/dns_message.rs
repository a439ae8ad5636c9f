//! DNS queries from clients and responses from recursors.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| dns::fuzzing::read_message(bytes));
