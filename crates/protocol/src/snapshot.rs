//! The messages of a snapshot connection.

use serde::{Deserialize, Serialize};
use wire::compact::{DecodeError, EncodeError};

use crate::format::receive;
use crate::{Format, Hop, ReplyValue, RestoreOptions, RestoreSummary, SaveOptions, format1};

/// The first message on a snapshot connection.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum SnapshotRequest {
    /// Takes a snapshot. Answered by its [`Meta`](crate::Meta).
    Save(Hop, SaveOptions),
    /// Restores the snapshot that follows. Answered by a [`RestoreSummary`].
    Restore(Hop, RestoreOptions),
}

impl SnapshotRequest {
    /// Encodes it.
    ///
    /// # Errors
    /// If a value can't be encoded.
    pub fn encode(&self, format: Format) -> Result<Vec<u8>, EncodeError> {
        match (self, format) {
            (Self::Restore(hop, options), Format::One) => format1::restore::encode(*hop, options),
            _ => format.encode(self),
        }
    }

    /// Decodes it from either format.
    ///
    /// # Errors
    /// If the bytes are no such request.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        receive(bytes)
    }
}

impl ReplyValue for RestoreSummary {
    fn before_sending(&mut self, format: Format) {
        if format == Format::One {
            format1::restore::hide_warnings(self);
        }
    }

    fn after_receiving(&mut self, format: Format) {
        if format == Format::One {
            format1::restore::reveal_warnings(self);
        }
    }
}
