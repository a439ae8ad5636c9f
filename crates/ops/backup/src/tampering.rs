//! Finds what no uploader does in the versions of a bucket, so that an error can name the way back.

use std::ops::ControlFlow;
use std::time::Duration;

use jiff::Timestamp;
use storage::{Query, Version};

use crate::history::ChangeName;
use crate::location::EnvLookup;
use crate::stores::{S3, StoreError, Timeouts};
use crate::{Name, RecordName};

/// The most change objects that are looked at.
const CHANGES_MAX: usize = 20_000;

/// The first sign that others have changed a store.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Tampering {
    /// When the object was overwritten or deleted.
    pub at: Timestamp,
    /// Its key.
    pub key: String,
}

/// Looks for an object that was overwritten, and for the deletion of the newest snapshot. It repeats no request.
///
/// # Errors
/// If the versions can't be listed.
pub async fn find_tampering(
    bucket: &S3,
    environment: EnvLookup<'_>,
) -> Result<Option<Tampering>, StoreError> {
    let timeouts = Timeouts { retry_period: Duration::ZERO, ..Timeouts::default() };
    let store = bucket.open_versioned(environment, timeouts)?;
    let sign = |it: &Version| Tampering { at: it.stored_at, key: it.key.clone() };
    let (mut signs, mut newest) = (Vec::new(), None);
    let select = |key: &str| key.parse::<Name>().is_ok() || RecordName::parse(key).is_some();
    let top =
        Query { subject: "the snapshots", folder: "", after: String::new(), limit: 0, select };
    let examine = |versions: &[Version]| {
        signs.extend(overwrite(versions).map(sign));
        if let Some(current) =
            versions.first().filter(|_| versions.iter().any(|it| it.size.is_some()))
        {
            let deletion = current.size.is_none().then(|| sign(current));
            newest = newest.take().max(current.key.parse::<Name>().ok().map(|it| (it, deletion)));
        }
        ControlFlow::Continue(())
    };
    store.scan(&top, examine).await?;
    signs.extend(newest.and_then(|(_, deletion)| deletion));
    // Two uploaders may store the same changes, so these count only if nothing else is found.
    if signs.is_empty() {
        let select = |key: &str| key.parse::<ChangeName>().is_ok();
        let (changes, mut left) =
            (Query { subject: "the changes", folder: "changes/", select, ..top }, CHANGES_MAX);
        let examine = |versions: &[Version]| {
            signs.extend(overwrite(versions).map(sign));
            left -= 1;
            if left == 0 { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        };
        store.scan(&changes, examine).await?;
    }
    Ok(signs.into_iter().min())
}

/// Returns the first version that has replaced the original content, unless that is back.
fn overwrite(newest_first: &[Version]) -> Option<&Version> {
    let mut contents = newest_first.iter().rev().filter(|it| it.size.is_some());
    let original = contents.next()?;
    let differs = |it: &&Version| (it.size, &it.tag) != (original.size, &original.tag);
    contents.find(differs).filter(|_| newest_first.first().is_some_and(|it| differs(&it)))
}
