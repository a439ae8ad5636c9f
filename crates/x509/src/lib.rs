//! Certificate verification for all TLS connections (members, HTTPS, checks, the client library, clouds), with readable errors.
//!
//! Chains are verified by rustls, with one more rule: a certificate that is itself trusted is accepted, even if it is a CA
//! certificate (`CA:TRUE`), as a plain `openssl req -x509` makes it. OpenSSL and Go do the same.
//! Every error has the subject of the certificate, the reason and the remedy; [`reason`] returns its text.

mod authorities;
mod certificate;
mod rejection;
#[cfg(test)]
mod tests;
mod verifier;

use std::sync::Arc;

use rustls::crypto::CryptoProvider;

pub use authorities::Authorities;
pub use certificate::{Certificate, Purpose};
pub use rejection::{explain, io_reason, reason};
pub use verifier::{ClientVerifier, ExpectedName, InsecureServerVerifier, ServerVerifier};

/// Returns the cryptography provider that all TLS configurations of this program use.
pub fn provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}
