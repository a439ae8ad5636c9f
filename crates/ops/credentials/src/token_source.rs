//! The token of everything that runs long: the snapshot agent, `watch`, `lock`, `monitor` and `history follow`.
//!
//! Such a process outlives its token, so it reads its file again, or logs in again.

mod file;
mod login;

use std::sync::Arc;

use client::Client;

pub use self::login::{Bearer, Login};
use crate::token_file;

/// Where a process gets its next token.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Origin {
    /// Nowhere: it was given the token itself, or none.
    Fixed,
    /// From the file with this path, which the client's token was read from.
    File(String),
    /// From a login. The client has no token of its own.
    Login(Login),
}

impl Origin {
    /// Returns the origin of a token that was read from `path`, which is empty if it was given itself.
    pub fn of_file(path: &str) -> Self {
        if !path.is_empty() && token_file::can_be_read_again(path) {
            Self::File(path.to_owned())
        } else {
            Self::Fixed
        }
    }

    /// Makes a client take its tokens from here. End its use with [`Client::close_token_source`].
    pub fn attach(&self, client: Client) -> Client {
        match self {
            Self::Fixed => client,
            Self::File(path) => {
                let source = file::FileSource::new(path.clone(), client.token().to_owned());
                client.with_token_source(Arc::new(source))
            }
            Self::Login(settings) => {
                let source = login::LoginSource::new(settings.clone(), client.clone());
                client.with_token_source(Arc::new(source))
            }
        }
    }
}

#[cfg(test)]
mod tests;
