//! Regular expressions in RE2 syntax, from query templates and filters.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    match gocompat::re2::compile(bytes) {
        Ok(expression) => {
            let _ = expression.is_match(b"web-primary.eu-1");
        }
        Err(error) => {
            let _ = error.to_string();
        }
    }
});
