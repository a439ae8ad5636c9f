//! EC2 `DescribeInstances` responses and errors.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| agent::fuzzing::read_ec2(bytes));
