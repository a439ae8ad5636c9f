//! The errors of decoding.

use model::Text;

/// The maximum length of a list or map in a snapshot's record.
///
/// Each item needs several times more memory than its encoding, so a record of many empty items could exhaust the memory.
pub const ITEMS_MAX: u32 = 65_536;

/// Why a body or a record can't be decoded.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    /// It is not MessagePack, or a value has another type.
    #[error("{0}")]
    Format(#[from] wire::msgpack::DecodeError),
    /// A value is invalid. The text doesn't quote it, since it may be a secret.
    #[error("invalid {0}")]
    Invalid(&'static str),
    /// The lists of a body would take far more memory than it has bytes.
    #[error("too many empty elements")]
    TooManyElements,
    /// The list or map with this name in a record exceeds [`ITEMS_MAX`].
    #[error("more than {ITEMS_MAX} items in {0}")]
    TooManyItems(&'static str),
    /// An id in an ACL record is not a UUID.
    #[error("{0}")]
    BadId(UuidError),
    /// A link to a policy or role in a record has no id.
    #[error("a link has no id")]
    NoId,
    /// An ACL record belongs to another namespace or partition than the default one.
    #[error("{key} {scope:?} needs Consul Enterprise")]
    Enterprise {
        /// `Namespace` or `Partition`.
        key: Text,
        /// Its name.
        scope: Text,
    },
}

/// The error of parsing a UUID in a snapshot.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum UuidError {
    /// The text doesn't have 36 characters.
    #[error("UUID must be 36 characters")]
    Length,
    /// The text has 36 characters but isn't a UUID.
    #[error("Invalid UUID")]
    Form,
}
