//! The requests and responses of HashiCorp's RPC, and the certificate request in one of them.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    netrpc::codec::fuzzing::fuzz(bytes);
    let pem = authority::pem("CERTIFICATE REQUEST", bytes);
    if authority::spiffe::parse_request(pem.as_bytes(), &model::Text::default()).is_ok() {
        let _ = authority::spiffe::verify_request(pem.as_bytes());
    }
});
