//! Digests of snapshots, and the verification that a restore would load the same state.

use std::collections::BTreeMap;
use std::io::Read;

use store::archive::{ItemVisitor, Loader, RecordFilter};
use store::diff::Fingerprints;
use wire::archive::{Contents, Meta};
use wire::msgpack::RecordReader;

use crate::fingerprints::{DigestBuilder, digest_of};
use crate::items::{SnapshotError, for_each_item};
use crate::pipe::{PipeReader, unpack};

/// A digest of a snapshot's state. It is the same for any two archives of the same state, whatever the order of their records.
///
/// Indexes aren't included, since a restore assigns new ones to nodes, services and checks.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Digest {
    /// The number of objects of each kind.
    pub counts: BTreeMap<&'static str, u64>,
    /// The sum of the hashes of all objects.
    pub sum: [u8; 16],
}

impl std::fmt::Display for Digest {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.sum.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

/// The metadata and the digest of a snapshot.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SnapshotDigest {
    /// The archive's metadata.
    pub meta: Meta,
    /// The size of the state, in bytes.
    pub state_size: u64,
    /// The digest of the state.
    pub digest: Digest,
}

/// Computes the digest of an archive without loading it.
///
/// # Errors
/// If the archive is invalid or can't be read.
pub fn digest(input: impl Read) -> Result<SnapshotDigest, SnapshotError> {
    let mut prints = Fingerprints::default();
    let Contents { meta, state_size } = for_each_item(input, |item| prints.add(item))?;
    Ok(SnapshotDigest { meta, state_size, digest: digest_of(prints) })
}

/// Loads an archive into an empty store, as a restore does, and returns the digest of the result.
///
/// # Errors
/// If the archive is invalid, can't be read or can't be loaded, or if the loaded state differs from the archive's.
pub fn verify_restore(input: impl Read) -> Result<SnapshotDigest, SnapshotError> {
    let (contents, loaded) = unpack(input, load);
    let Contents { meta, state_size } = contents?;
    meta.check_restorable(state_size).map_err(|error| SnapshotError::State(error.to_string()))?;
    let Loaded { received, digest } = loaded.map_err(SnapshotError::State)?;
    if received != digest {
        return Err(SnapshotError::DigestMismatch { received, digest });
    }
    Ok(SnapshotDigest { meta, state_size, digest })
}

/// The digests of the archive's records and of the store that loaded them.
struct Loaded {
    received: Digest,
    digest: Digest,
}

fn load(state: &mut PipeReader) -> Result<Loaded, String> {
    let mut reader = RecordReader::open(state).map_err(|error| error.to_string())?;
    // The digest doesn't depend on the index that the catalog gets.
    let mut loader = Loader::new(1);
    let mut visitor = ItemVisitor::default();
    let mut received = Fingerprints::default();
    let mut filter = RecordFilter::default();
    while let Some(record) = reader.next_record().map_err(|error| error.to_string())? {
        if filter.keeps(&record).map_err(|error| error.to_string())? {
            loader
                .add_with(record.kind, record.bytes, |record| {
                    visitor.visit_record(record, &mut |item| received.add(item));
                })
                .map_err(|error| error.to_string())?;
        }
    }
    let received = digest_of(received);
    let mut sum = DigestBuilder::default();
    visitor.visit_view(&loader.into_view(), &mut |item| sum.add(item));
    Ok(Loaded { received, digest: sum.finish() })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::sound;

    #[test]
    fn loaded_and_received_digests_match() {
        for (name, bytes) in sound() {
            let received = digest(&bytes[..]).unwrap();
            let loaded = verify_restore(&bytes[..]).unwrap();
            assert_eq!(received, loaded, "{name}");
        }
    }

    #[test]
    fn another_state_has_another_digest() {
        let mut seen = std::collections::BTreeMap::new();
        for (name, bytes) in sound() {
            let computed = digest(&bytes[..]).unwrap();
            if let Some(other) =
                seen.insert(computed.digest.sum, (name.clone(), computed.digest.counts.clone()))
            {
                assert_eq!(other.1, computed.digest.counts, "{name} and {}", other.0);
            }
        }
        assert!(seen.len() > 1);
    }

    #[test]
    fn truncated_or_rejected_archives_fail_verification() {
        for (name, bytes) in sound().into_iter().take(2) {
            assert!(
                matches!(verify_restore(&bytes[..bytes.len() - 1]), Err(SnapshotError::Archive(_))),
                "{name}"
            );
        }
    }
}
