//! A cluster's certificate authority: keys and certificates, join tokens, the admission of nodes, and the files of an
//! agent that has joined.
//!
//! It opens no connection and reads no clock. `docs/internals/authority.md` explains the design.

pub mod addresses;
pub mod admin_token;
pub mod admission;
pub mod application;
mod barred;
pub mod certificates;
pub mod directory;
mod earlier;
pub mod gossip_keys;
pub mod join_token;
mod key;
pub mod meeting;
pub mod own_token;
pub mod renewal;
pub mod revocation;
pub mod roots;
pub mod secrets;
pub mod spiffe;
pub mod start;
#[cfg(test)]
mod tests;
pub mod tokens;

use model::Text;
use ring::rand::SystemRandom;

pub use key::PrivateKey;

/// Why a key or certificate can't be read or made, or an identity doesn't fit a start.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Error(String);

impl From<rcgen::Error> for Error {
    fn from(error: rcgen::Error) -> Self {
        Self(error.to_string())
    }
}

/// Returns the SHA-256 hash, by which keys and roots are identified.
pub fn hash(bytes: &[u8]) -> Text {
    ring::digest::digest(&ring::digest::SHA256, bytes).as_ref().into()
}

/// Returns the PEM form of a certificate or key.
pub fn pem(label: &str, der: &[u8]) -> String {
    let lines = der.chunks(48).map(|line| base64_simd::STANDARD.encode_to_string(line) + "\n");
    format!("-----BEGIN {label}-----\n{}-----END {label}-----\n", lines.collect::<String>())
}

/// Returns bytes from the system's generator, since a seeded one must not make secrets.
fn random<const N: usize>() -> [u8; N] {
    ring::rand::generate(&SystemRandom::new()).expect("the system has random numbers").expose()
}
