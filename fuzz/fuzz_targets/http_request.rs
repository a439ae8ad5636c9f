//! A raw HTTP request: headers, body framing, path and query parameters.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| api::decode_request(bytes));
