//! Copies records from the journal into a change object, one page at a time.

use std::time::Duration;

use model::history::Cursor;

use super::Backup;
use super::purges::Purges;
use super::source::{After, Page, ReadError};
use crate::metrics;
use crate::take::{STORE_TIMEOUT, within};
use backup::history::{ChangeName, ChangeUpload, Written};
use backup::stores::StoreError;

/// The timeout of a step of a small upload. Later changes wait for it, so a new attempt beats a long wait.
const STEP_TIMEOUT: Duration = Duration::from_secs(15);

/// The number of bytes for which a step gets another second.
const BYTES_PER_SECOND: usize = 64 << 10;

/// Why an object wasn't stored.
#[derive(Debug, thiserror::Error)]
pub(super) enum CopyError {
    #[error("cannot read the changes: {0}")]
    Read(#[from] ReadError),
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error("a purge has removed versions that the store has")]
    Purged,
}

/// The contents of an object.
pub(super) struct Contents<'a> {
    pub(super) name: ChangeName,
    /// Its first pages, which were read already.
    pub(super) pages: &'a [&'a Page],
    /// Its last record.
    pub(super) end: Cursor,
    /// Whether it replaces objects, which may have versions that the servers have purged since.
    pub(super) is_replacement: bool,
}

/// Stores an object, and reads from the servers what its pages lack.
pub(super) async fn copy(
    backup: &Backup<'_>,
    position: usize,
    contents: Contents<'_>,
) -> Result<Written, CopyError> {
    let place = &backup.settings.destinations[position];
    crate::retired::check(backup.settings)?;
    let recipients = place.recipients(backup.settings);
    let begin = ChangeUpload::begin(&place.store, contents.name, &recipients);
    let mut upload = within(STEP_TIMEOUT, begin).await?;
    match fill(backup, position, &mut upload, &contents).await {
        Ok(bytes) => {
            let written = within(step_timeout(bytes), Box::pin(upload.publish())).await?;
            metrics::CHANGE_BYTES.increment(written.size);
            super::checksums::remember(backup, position, written.name, written.checksum.clone());
            Ok(written)
        }
        Err(error) => {
            let _ = tokio::time::timeout(STEP_TIMEOUT, upload.abort()).await;
            Err(error)
        }
    }
}

/// Writes all records, and returns their size. The store then has the markers of their purged ranges.
async fn fill(
    backup: &Backup<'_>,
    position: usize,
    upload: &mut ChangeUpload,
    contents: &Contents<'_>,
) -> Result<usize, CopyError> {
    let (mut after, mut bytes) = (After::Index(contents.name.timeline, contents.name.after), 0);
    let mut pages = contents.pages.iter();
    let mut purges = Purges::default();
    while after != After::Cursor(contents.end) {
        let read;
        let page = if let Some(page) = pages.next() {
            *page
        } else {
            read = backup.source.read_range(after, contents.name.last).await?;
            &read
        };
        if !page.purged.is_empty() && contents.is_replacement {
            return Err(CopyError::Purged);
        }
        page.purged.iter().for_each(|change| purges.add(change));
        if page.end.record.index == contents.name.last && page.end.record != contents.end.record {
            return Err(ReadError::Diverged.into());
        }
        bytes += page.records.len();
        within(step_timeout(bytes), upload.write(&page.records)).await?;
        after = After::Cursor(page.end);
    }
    let store = &backup.settings.destinations[position].store;
    Box::pin(purges.record(backup.source, store, contents.end)).await?;
    Ok(bytes)
}

/// Returns the timeout of a step after this many bytes, all of which a store may still have to send.
pub(super) fn step_timeout(bytes: usize) -> Duration {
    STEP_TIMEOUT + Duration::from_secs((bytes / BYTES_PER_SECOND) as u64)
}

/// Returns the timeout for reading or copying a whole object of this size.
pub(super) fn transfer_timeout(size: u64) -> Duration {
    STORE_TIMEOUT + step_timeout(usize::try_from(size).unwrap_or(usize::MAX))
}
