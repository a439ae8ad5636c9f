//! Responses of the Docker Engine API to a Docker check.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| agent::fuzzing::read_docker(bytes));
