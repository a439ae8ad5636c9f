//! A configuration file of the snapshot agent.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    // Input that begins with a brace is read as JSON.
    drop(config::snapshot_agent::decode(bytes, config::Format::Hcl));
});
