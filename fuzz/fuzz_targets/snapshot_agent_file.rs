//! A configuration file of the snapshot agent.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    drop(consul::command::has_snapshot_agent_settings(bytes));
});
