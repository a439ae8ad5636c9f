//! What a command or the snapshot agent shows to an agent: a token from a file or a login, and basic authentication.
//!
//! Start with [`token_source`], which keeps a token current.

pub mod client_env;
pub mod token_file;
pub mod token_source;
