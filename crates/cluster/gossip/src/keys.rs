//! Operations on the keyrings of all members.

use std::collections::BTreeSet;

use tokio::sync::oneshot;
use tokio::time::Instant;

use crate::handle::{KeyOperation, KeyReport};
use crate::id::Id;
use crate::keyring::{KeyChange, KeyChangeResult, Keyring};

/// Result of a key operation on one member.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct KeyResponse {
    /// The error; empty on success.
    pub(crate) error: String,
    /// The installed keys in base64, the primary one first, in response to [`KeyOperation::List`].
    pub(crate) keys: Vec<String>,
}

impl KeyResponse {
    fn refused(reason: &str) -> Self {
        Self { error: reason.to_owned(), keys: Vec::new() }
    }

    /// Converts the result of [`Network::change_keys`](crate::Network::change_keys).
    pub(crate) fn of_change(changed: Option<KeyChangeResult>) -> Self {
        match changed {
            Some(KeyChangeResult(Ok(()))) => Self::default(),
            Some(KeyChangeResult(Err(error))) => Self::refused(&error.to_string()),
            None => Self::refused("cannot start a thread to change the keyring"),
        }
    }
}

/// Runs a key operation on this member. Returns a [`KeyChange`] if the keyring file must be written first.
pub(crate) fn run(
    keyring: Option<&Keyring>,
    operation: &KeyOperation,
) -> Result<KeyResponse, KeyChange> {
    match (keyring, operation) {
        (None, KeyOperation::List) => {
            Ok(KeyResponse::refused("Keyring is empty (encryption not enabled)"))
        }
        (None, _) => Ok(KeyResponse::refused("No keyring to modify (encryption not enabled)")),
        (Some(keyring), KeyOperation::List) => {
            Ok(KeyResponse { keys: keyring.list_for_gossip(), error: String::new() })
        }
        (Some(keyring), operation) => {
            Err(KeyChange { keyring: keyring.clone(), operation: operation.clone() })
        }
    }
}

/// A key operation in progress on all members.
pub(crate) struct PendingKeyOperation {
    pub(crate) report: KeyReport,
    /// The members that have yet to respond.
    pub(crate) missing: BTreeSet<Id>,
    pub(crate) until: Instant,
    /// When the missing members are asked again.
    pub(crate) repeat_at: Instant,
    pub(crate) reply: oneshot::Sender<KeyReport>,
}

impl PendingKeyOperation {
    /// Counts a member's first response.
    pub(crate) fn count(&mut self, name: String, reply: KeyResponse) {
        if !self.missing.remove(&Id::of(&name)) {
            return;
        }
        self.report.responded += 1;
        if !reply.error.is_empty() {
            self.report.errors.insert(name, reply.error);
        }
        if let Some(primary) = reply.keys.first() {
            *self.report.primary_keys.entry(primary.clone()).or_default() += 1;
        }
        for key in reply.keys {
            *self.report.keys.entry(key).or_default() += 1;
        }
    }
}
