//! The hash of an object as it is stored, by which damage is found without a key.

use data_encoding::HEXLOWER;
use futures::TryStreamExt as _;
use wire::sha256::Hasher;

use crate::stores::{Content, StoreError};

/// How an encrypted object begins. The random public key of its upload follows (<https://c2sp.org/age>).
const AGE_HEADER: &str = "age-encryption.org/v1\n-> X25519 ";

/// The number of characters of that key that are kept.
const SALT_LENGTH: usize = 16;

/// What identifies the stored bytes of an object.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Checksum {
    /// Their SHA-256, in hexadecimal digits.
    pub sha256: String,
    /// The characters that tell this encryption from another one of the same content; empty if it has none.
    pub salt: String,
}

impl Checksum {
    /// Reads an object to its end. `key` names it in an error.
    ///
    /// # Errors
    /// If the download fails.
    pub async fn of(key: &str, mut content: Content) -> Result<Self, StoreError> {
        let mut sum = Checksummer::default();
        while let Some(piece) =
            content.try_next().await.map_err(|it| StoreError::of_content(key, it))?
        {
            sum.update(&piece);
        }
        Ok(sum.finish())
    }

    /// Returns whether the two are of different uploads. Two uploaders may store the same changes under one name, and each
    /// encrypts them with another key. Damage doesn't turn most of one key into another.
    pub fn is_of_another_upload(&self, other: &Self) -> bool {
        let pairs = self.salt.bytes().zip(other.salt.bytes());
        pairs.filter(|(one, other)| one != other).count() > SALT_LENGTH / 2
    }
}

/// Computes a [`Checksum`].
#[derive(Debug, Default)]
pub struct Checksummer {
    hash: Hasher,
    /// The first bytes, up to the end of the salt.
    start: Vec<u8>,
}

impl Checksummer {
    /// Adds the next bytes.
    pub fn update(&mut self, bytes: &[u8]) {
        self.hash.update(bytes);
        let lacking = AGE_HEADER.len() + SALT_LENGTH - self.start.len();
        self.start.extend(bytes.iter().take(lacking));
    }

    /// Returns the checksum of all bytes.
    pub fn finish(self) -> Checksum {
        let sha256 = HEXLOWER.encode(&self.hash.finish());
        let is_base64 = |it: &u8| it.is_ascii_alphanumeric() || b"+/".contains(it);
        let salt =
            self.start.strip_prefix(AGE_HEADER.as_bytes()).filter(|it| it.iter().all(is_base64));
        Checksum { sha256, salt: String::from_utf8_lossy(salt.unwrap_or_default()).into_owned() }
    }
}

#[cfg(test)]
mod tests {
    use snapshots::seal::Identities;

    use super::*;
    use crate::history::{ChangeName, ChangeWriter};

    fn sum(bytes: &[u8]) -> Checksum {
        let mut sum = Checksummer::default();
        bytes.chunks(7).for_each(|piece| sum.update(piece));
        sum.finish()
    }

    #[test]
    fn damage_is_not_taken_for_another_upload() {
        // FIPS 180-2, appendix B.1.
        assert!(sum(b"abc").sha256.starts_with("ba7816bf8f01cfea414140de5dae2223"));
        let name = ChangeName { encrypted: true, ..ChangeName::new(uuid::Uuid::nil(), 1, 2) };
        let keys = Identities::generate().recipients();
        let [one, other] =
            [(); 2].map(|()| ChangeWriter::new(name, &keys).unwrap().finish().unwrap());
        assert!(sum(&one).is_of_another_upload(&sum(&other)));
        for at in 0..one.len() {
            let (mut flipped, mut zeroed) = (one.to_vec(), one.to_vec());
            flipped[at] ^= 1;
            zeroed[at..].fill(0);
            for damaged in [&flipped[..], &zeroed, &one[..at.min(40)]].map(sum) {
                assert!(!damaged.is_of_another_upload(&sum(&one)), "{at}");
            }
        }
    }
}
