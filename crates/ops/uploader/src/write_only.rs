//! Rotation under the bucket policy of HashiCorp's manual, which permits listing, and writing and deleting snapshots, but no read
//! (<https://developer.hashicorp.com/consul/commands/snapshot/agent#s3-required-permissions>).
//!
//! Without notes and owner records nothing tells whose a snapshot is, or whether it precedes a loss. So this rotates by names alone,
//! as HashiCorp's agent does, and only where nothing else of a backup is in sight.

use backup::stores::{Inventory, Store, StoreError};
use backup::{Name, Retention};

/// Returns the snapshots that have expired before `saved`; `None` unless the store is such a bucket.
pub(super) async fn expired(
    store: &Store,
    retention: Retention,
    saved: Name,
) -> Result<Option<Vec<Name>>, StoreError> {
    let Inventory { snapshots, record, .. } = store.inventory().await?;
    let is_plain =
        record.is_none() && snapshots.iter().all(|it| !it.name.encrypted && !it.has_note);
    if !is_plain
        || !matches!(store.get(saved).await, Err(StoreError::AccessDenied { .. }))
        || !store.list_changes_after(None, 1).await?.is_empty()
    {
        return Ok(None);
    }
    let older = snapshots.iter().map(|it| it.name).filter(|it| *it < saved);
    Ok(Some(retention.expired(&Vec::from_iter(older.chain([saved])))))
}
