//! Requests and responses between members, which reach most types of the compact encoding.
#![no_main]

use rpc::{Envelope, Hop, Request, Response, ServerError};
use wire::compact::{from_slice, to_vec};

/// Decodes a message. A member must be able to forward what it accepts.
macro_rules! round_trip {
    ($bytes:expr, $message:ty) => {
        match from_slice::<$message>($bytes) {
            Ok(message) => {
                let written = to_vec(&message).expect("a decoded message encodes");
                let _ = from_slice::<$message>(&written).expect("the encoded value decodes");
            }
            Err(error) => drop(error.to_string()),
        }
    };
}

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    round_trip!(bytes, (Hop, Request));
    round_trip!(bytes, (Hop, Request, Envelope));
    round_trip!(bytes, Result<Response, ServerError>);
});
