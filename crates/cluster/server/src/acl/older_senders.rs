//! What client agents of 0.4.0 need. It goes with release 0.7.0.

use model::{Error, Operation};
use protocol::FeatureLevel;

/// Words the denial of an operation for its sender. Such agents leave the original's text for the keyring to the server.
pub(crate) fn word_denial(operation: &Operation, error: Error) -> Error {
    match operation {
        Operation::Keyring(verb) | Operation::PoolKeyring { verb, .. }
            if rpc::sender_level() < FeatureLevel::Six =>
        {
            verb.original_denial(error)
        }
        _ => error,
    }
}
