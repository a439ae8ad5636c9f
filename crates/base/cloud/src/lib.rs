//! Credentials for AWS, Google Cloud, Azure and Kubernetes, and HTTP requests to their services.
//!
//! Agent discovery and snapshot stores share these credential chains:
//! [`aws::Provider`], [`google::TokenSource`] and [`azure::ManagedIdentity`].
//! Every response has a size limit and every request a timeout. No secret appears in an error or in `Debug` output.
//!
//! Apache's `reqsign` signs requests and speaks the protocols of the sources. This crate chooses the source, because the
//! library's chains go on after a failure: a mistyped `AWS_PROFILE` would become the machine's role.

pub mod aws;
pub mod azure;
mod command;
mod credential_cache;
mod error;
pub mod google;
pub mod http;
pub mod kubernetes;
mod library;
pub mod proxy;
mod variables;
pub mod xml;

use std::fmt;
use std::path::Path;

pub use credential_cache::{CredentialCache, Expiring};
pub use error::{Error, Outlook};
pub use variables::{EnvLookup, Variables};

/// A secret string that `Debug` output hides.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Secret(String);

impl Secret {
    /// Wraps `text`.
    pub fn new(text: impl Into<String>) -> Self {
        Self(text.into())
    }

    /// Returns the secret in plain text.
    pub fn reveal(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("<hidden>")
    }
}

/// Reads a small text file of credentials, in any encoding that editors save.
///
/// # Errors
/// If the file can't be read, isn't a regular file, or is larger than 1 MiB.
pub fn read_file(path: &Path) -> std::io::Result<String> {
    let invalid = |error| std::io::Error::new(std::io::ErrorKind::InvalidData, error);
    Ok(wire::text::decode(&read_bytes(path)?).map_err(invalid)?.into_owned())
}

fn read_bytes(path: &Path) -> std::io::Result<Vec<u8>> {
    use std::io::{Error, ErrorKind, Read as _};
    const SIZE_MAX: u64 = 1 << 20;
    let file = std::fs::File::open(path)?;
    // Opening a pipe would block until it has a writer, and a device may have no end.
    if !file.metadata()?.is_file() {
        return Err(Error::new(ErrorKind::InvalidInput, "not a regular file"));
    }
    let mut bytes = Vec::new();
    if file.take(SIZE_MAX + 1).read_to_end(&mut bytes)? as u64 > SIZE_MAX {
        return Err(Error::new(ErrorKind::InvalidData, "larger than 1 MiB"));
    }
    Ok(bytes)
}

/// Returns whether `text` consists of visible ASCII characters, as keys and tokens do, and so can be a header value.
pub(crate) fn is_visible_ascii(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_graphic())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_secret_is_not_shown() {
        assert_eq!(format!("{:?}", Secret::new("abc")), "<hidden>");
    }
}
