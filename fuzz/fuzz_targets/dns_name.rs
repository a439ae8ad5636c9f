//! The parser of query names.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| dns::fuzzing::read_name(bytes));
