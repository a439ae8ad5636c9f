//! The YAML of a kubeconfig file, whose aliases must not expand without a bound.
#![no_main]

libfuzzer_sys::fuzz_target!(|text: &str| {
    fuzz::bounded("parsing", || cloud::kubernetes::fuzz(text));
});
