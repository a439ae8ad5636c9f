//! Encryption of snapshots in the [age](https://age-encryption.org) format, which this program and age itself can decrypt.
//!
//! [`encrypt`] encrypts a stream, [`SnapshotReader`] reads a snapshot whether it is encrypted or not.
//! Only X25519 keys, the default of age-keygen, are supported: SSH keys include RSA, whose Rust implementation has an open
//! vulnerability, and hardware keys need age's plugins.

#![allow(deprecated, reason = "age prefers post-quantum keys, and operators have X25519 keys")]

use std::fmt;
use std::str::FromStr;

use age::x25519;
use zeroize::Zeroizing;

mod identities;
mod opened;
mod stream;
#[cfg(test)]
mod tests;

pub use age::secrecy::ExposeSecret;
pub use identities::{Identities, IdentitiesError};
pub use opened::{DecryptionError, SnapshotReader};
pub use stream::Sealer;
pub use stream::encrypt;

/// A recipient: the public key, `age1…`, that a snapshot is encrypted to.
#[derive(Clone, PartialEq, Eq)]
pub struct Recipient(x25519::Recipient);

/// Why a text isn't a supported recipient. The error doesn't quote the text, which may be a misplaced secret key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum InvalidRecipient {
    /// It is an identity, the secret key.
    #[error(
        "this is an identity, the secret key; use its recipient instead, which age-keygen -y prints"
    )]
    Identity,
    /// It is an SSH key.
    #[error("SSH keys are not supported; create a key with age-keygen")]
    Ssh,
    /// It is a recipient of a plugin or another unsupported type.
    #[error("unsupported type of recipient; create an X25519 key with age-keygen")]
    UnsupportedType,
    /// It isn't a recipient, or has a typing error.
    #[error("invalid recipient: expected age1 and 58 more letters and digits")]
    Malformed,
}

impl FromStr for Recipient {
    type Err = InvalidRecipient;

    fn from_str(text: &str) -> Result<Self, InvalidRecipient> {
        // age demands lower case.
        let lower = Zeroizing::new(text.trim().to_ascii_lowercase());
        lower.parse().map(Self).map_err(|_| {
            if lower.starts_with("age-secret-key-") || lower.starts_with("age-plugin-") {
                InvalidRecipient::Identity
            } else if lower.starts_with("ssh-") || lower.starts_with("ecdsa-") {
                InvalidRecipient::Ssh
            } else if is_other_type(&lower) {
                InvalidRecipient::UnsupportedType
            } else {
                InvalidRecipient::Malformed
            }
        })
    }
}

/// Returns whether this is `age1`, a type and another `1`. The data of a key never contains a `1`.
fn is_other_type(lower: &str) -> bool {
    lower.strip_prefix("age1").is_some_and(|rest| rest.contains('1'))
}

impl fmt::Display for Recipient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl fmt::Debug for Recipient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Recipient({self})")
    }
}
