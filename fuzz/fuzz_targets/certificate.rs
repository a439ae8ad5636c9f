//! X.509 certificates from an untrusted peer.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    let _ = tls::Certificate::read(bytes);
});
