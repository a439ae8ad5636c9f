//! Removes objects from a store that may refuse, with few requests if it refuses all.

use futures::future::{BoxFuture, join_all};

use super::take::{STORE_TIMEOUT, within};
use backup::stores::StoreError;

/// The number of refused batches in a row after which objects are skipped.
const REFUSALS_MAX: u32 = 16;

/// Removes `count` objects, `batch` at a time, while `may_go_on` holds. Returns the errors.
///
/// A legal hold on some doesn't keep the others. In a long run of refusals it skips ever more, since a bucket that forbids
/// deletes has more expired objects after each snapshot.
pub(super) async fn remove_all<'a>(
    count: usize,
    batch: usize,
    may_go_on: &(dyn Fn() -> bool + Sync),
    remove: &(dyn Fn(usize) -> BoxFuture<'a, Result<(), StoreError>> + Sync),
) -> Vec<StoreError> {
    let (mut errors, mut at, mut refusals) = (Vec::new(), 0, 0_u32);
    while at < count && may_go_on() {
        let positions = at..count.min(at.saturating_add(batch));
        let results = join_all(positions.map(|at| within(STORE_TIMEOUT, remove(at)))).await;
        refusals = if results.iter().all(Result::is_err) { refusals + 1 } else { 0 };
        errors.extend(results.into_iter().filter_map(Result::err));
        let batches = 2_usize.saturating_pow(refusals.saturating_sub(REFUSALS_MAX));
        at = at.saturating_add(batch.saturating_mul(batches));
    }
    errors
}
