//! The accessors of tokens.
//!
//! A legacy token stores no accessor, as in HashiCorp's snapshots and in the data of release 0.0.0. Its accessor is a one-way hash of its secret
//! instead. So it is the same in every datacenter and after every restore, and never moves to another token.

use model::{ANONYMOUS, ANONYMOUS_ACCESSOR, AclToken, Uuid};
use sha2::{Digest, Sha256};

/// Separates this hash from others of the secret. It must never change.
const DOMAIN: &[u8] = b"consul token accessor:";

/// Returns the stored or derived accessor of a token.
pub(crate) fn accessor(token: &AclToken) -> Uuid {
    if token.id == ANONYMOUS {
        return ANONYMOUS_ACCESSOR;
    }
    if let Some(details) = &token.details {
        return details.accessor;
    }
    let hash = Sha256::new().chain_update(DOMAIN).chain_update(token.id.as_bytes()).finalize();
    Uuid::from_bytes(std::array::from_fn(|at| hash[at]))
}
