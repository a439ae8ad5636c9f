//! The messages of a snapshot connection.

use std::time::Duration;

use model::Index;
use model::history::{Cursor, Origin};
use serde::{Deserialize, Serialize};
use wire::compact::{DecodeError, EncodeError};

use crate::format::receive;
use crate::{Format, Hop, Meta, ReplyValue, RestoreOptions, RestoreSummary, SaveOptions};

/// The first message on a snapshot connection.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum SnapshotRequest {
    /// Takes a snapshot. Answered by [`Saved`].
    Save(Hop, SaveOptions),
    /// Restores the snapshot that follows. Answered by a [`RestoreSummary`].
    Restore(Hop, RestoreOptions),
}

impl SnapshotRequest {
    /// Encodes it.
    ///
    /// # Errors
    /// If a value can't be encoded.
    pub fn encode(&self) -> Result<Vec<u8>, EncodeError> {
        Format::Two.encode(self)
    }

    /// Decodes it.
    ///
    /// # Errors
    /// If the bytes are no such request.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        receive(bytes)
    }
}

/// The place of a snapshot in history.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotHistory {
    /// The cursor after the newest record that the snapshot contains. It names the timeline.
    pub cursor: Cursor,
    /// What started that timeline.
    pub origin: Origin,
}

/// The response that precedes a snapshot: the fields of its [`Meta`], and its place in history.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Saved {
    index: Index,
    last_contact: Duration,
    known_leader: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    history: Option<SnapshotHistory>,
}

impl Saved {
    /// Creates the response.
    pub fn new(meta: Meta, history: Option<SnapshotHistory>) -> Self {
        let Meta { index, last_contact, known_leader, is_filtered: _, is_old: _ } = meta;
        Self { index, last_contact, known_leader, history }
    }

    /// Returns the arguments of [`Self::new`].
    pub fn into_parts(self) -> (Meta, Option<SnapshotHistory>) {
        let Self { index, last_contact, known_leader, history } = self;
        (Meta { index, last_contact, known_leader, ..Meta::default() }, history)
    }
}

impl ReplyValue for Saved {}

impl ReplyValue for RestoreSummary {}
