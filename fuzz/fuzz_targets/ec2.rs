//! EC2 `DescribeInstances` responses and errors.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| discovery::fuzzing::read_ec2(bytes));
