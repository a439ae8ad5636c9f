//! User-supplied text files in any encoding, and the PEM certificates and keys in them.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    match wire::text::decode(bytes) {
        Ok(text) => assert!(text.len() <= 2 * bytes.len()),
        Err(error) => drop(error.to_string()),
    }
    let _ = wire::pem::certificates(bytes);
    let _ = wire::pem::private_key(bytes);
});
