//! The DNS interface of the catalog.
//!
//! A question about the domain is answered from a read through [`rpc::Cluster`], which equal questions of one burst share. The servers decide which instances are healthy enough to be returned.
//! While no server answers, that read gets the agent's [copies](rpc::copies), and the answer is marked as stale.
//! Questions about other names are forwarded to the recursors.
//!
//! Start with [`Listener`] and its [`Config`], then follow a request: `server.rs` receives it, `message.rs` decodes it, `lookup.rs` parses the name, `resolver.rs` reads from the catalog, `answer.rs` builds the records, and `message.rs` encodes them.
//! A new form of names is a variant of `Lookup` in `lookup.rs`; the compiler points to the other places.

mod answer;
mod config;
mod datagrams;
mod found;
mod lookup;
mod message;
mod name;
mod node_cache;
mod recurse;
mod resolver;
mod server;
mod timings;
mod zone;

pub use config::{Config, SoaTimes};
pub use server::{Listener, Responder, TokenSource};

/// Entry points for the fuzz targets only.
#[doc(hidden)]
pub mod fuzzing {
    use crate::message::{self, Decoded, EncodeOptions, MESSAGE_MAX, Message, ResponseCode};
    use crate::name::Name;

    /// Decodes a message, as from a client and as from a recursor, and encodes an answer.
    ///
    /// # Panics
    /// If an encoded message doesn't decode to the same question.
    pub fn read_message(bytes: &[u8]) {
        message::decode_answers(bytes);
        let Decoded::Request(request) = message::decode(bytes) else {
            return;
        };
        let options = EncodeOptions { recursion_available: true, compression: true };
        let message = Message::new(ResponseCode::NoError);
        let answer = message::encode(&request, message, options, MESSAGE_MAX);
        assert!(answer.len() <= message::UDP_PAYLOAD_DEFAULT, "a question alone is short");
        if let Some(question) = &request.question {
            let encoded = message::encode_request(&request, question, 1232);
            let again = message::decode(&encoded);
            std::assert_matches!(
                again,
                Decoded::Request(again) if again.question == request.question
            );
        }
    }

    /// Parses a name and what it asks for.
    ///
    /// # Panics
    /// If a parsed name is too long, or isn't in the zone that was appended.
    pub fn read_name(text: &[u8]) {
        for domain in ["consul.", "my.test.", "."] {
            let domain = Name::parse(domain.as_bytes()).expect("the domain is valid");
            if let Some(name) = Name::parse(text) {
                assert!(name.wire().len() <= 255, "names are bounded");
                crate::lookup::parse(&name, &domain);
            }
            if let Some(name) = Name::from_labels(text.split(|byte| *byte == 0), Some(&domain)) {
                assert!(name.is_in(&domain), "the domain was appended");
                crate::lookup::parse(&name, &domain);
            }
        }
    }
}
