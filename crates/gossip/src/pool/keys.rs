//! Operations on the gossip keys of this member and of the others.

use bytes::Bytes;

use super::{Pool, Purpose};
use crate::exchange::{KeyResponse, Request};
use crate::handle::KeyOperation;
use crate::keyring::KeyChange;

impl Pool {
    /// Runs a key operation on this member. Returns a [`KeyChange`] if the keyring file must be written first.
    pub(crate) fn handle_key_operation(
        &self,
        operation: &KeyOperation,
    ) -> Result<KeyResponse, KeyChange> {
        let refused =
            |reason: &str| KeyResponse { error: String::from(reason), ..KeyResponse::default() };
        match (&self.envelope.keyring, operation) {
            (None, KeyOperation::List) => Ok(refused("Keyring is empty (encryption not enabled)")),
            (None, _) => Ok(refused("No keyring to modify (encryption not enabled)")),
            (Some(keyring), KeyOperation::List) => {
                Ok(KeyResponse { keys: keyring.list(), ..KeyResponse::default() })
            }
            (Some(keyring), operation) => {
                Err(KeyChange { keyring: keyring.clone(), operation: operation.clone() })
            }
        }
    }

    /// Encodes the response to another member's key operation.
    pub(crate) fn key_response(&mut self, answer: KeyResponse) -> Bytes {
        let answer = crate::exchange::Response::Keys(answer).encode();
        self.envelope.wrap(&answer, &mut self.rng)
    }

    /// Requests a key operation from all other alive members, and returns their number.
    pub(crate) fn request_key_operation(&mut self, operation: &KeyOperation, caller: u64) -> usize {
        self.clocks.query += 1;
        let request = Request::Keys(operation.clone()).encode();
        for id in self.active.clone() {
            let Some(entry) = self.entries.get(&id) else {
                continue;
            };
            let purpose = Purpose::Keys { caller, name: entry.record.name.clone() };
            let to = entry.identity.address;
            self.request(to, &request, purpose);
        }
        self.active.len()
    }
}
