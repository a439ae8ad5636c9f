//! The requests and responses of HashiCorp's RPC, and the certificates and requests for them that these carry.
#![no_main]

static KEY: std::sync::LazyLock<authority::PrivateKey> =
    std::sync::LazyLock::new(authority::PrivateKey::generate);

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    netrpc::codec::fuzzing::fuzz(bytes);
    let pem = authority::pem("CERTIFICATE REQUEST", bytes);
    let chain = authority::pem("CERTIFICATE", bytes);
    let _ = authority::spiffe::accept(&chain, &chain, &KEY);
    if authority::spiffe::parse_request(pem.as_bytes(), &model::Text::default()).is_ok() {
        let _ = authority::spiffe::verify_request(pem.as_bytes());
    }
});
