//! Identities: the secret keys in files of age-keygen.

use std::fmt;
use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use age::secrecy::{ExposeSecret, SecretString};
use age::x25519;
use jiff::Timestamp;
use zeroize::Zeroizing;

use super::Recipient;

/// The maximum size of a file, enough for about three hundred identities with comments.
const SIZE_MAX: usize = 64 << 10;

/// The start of an identity, and its length: 32 bytes and a checksum in Bech32 (<https://c2sp.org/age>).
const START: &str = "AGE-SECRET-KEY-1";
const LENGTH: usize = START.len() + 58;

/// Secret keys that decrypt what was encrypted to their recipients. They are erased from memory when dropped.
#[derive(Clone)]
pub struct Identities(pub(super) Vec<x25519::Identity>);

/// Why identities can't be read. Errors contain line numbers, but never the contents of the file.
#[derive(Debug, thiserror::Error)]
pub enum IdentitiesError {
    /// The file can't be read.
    #[error("cannot be read: {0}")]
    Read(#[from] io::Error),
    /// The file is too large.
    #[error("larger than {SIZE_MAX} bytes, the maximum for a file of identities")]
    TooLong,
    /// The file has an unsupported text encoding.
    #[error(transparent)]
    Text(#[from] wire::text::TextError),
    /// The file is encrypted.
    #[error("protected by a passphrase; decrypt the file first with age -d")]
    PassphraseProtected,
    /// A line isn't an identity.
    #[error("line {line}: {reason}")]
    Line {
        /// The line number, from 1.
        line: usize,
        /// Why the line isn't an identity.
        reason: InvalidIdentity,
    },
    /// The file has no identities.
    #[error("no identity found; an identity begins with AGE-SECRET-KEY-1")]
    Empty,
}

/// Why a line isn't a supported identity.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum InvalidIdentity {
    /// It is a recipient, the public key.
    #[error("this is a recipient, the public key; an identity begins with AGE-SECRET-KEY-1")]
    Recipient,
    /// It is an SSH or TLS key.
    #[error("this is a key for another program; create an identity with age-keygen")]
    OtherProgram,
    /// It is an identity of a plugin or another unsupported type.
    #[error("unsupported type of identity; decrypt the snapshot with age")]
    UnsupportedType,
    /// It isn't an identity, or is incomplete.
    #[error("invalid or incomplete identity")]
    Damaged,
}

impl Identities {
    /// Reads the identities in a file of age-keygen, or in any other text, such as the export of a password manager.
    ///
    /// # Errors
    /// If the file can't be read or has no valid identities. The error doesn't contain the path.
    pub fn from_file(path: &Path) -> Result<Self, IdentitiesError> {
        Self::read(File::open(path)?)
    }

    /// Reads identities from any source.
    ///
    /// # Errors
    /// If it can't be read or has no valid identities.
    pub fn read(input: impl Read) -> Result<Self, IdentitiesError> {
        // Allocates the maximum at once: a growing buffer would leave copies of the secrets in memory.
        let mut bytes = Zeroizing::new(Vec::with_capacity(SIZE_MAX + 1));
        input.take(SIZE_MAX as u64 + 1).read_to_end(&mut bytes)?;
        if bytes.len() > SIZE_MAX {
            return Err(IdentitiesError::TooLong);
        }
        let text = Zeroizing::new(wire::text::decode_lossy(&bytes).into_owned());
        let is_protected = |start: &[u8]| text.as_bytes().starts_with(start);
        if is_protected(super::opened::MAGIC) || is_protected(super::opened::ARMOR) {
            return Err(IdentitiesError::PassphraseProtected);
        }
        let mut identities = Vec::new();
        let mut damage = None;
        for (index, line) in text.as_bytes().split(|byte| *byte == b'\n').enumerate() {
            let (line, before) = (line.trim_ascii(), identities.len());
            let fail = |reason| IdentitiesError::Line { line: index + 1, reason };
            for start in (0..line.len()).filter(|at| starts_with(&line[*at..], START)) {
                match identity(&line[start..]) {
                    Some(identity) => identities.push(identity),
                    // Its objects would be reported as encrypted to another key.
                    None if start == 0 => return Err(fail(InvalidIdentity::Damaged)),
                    None => damage = Some(fail(InvalidIdentity::Damaged)),
                }
            }
            if identities.len() == before && !line.is_empty() && !line.starts_with(b"#") {
                damage.get_or_insert_with(|| fail(diagnose(line)));
            }
        }
        if identities.is_empty() {
            // The encoding may be the cause.
            wire::text::decode(&bytes)?;
            return Err(damage.unwrap_or(IdentitiesError::Empty));
        }
        Ok(Self(identities))
    }

    /// Adds the identities of another file.
    #[must_use]
    pub fn and(mut self, more: Self) -> Self {
        self.0.extend(more.0);
        self
    }

    /// Generates an identity.
    pub fn generate() -> Self {
        Self(vec![x25519::Identity::generate()])
    }

    /// Returns the contents of an identity file as age-keygen writes it: comments with the creation time and the recipients, and the
    /// secret keys.
    pub fn to_file(&self, now: Timestamp) -> SecretString {
        let mut text = format!("# created: {now:.0}\n");
        for identity in &self.0 {
            text.push_str(&format!("# public key: {}\n", identity.to_public()));
            text.push_str(identity.to_string().expose_secret());
            text.push('\n');
        }
        text.into()
    }

    /// Returns the recipients of these identities.
    pub fn recipients(&self) -> Vec<Recipient> {
        self.0.iter().map(|it| Recipient(it.to_public())).collect()
    }
}

fn starts_with(text: &[u8], with: &str) -> bool {
    text.get(..with.len()).is_some_and(|start| start.eq_ignore_ascii_case(with.as_bytes()))
}

/// Parses the identity at the start of a text. age demands upper case.
fn identity(text: &[u8]) -> Option<x25519::Identity> {
    Zeroizing::new(std::str::from_utf8(text.get(..LENGTH)?).ok()?.to_ascii_uppercase()).parse().ok()
}

/// Says what a line without an identity is.
fn diagnose(line: &[u8]) -> InvalidIdentity {
    let starts = |with| starts_with(line, with);
    if starts("AGE-SECRET-KEY-") || starts("AGE-PLUGIN-") {
        InvalidIdentity::UnsupportedType
    } else if starts("age1") {
        InvalidIdentity::Recipient
    } else if starts("-----BEGIN") || starts("ssh-") {
        InvalidIdentity::OtherProgram
    } else {
        InvalidIdentity::Damaged
    }
}

impl fmt::Debug for Identities {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Recipients are public, and identify the keys.
        write!(f, "Identities of {:?}", self.recipients())
    }
}
