//! Verifies a stored snapshot: reads it back, decrypts and loads it, and compares the result with what was received.

use std::collections::BTreeSet;
use std::io::{self, Read};
use std::sync::Arc;

use futures::StreamExt;
use tokio::time::timeout;

use super::save::Fresh;
use super::take::{STORE_TIMEOUT, Taken, within};
use super::{Outcome, VerifyMode};
use backup::Name;
use backup::stores::{Content, Store, StoreError};
use snapshots::StreamVerifier;
use snapshots::seal::{Identities, SnapshotReader};
use snapshots::{ArchiveError, SnapshotDigest, SnapshotError, verify_restore};

/// Verifies a stored snapshot.
pub(super) async fn verify(store: &Arc<Store>, fresh: &Fresh, checking: VerifyMode) -> Outcome {
    let (identities, taken) = (fresh.identities.clone(), Arc::clone(&fresh.taken));
    let work = move |read: Box<dyn Read + Send>| load(read, identities.as_ref(), &taken, checking);
    let (place, name, sent) = (store.describe(), fresh.name, fresh.taken.size);
    let mismatch = match read_stored(store, name, checking, work).await {
        // If the download was interrupted, the snapshot may still be valid.
        Err(error) => return Outcome::Unverified(format!("{place}: {error}")),
        Ok((Err(error), _)) => Some(format!("can't be restored: {error}")),
        Ok((Ok(loaded), size)) => difference(&fresh.taken.received, &loaded)
            .or_else(|| (size != sent).then(|| format!("has {size} bytes, but {sent} were sent"))),
    };
    mismatch.map_or(Outcome::Verified, |it| Outcome::Invalid(format!("{place}: {name} {it}")))
}

/// Downloads a snapshot into `work`. Returns its result and the number of bytes.
pub(super) async fn read_stored<T: Send + 'static>(
    store: &Arc<Store>,
    name: Name,
    checking: VerifyMode,
    work: impl FnOnce(Box<dyn Read + Send>) -> T + Send + 'static,
) -> Result<(T, u64), StoreError> {
    let stored = within(STORE_TIMEOUT, store.get(name)).await?;
    let (verifier, mut content) = StreamVerifier::tee(checking, work, stored);
    let arrived = drain(&mut content).await;
    drop(content);
    let verdict = verifier.await;
    Ok((
        verdict,
        arrived.map_err(|it| StoreError::failed(format_args!("cannot download {name}"), it))?,
    ))
}

/// Reads the whole stream and returns its length.
async fn drain(content: &mut Content) -> io::Result<u64> {
    let mut size = 0;
    loop {
        let piece = timeout(STORE_TIMEOUT, content.next()).await;
        match piece.map_err(|_| io::Error::other("the download stalled"))?.transpose()? {
            Some(piece) => size += piece.len() as u64,
            None => return Ok(size),
        }
    }
}

fn load(
    mut input: impl Read,
    identities: Option<&Identities>,
    taken: &Taken,
    checking: VerifyMode,
) -> Result<SnapshotDigest, SnapshotError> {
    let check = |input: &mut dyn Read| match checking {
        // Each record of these bytes was checked when they arrived.
        VerifyMode::Streamed => match wire::sha256::Reader::new(input).finish() {
            Ok(found) if Some(found) == taken.hash => Ok(taken.received.clone()),
            Ok(_) => {
                Err(ArchiveError::Source(io::Error::other("it differs from what was sent")).into())
            }
            Err(error) => Err(ArchiveError::Source(error).into()),
        },
        VerifyMode::Thread | VerifyMode::Inline => verify_restore(input),
    };
    match identities {
        None => check(&mut input),
        Some(_) => {
            check(&mut SnapshotReader::new(input, identities).map_err(SnapshotError::state)?)
        }
    }
}

/// Describes how the loaded state differs from what was received.
fn difference(received: &SnapshotDigest, loaded: &SnapshotDigest) -> Option<String> {
    if received.meta != loaded.meta || received.state_size != loaded.state_size {
        let (index, found) = (received.meta.index, loaded.meta.index);
        let text =
            format!("is a different snapshot: it has index {found}, but index {index} was sent");
        return Some(text);
    }
    if received.digest == loaded.digest {
        return None;
    }
    let kinds: BTreeSet<&str> =
        (received.digest.counts.keys()).chain(loaded.digest.counts.keys()).copied().collect();
    let count = |snapshot_digest: &SnapshotDigest, kind: &str| {
        let count = snapshot_digest.digest.counts.get(kind);
        count.copied().unwrap_or_default()
    };
    let differing: Vec<String> = (kinds.into_iter())
        .filter(|kind| count(received, kind) != count(loaded, kind))
        .map(|kind| format!("{} {kind} of {}", count(loaded, kind), count(received, kind)))
        .collect();
    Some(if differing.is_empty() {
        "has a different state than was received".to_owned()
    } else {
        format!("has a different state: {}", differing.join(", "))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use snapshots::digest;
    use snapshots::fixtures::sound;

    #[test]
    fn describes_digest_differences() {
        let mut digests = sound();
        let one = digest(&digests.remove(0).1[..]).unwrap();
        assert_eq!(difference(&one, &one), None);
        let mut other = one.clone();
        other.digest.sum[0] ^= 1;
        let text = "has a different state than was received";
        assert_eq!(difference(&one, &other).as_deref(), Some(text));
        let (&kind, &count) = one.digest.counts.iter().next().unwrap();
        other.digest.counts.insert(kind, count + 1);
        other.digest.counts.insert("zebras", 1);
        let text = format!("has a different state: {} {kind} of {count}, 1 zebras of 0", count + 1);
        assert_eq!(difference(&one, &other), Some(text));
        other.meta.index += 1;
        assert!(difference(&one, &other).unwrap().contains("a different snapshot"));
    }
}
