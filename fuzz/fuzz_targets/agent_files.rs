//! The agent's persisted services, checks and check states.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| agent::fuzzing::read_file(bytes));
