//! Operations on the gossip keys of this member and of the others.

use bytes::Bytes;

use super::{Pool, Purpose};
use crate::handle::KeyOperation;
use crate::id::Id;
use crate::legacy::exchange::{KeyResponse, Request};

impl Pool {
    /// Encodes the response to another member's key operation.
    pub(crate) fn key_response(&mut self, answer: KeyResponse) -> Bytes {
        let answer = crate::legacy::exchange::Response::Keys(answer).encode();
        self.envelope.wrap(&answer, &mut self.rng)
    }

    /// Requests a key operation from a member.
    pub(crate) fn request_key_operation(&mut self, id: Id, operation: &KeyOperation, caller: u64) {
        if let Some(entry) = self.entries.get(&id) {
            let purpose = Purpose::Keys { caller, name: entry.record.name.clone() };
            self.request(
                entry.identity.address,
                &Request::Keys(operation.clone()).encode(),
                purpose,
            );
        }
    }
}
