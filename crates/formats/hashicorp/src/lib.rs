//! HashiCorp's Go structs in MessagePack, as snapshots and the RPC of their agents carry them.
//!
//! A struct is a map with the names of its fields as keys. Unknown keys are skipped and missing ones are zero, so one
//! declaration serves all releases, in both directions. A row that both [forms](Form) have is declared with `table!`; see [`mod@table`].
//! A struct that only the RPC has is declared with [`records!`], in `netrpc` unless a type of `model` needs it.
//!
//! The bytes of the snapshot form must never change: restores put them into the log, and backups hash them.
//!
//! serde doesn't fit: Go's strings needn't be UTF-8, nil differs from empty, and the old MessagePack has no `str 8`.

pub mod acl;
pub mod acl_login;
pub mod catalog;
mod coordinate;
mod error;
mod form;
mod health;
pub mod kv;
pub mod query;
mod reader;
pub mod record;
mod rpc_only;
pub mod session;
pub mod table;
#[cfg(test)]
mod tests;
mod time;
mod value;
mod writer;

pub use error::{DecodeError, ITEMS_MAX, UuidError};
pub use form::Form;
pub use reader::{Decode, Keys, Reader, decode, decode_record};
pub use time::Time;
pub use value::{Value, non_empty, parse_saved_uuid};
pub use writer::{Encode, Writer, encode, encode_record};
