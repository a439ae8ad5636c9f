//! ACL rules in HCL or JSON, and the policy compiled from them.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| acl::fuzzing::read_rules(bytes));
