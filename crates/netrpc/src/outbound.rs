//! The client side of the connections to HashiCorp's servers.

mod connection;
mod errors;
mod pool;
pub(crate) mod snapshots;
mod status;

pub(crate) use self::pool::Pool;
pub use self::status::peers;
