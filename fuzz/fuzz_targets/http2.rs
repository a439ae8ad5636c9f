//! The frames of an HTTP/2 client, through the admission of streams to a handler that echoes the body.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    http_server::serve_http2_frames(bytes);
});
