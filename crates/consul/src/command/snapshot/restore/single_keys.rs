//! The dry run of `snapshot restore -kv-key`, which reads only those keys from the cluster.

use anyhow::{Context as _, Result, anyhow};
use client::{Client, KvPair, QueryOptions};
use model::{KvParts, RestorePart};
use snapshots::Difference;

use crate::backups::source::SnapshotCopy;
use crate::http;

/// Returns what the merge of `wanted`, an unencrypted snapshot with only these keys and no lock, would change.
pub(super) fn compare(
    client: &Client,
    options: &QueryOptions,
    keys: &[String],
    wanted: &SnapshotCopy,
    part: &RestorePart,
) -> Result<Difference> {
    let read = async {
        let mut present = Vec::new();
        for key in keys {
            present.extend(client.kv_get(key, options).await?.value);
        }
        Ok(present)
    };
    let present: Vec<KvPair> = http::block_on(read).context(http::QUERY_ERROR)?;
    let present = Vec::from_iter(present.iter().map(parts));
    snapshots::state_of_keys(&present)
        .and_then(|present| snapshots::diff_part(&present, || wanted.open(None), part, None))
        .map(|(difference, _)| difference)
        .map_err(|reason| anyhow!("This snapshot can't be restored: {reason}"))
}

/// The holder keeps its lock, so the session makes no difference.
fn parts(pair: &KvPair) -> KvParts<'_> {
    let KvPair { key, value, flags, lock_index, .. } = pair;
    let (key, flags, lock_index) = (key.as_bytes(), *flags, *lock_index);
    KvParts { key, value, flags, lock_index, session: None, create_index: 1, modify_index: 1 }
}
