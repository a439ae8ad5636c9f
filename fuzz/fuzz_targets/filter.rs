//! Filter expressions, compiled and evaluated.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| api::evaluate_filter(bytes));
