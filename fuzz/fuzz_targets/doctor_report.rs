//! A server's report for the doctor: its request, its decoding, and the rules that judge it.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    examiner::diagnose_report(bytes);
});
