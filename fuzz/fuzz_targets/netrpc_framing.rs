//! The messages of HashiCorp's calls, which have no length, and their headers.
#![no_main]

use netrpc::framing::{CallHeader, Splitter};

/// Returns the messages before the first error.
fn split(bytes: &[u8], piece: usize) -> Vec<Vec<u8>> {
    let (mut splitter, mut messages) = (Splitter::new(CallHeader::VALUES, 1024), Vec::new());
    for mut input in bytes.chunks(piece) {
        while !input.is_empty() {
            let Ok(message) = splitter.push(&mut input) else { return messages };
            assert!(splitter.buffered() <= 1024);
            if let Some(message) = message {
                if let Ok((header, body)) = CallHeader::split(message.clone()) {
                    let response = header.clone().respond(Ok(body.to_vec())).into_bytes();
                    let (again, same) = CallHeader::split(response.into()).expect("it is a header");
                    assert_eq!(
                        (again.method, again.sequence, same),
                        (header.method, header.sequence, body)
                    );
                }
                messages.push(message.to_vec());
            }
        }
    }
    messages
}

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    let messages = split(bytes, usize::MAX);
    assert!(bytes.starts_with(&messages.concat()));
    assert_eq!(split(bytes, 3), messages, "the pieces don't matter");
});
