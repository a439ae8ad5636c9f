//! Digests of snapshots, and the verification that a restore would load the same state.

use std::collections::BTreeMap;
use std::io::Read;

use data_encoding::HEXLOWER;
use state::archive::{
    Credentials, Header, Item, ItemVisitor, Loader, Record, RecordKind, StateError, TypeName,
    UnknownRecords, Verified, verify_each,
};
use state::diff::Fingerprints;
use wire::archive::{Contents, Meta};

use crate::fingerprints::{DigestBuilder, digest_of};
use crate::items::{SnapshotError, read_with_header};
use crate::pipe::{PipeReader, unpack};

/// The warning for a redacted snapshot.
pub(crate) const REDACTED: &str = "the snapshot is redacted, so its values and tokens are made up";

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
        f.write_str(&HEXLOWER.encode(&self.sum))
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
    digest_with(input, |_| {}, |_| {}).map(|(digest, _)| digest)
}

/// Like [`digest()`], and calls `each` with every object and `each_record` with every record. Returns the header too.
///
/// # Errors
/// As [`digest()`].
pub fn digest_with(
    input: impl Read,
    mut each: impl FnMut(Item<'_>) + Send,
    mut each_record: impl FnMut(Record<'_>) + Send,
) -> Result<(SnapshotDigest, Header), SnapshotError> {
    let (mut items, mut prints) = (ItemVisitor::default(), Fingerprints::default());
    let (Contents { meta, state_size }, header) = read_with_header(input, |record| {
        items.visit_record(&record, &mut |item| {
            each(item);
            prints.add(item);
        });
        each_record(record);
    })?;
    Ok((SnapshotDigest { meta, state_size, digest: digest_of(prints) }, header))
}

/// What a restore of a snapshot would load and leave out.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Verification {
    /// The archive's metadata, and the digest of the loaded state.
    pub loaded: SnapshotDigest,
    /// The number of records that are left out, by type.
    pub skipped: BTreeMap<TypeName, u64>,
    /// The objects that are left out, or that behave differently afterwards.
    pub warnings: Vec<String>,
    /// Its tokens, and where it comes from.
    pub credentials: Credentials,
    /// About the memory that its state takes on a server.
    pub memory_bytes: u64,
}

/// Loads an archive into an empty store, as a restore does, and returns the digest of the result.
///
/// # Errors
/// As [`verify`].
pub fn verify_restore(input: impl Read) -> Result<SnapshotDigest, SnapshotError> {
    verify(input).map(|verification| verification.loaded)
}

/// Verifies an archive with the code of a restore, and loads it into an empty store.
///
/// # Errors
/// If the archive can't be read, or a restore would reject it.
pub fn verify(input: impl Read) -> Result<Verification, SnapshotError> {
    verify_with(input, |_| {})
}

/// Like [`verify`], and calls `each` with every object.
///
/// # Errors
/// As [`verify`].
pub fn verify_with(
    input: impl Read,
    each: impl FnMut(Item<'_>) + Send,
) -> Result<Verification, SnapshotError> {
    verify_except(&[], input, each)
}

/// Like [`verify`], but only validates the keys, and so needs no memory for them. The digest leaves them out.
///
/// # Errors
/// As [`verify`].
pub fn verify_without_keys(input: impl Read) -> Result<Verification, SnapshotError> {
    let of_keys = [RecordKind::Kvs, RecordKind::Tombstone, RecordKind::ReplicatedKey];
    verify_except(&of_keys.map(RecordKind::byte), input, |_| {})
}

/// Verifies all records, and loads those whose type is not among the `unloaded`.
fn verify_except(
    unloaded: &[u8],
    input: impl Read,
    each: impl FnMut(Item<'_>) + Send,
) -> Result<Verification, SnapshotError> {
    let (contents, loaded) = unpack(input, |state| load_verified(state, unloaded, each));
    let Contents { meta, state_size } = contents?;
    meta.check_restorable(state_size).map_err(SnapshotError::state)?;
    let (verified, digest, credentials) = loaded.map_err(SnapshotError::state)?;
    let skipped = verified.skipped.into_iter().map(|(kind, stats)| (TypeName(kind), stats.count));
    Ok(Verification {
        loaded: SnapshotDigest { meta, state_size, digest },
        skipped: skipped.collect(),
        warnings: verified.warnings,
        memory_bytes: verified.memory_bytes,
        credentials: Credentials { provenance: verified.provenance, ..credentials },
    })
}

/// Loads an archive. Returns its state, its metadata and the digest of that state.
///
/// # Errors
/// If the archive is invalid or can't be read.
pub fn load(input: impl Read) -> Result<(state::View, Meta, Digest), SnapshotError> {
    let (contents, view) = unpack(input, |state| {
        state::archive::load(state, UnknownRecords::Skip, None).map(Loader::into_view)
    });
    let (meta, view) = (contents?.meta, view.map_err(SnapshotError::state)?);
    let digest = digest_of_view(&view);
    Ok((view, meta, digest))
}

fn digest_of_view(view: &state::View) -> Digest {
    let share = |is_first| {
        let mut sum = DigestBuilder::default();
        ItemVisitor::default().visit_share(view, is_first, &mut |item| sum.add(item));
        sum
    };
    std::thread::scope(|scope| {
        let second = scope.spawn(|| share(false));
        share(true).join(&wire::archive::pipe::join_thread(second)).finish()
    })
}

/// Returns the result of the verification, the digest of the store that loaded the records, and the tokens.
fn load_verified(
    state: &mut PipeReader,
    unloaded: &[u8],
    mut each: impl FnMut(Item<'_>),
) -> Result<(Verified, Digest, Credentials), StateError> {
    // The digest doesn't depend on the index that the catalog gets.
    let mut loader = Loader::new(1);
    let mut visitor = ItemVisitor::default();
    let (mut received, mut credentials) = (Fingerprints::default(), Credentials::default());
    let mut verified = verify_each(state, UnknownRecords::Skip, None, |kind, object| {
        if unloaded.contains(&kind) {
            return Ok(());
        }
        credentials.note(kind, object);
        loader.add_with(kind, object, |record| {
            visitor.visit_record(record, &mut |item| {
                each(item);
                received.add(item);
            });
        })
    })?;
    let (received, digest) = (digest_of(received), digest_of_view(&loader.into_view()));
    // A restore accepts such a snapshot: for example, a critical check ends a session that precedes it.
    if digest != received {
        verified.warnings.push(format!(
            "a restore loads another state than the records describe (digest {digest} instead of {received})"
        ));
    }
    if verified.provenance.is_redacted {
        verified.warnings.push(REDACTED.to_owned());
    }
    Ok((verified, digest, credentials))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::{archive_of_state, snapshot, sound};

    /// Returns why a restore rejects an archive, after checking that `inspect` and `verify` agree.
    fn fault(archive: &[u8]) -> Option<String> {
        let inspected = match crate::inspect(archive, &crate::Options::default()) {
            Ok(report) => report.fault.map(SnapshotError::State),
            Err(error) => Some(error.into()),
        };
        let inspected = inspected.map(|error| error.to_string());
        assert_eq!(verify(archive).err().map(|error| error.to_string()), inspected);
        assert_eq!(verify_without_keys(archive).err().map(|error| error.to_string()), inspected);
        inspected
    }

    #[test]
    fn verify_and_inspect_have_one_verdict() {
        let observed: serde_json::Value =
            serde_json::from_slice(&snapshot("edge/observed-0.7.1.json")).unwrap();
        for name in observed.as_object().unwrap().keys() {
            let fault = fault(&snapshot(&format!("edge/{name}.snap")));
            let is_refused = name.starts_with("crash-") && name != "crash-bad-template";
            assert!(fault.is_some() || !is_refused, "{name}");
        }
        let key = b"\x02\x81\xa3Key\xa1a";
        let with_key = |record: &[u8]| archive_of_state(&[record, key].concat());
        let defaults = with_key(b"\x41\xab\x0a\x07default\x30\x0a\x45\xa9\x0a\x07default");
        assert_eq!(fault(&defaults), None);
        let Verification { loaded, skipped, .. } = verify(&defaults[..]).unwrap();
        assert_eq!(skipped, [(TypeName(65), 1), (TypeName(69), 1)].into());
        assert_eq!(loaded.digest.counts, [("keys", 1)].into());
        for (record, cause) in [
            (&b"\x41\xa6\x0a\x04team"[..], "Namespace \"team\" needs Consul Enterprise"),
            (b"\x41\xaa\x0a\x08default2", "Namespace \"default2\""),
            (b"\x41\xa4\x0a\x07de", "Namespace \"\""),
            (b"\x45\xa4\x0a\x02eu", "Partition \"eu\""),
            (b"\x02\x82\xa3Key\xa1b\xa9Namespace\xa4team", "Namespace \"team\""),
            (b"\x40\x80", "Unrecognized msg type: [64]"),
            (b"\x01\x80", "Unrecognized msg type: [1]"),
        ] {
            let fault = fault(&with_key(record)).unwrap();
            assert!(fault.contains(cause), "{fault}");
        }
    }

    #[test]
    fn an_unreadable_header_has_no_digest() {
        use std::io::Write as _;

        use wire::archive::{Compression, Writer};

        // Its second key is a number.
        let state = b"\x82\xa9LastIndex\x04\x00\xc0";
        let meta = Meta { version: 1, size: state.len().try_into().unwrap(), ..Meta::default() };
        let mut writer = Writer::new(Vec::new(), &meta, 0, Compression::default()).unwrap();
        writer.write_all(state).unwrap();
        let archive = writer.finish().unwrap();
        let error = digest(&archive[..]).unwrap_err().to_string();
        assert!(error.contains("expected a string"), "{error}");
    }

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
            std::assert_matches!(
                verify_restore(&bytes[..bytes.len() - 1]),
                Err(SnapshotError::Archive(_)),
                "{name}"
            );
        }
    }
}
