//! Datagrams and connections of memberlist and Serf, with their LZW.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| gossip::decode_any(bytes));
