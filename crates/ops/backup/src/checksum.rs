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

/// What the recorded checksums of an object say about its bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Integrity {
    /// They are those of an upload.
    Sound,
    /// No checksum of their upload was recorded.
    Unverified,
    /// They differ from their upload.
    Damaged,
}

impl Checksum {
    /// Returns the checksum of a snapshot, of which only the hash is recorded.
    pub fn of_hash(sha256: String) -> Self {
        Self { sha256, salt: String::new() }
    }

    /// Compares the checksum of stored bytes with those that were recorded of the object's uploads.
    pub fn compare(&self, recorded: &[Self]) -> Integrity {
        if recorded.iter().any(|upload| upload.has_hash_of(self)) {
            Integrity::Sound
        } else if recorded.iter().all(|upload| upload.is_of_another_upload(self)) {
            Integrity::Unverified
        } else {
            Integrity::Damaged
        }
    }

    /// Returns whether half of the digits agree. Other bytes give another hash altogether, whose digits agree like that less
    /// than once in 10^20 times. So a hash that is nearly the same was itself damaged where it is recorded.
    fn has_hash_of(&self, found: &Self) -> bool {
        let digits = self.sha256.bytes().zip(found.sha256.bytes());
        let equal = digits.filter(|(one, other)| one.eq_ignore_ascii_case(other)).count();
        equal >= found.sha256.len() / 2
    }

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
    fn is_of_another_upload(&self, other: &Self) -> bool {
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
        assert_eq!(sum(&one).compare(&[sum(&other)]), Integrity::Unverified);
        for at in 0..one.len() {
            let (mut flipped, mut zeroed) = (one.to_vec(), one.to_vec());
            flipped[at] ^= 1;
            zeroed[at..].fill(0);
            for damaged in [&flipped[..], &zeroed, &one[..at.min(40)]].map(sum) {
                let is_intact = damaged == sum(&one);
                let expected = if is_intact { Integrity::Sound } else { Integrity::Damaged };
                assert_eq!(damaged.compare(&[sum(&one)]), expected, "{at}");
            }
        }
    }
}
