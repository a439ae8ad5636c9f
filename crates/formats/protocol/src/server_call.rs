//! The calls that share the connection of the log with Raft's messages.
//!
//! That connection needs neither a leader nor a token, and only servers have it. Each call begins with a zero and its
//! name. A message of Raft begins with its version, which is never 0.

use serde::Serialize;
use serde::de::DeserializeOwned;

/// What a message on the connection of the log asks for, if it isn't Raft's.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ServerCall {
    /// The server's statement about its generation. The caller's own may follow.
    Generation,
    /// A trial of the store that follows.
    StoreTrial,
    /// The server's tests of the stores. The leader's verdict follows.
    StoreTests,
    /// Records of history that the caller lacks.
    History,
    /// The server's report for the doctor. The caller's name follows.
    Report,
    /// A question of a server that has lost its leader.
    Recovery,
}

impl ServerCall {
    const ALL: [Self; 6] = [
        Self::Generation,
        Self::StoreTrial,
        Self::StoreTests,
        Self::History,
        Self::Report,
        Self::Recovery,
    ];

    /// Returns the call that a message makes; `None` for a message of Raft.
    pub fn of(message: &[u8]) -> Option<Self> {
        Self::ALL.into_iter().find(|call| message.starts_with(call.prefix()))
    }

    /// Returns the bytes with which its messages begin.
    pub const fn prefix(self) -> &'static [u8] {
        match self {
            Self::Generation => b"\0generation",
            Self::StoreTrial => b"\0backups?trial\0",
            Self::StoreTests => b"\0backups?tests\0",
            Self::History => b"\0history",
            Self::Report => b"\0report",
            Self::Recovery => b"\0recovery",
        }
    }

    /// Returns a message of this call with a text.
    pub fn with_text(self, text: &str) -> Vec<u8> {
        [self.prefix(), text.as_bytes()].concat()
    }

    /// Returns what follows the prefix; `None` if the message is not of this call.
    pub fn body(self, message: &[u8]) -> Option<&[u8]> {
        message.strip_prefix(self.prefix())
    }

    /// Returns a message of this call with a value.
    ///
    /// # Panics
    /// If the value has a field that can't be encoded.
    pub fn encode(self, value: &impl Serialize) -> Vec<u8> {
        let mut message = self.prefix().to_vec();
        wire::compact::write_tagged(&mut message, value).expect("a call has only plain fields");
        message
    }

    /// Returns the value in a message of this call; `None` if it is malformed, or has more than `size_max` bytes.
    pub fn decode<T: DeserializeOwned>(self, message: &[u8], size_max: usize) -> Option<T> {
        let body = self.body(message)?;
        if body.len() > size_max {
            return None;
        }
        wire::compact::from_slice_skipping(body).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn calls_have_the_bytes_of_0_7_0() {
        let cases: [(&[u8], _); 7] = [
            (b"\0generation", Some(ServerCall::Generation)),
            (b"\0backups?trial\0/store", Some(ServerCall::StoreTrial)),
            (b"\0backups?tests\0\x80", Some(ServerCall::StoreTests)),
            (b"\0history\x80", Some(ServerCall::History)),
            (b"\0reports1", Some(ServerCall::Report)),
            (b"\x01history", None),
            (b"", None),
        ];
        for (message, call) in cases {
            assert_eq!(ServerCall::of(message), call, "{}", message.escape_ascii());
        }
    }

    #[test]
    fn a_value_is_decoded_only_by_its_call_and_within_the_limit() {
        let message = ServerCall::History.encode(&"abc");
        assert_eq!(ServerCall::History.decode(&message, 4), Some("abc".to_owned()));
        assert_eq!(ServerCall::History.decode::<String>(&message, 3), None);
        assert_eq!(ServerCall::Report.decode::<String>(&message, 4), None);
    }
}
