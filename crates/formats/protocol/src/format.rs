//! The two formats of MessagePack.

use serde::Serialize;
use serde::de::DeserializeOwned;
use wire::compact::{self, DecodeError, EncodeError};

use crate::Call;

/// A format of messages, log entries and the rows of checkpoints. Both are MessagePack.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Format {
    /// A struct is an array. Stored data has it, so the order of fields never changes.
    One,
    /// A struct is a map from tags to fields. A tag is the field's name, or a number in the rows of long lists.
    Two,
}

impl Format {
    /// Returns the number in the header of a checkpoint.
    pub fn number(self) -> u8 {
        match self {
            Self::One => 1,
            Self::Two => 2,
        }
    }

    /// Returns the format with this number.
    pub fn from_number(number: u32) -> Option<Self> {
        [Self::One, Self::Two].into_iter().find(|it| u32::from(it.number()) == number)
    }

    /// Appends a value.
    ///
    /// # Errors
    /// If its `Serialize` fails.
    pub fn append(self, out: &mut Vec<u8>, value: &impl Serialize) -> Result<(), EncodeError> {
        match self {
            Self::One => compact::append(out, value),
            Self::Two => compact::write_tagged(out, value),
        }
    }

    pub(crate) fn encode(self, value: &impl Serialize) -> Result<Vec<u8>, EncodeError> {
        let mut out = Vec::with_capacity(256);
        self.append(&mut out, value).map(|()| out)
    }
}

/// Decodes a message, without the fields that this release doesn't know.
pub(crate) fn receive<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, DecodeError> {
    compact::from_slice_skipping(bytes)
}

impl Call {
    /// Encodes it. The caller has checked that the server has the request's level.
    ///
    /// # Errors
    /// If a value can't be encoded.
    pub fn encode(&self) -> Result<Vec<u8>, EncodeError> {
        Format::Two.encode(self)
    }

    /// Decodes it.
    ///
    /// # Errors
    /// If the bytes are no call, or have a kind of request that this release lacks.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        receive(bytes)
    }
}
