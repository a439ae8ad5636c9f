//! The leader's work on the changes of one destination, beside their upload.
//!
//! After each snapshot, the rotation removes the expired snapshots, and hands the rest of its plan over as an [`UpkeepOrder`].
//! This loop then merges the change objects before that snapshot, and removes the expired ones. It decides nothing about
//! retention. While it waits for the next order, it runs the periodic audits.

use backup::history::{ChangeName, StoredTimeline};
use backup::stores::StoreError;
use futures::FutureExt as _;
use locks::Mutex;
use model::history::{Cursor, RecordId};
use tokio::time::{Instant, timeout_at};

use super::audit::{self, Auditor};
use super::{Backup, NewBase};
use crate::Destination;
use crate::leader_lock::LeaderLock;
use crate::removal::remove_all;

/// The number of objects that are removed at once.
const CONCURRENT_REMOVALS: usize = 8;

/// What a rotation leaves to do with the changes.
#[derive(Debug)]
pub(crate) struct UpkeepOrder {
    /// The snapshot after which the rotation ran.
    pub(crate) base: NewBase,
    /// `None` if the store couldn't be read or has a conflict. Nothing is merged or removed then.
    pub(crate) plan: Option<ChangesPlan>,
}

/// The part of a [`backup::Rotation`] that concerns changes.
#[derive(Debug)]
pub(crate) struct ChangesPlan {
    /// The objects to remove.
    pub(crate) expired: Vec<ChangeName>,
    /// The timeline of the new base, without what has expired.
    pub(crate) timeline: StoredTimeline,
    /// Whether the listing has reached back to the oldest point that stays.
    pub(crate) has_oldest_point: bool,
    /// Whether the keys of the previous base would open a merged object. A restore from that base needs both.
    pub(crate) has_same_keys: bool,
}

/// The upkeep of one destination.
pub(super) struct Upkeep<'a> {
    pub(super) backup: &'a Backup<'a>,
    /// The position of the destination in the settings.
    pub(super) position: usize,
    pub(super) place: &'a Destination,
    lock: &'a LeaderLock<'a>,
}

/// Carries out orders and audits, until the future is dropped.
pub(super) async fn run(backup: &Backup<'_>, position: usize, lock: &LeaderLock<'_>) -> ! {
    let place = &backup.settings.destinations[position];
    let upkeep = Upkeep { backup, position, place, lock };
    let mut auditor = Auditor::new(backup, position);
    let mut next_audit = Instant::now() + audit::INTERVAL;
    // A merge begins at the previous base. The listing may no longer have it, since the rotation removes snapshots first.
    let mut previous_base: Option<Cursor> = None;
    loop {
        let Ok(UpkeepOrder { base, plan }) = timeout_at(next_audit, upkeep.next_order()).await
        else {
            next_audit = Instant::now() + audit::INTERVAL;
            auditor.tick().await;
            continue;
        };
        let merge_from = match previous_base {
            Some(previous) if previous.timeline == base.place.timeline => Some(previous.record),
            Some(_) | None => None,
        };
        previous_base = Some(base.place.cursor());

        let Some(plan) = plan else { continue };
        if let Err(error) = Box::pin(upkeep.carry_out(&plan, base, merge_from)).await {
            tracing::warn!("Cannot remove old changes: {}: {error}", place.store.describe());
        }
    }
}

impl Upkeep<'_> {
    /// Waits for an order. From then until the next call, syncs and the rereading see the upkeep as busy.
    async fn next_order(&self) -> UpkeepOrder {
        let progress = &self.backup.progress;
        progress.update(|state| state.destinations[self.position].is_in_upkeep = false);
        let order = progress.until(|state| {
            let destination = &mut state.destinations[self.position];
            let order = destination.upkeep.take()?;
            destination.is_in_upkeep = true;
            Some(order)
        });
        order.await
    }

    /// Merges and removes objects, and then reports from which point on the store can restore.
    async fn carry_out(
        &self,
        plan: &ChangesPlan,
        base: NewBase,
        merge_from: Option<RecordId>,
    ) -> Result<(), StoreError> {
        // A copy of a server may write to the same timeline. No listing shows that conflict; only the servers can tell.
        let foreign_record = self.backup.foreign_end(self.position, &plan.timeline).await;
        let is_known_to_be_own = matches!(foreign_record, Ok(None));
        if !is_known_to_be_own {
            // The audit raises the alarm.
            return Ok(());
        }

        // A base that could not be read back shows that the merged object couldn't be either.
        let mut merged = Ok(());
        if base.is_verified && plan.has_same_keys {
            merged = self.merge(&plan.timeline, base, merge_from).await;
        }
        self.remove(&plan.expired, "expired").await?;
        merged?;

        self.report_oldest_point(plan, base);
        Ok(())
    }

    /// Updates the oldest point from which all later ones can be restored, as the status shows it.
    fn report_oldest_point(&self, plan: &ChangesPlan, base: NewBase) {
        let listed_oldest = oldest_point(plan, base);
        self.backup.progress.update(|state| {
            let destination = &mut state.destinations[self.position];
            // After an audit has found a gap, only the points from the new base on are certain.
            let had_gap = std::mem::take(&mut destination.is_broken);
            let oldest = if had_gap { Some(base.place.record) } else { listed_oldest };
            // It never moves back, since the upload may have begun again behind a gap while this order was carried out.
            if let Some(oldest) = oldest
                && let Some(reported) = &mut destination.first
                && reported.timeline == base.place.timeline
                && reported.record.index < oldest.index
            {
                *reported = Cursor::after(base.place.timeline, oldest);
            }
        });
    }

    /// Removes objects, and returns the first error. A legal hold on one doesn't keep the others.
    /// It stops without an error when the lock is lost, since the next leader then plans again.
    ///
    /// An hour may have 1,800 objects, so the log gets one line for all of them, and a line for each only at the level `DEBUG`.
    pub(super) async fn remove(&self, names: &[ChangeName], why: &str) -> Result<(), StoreError> {
        let store = &self.place.store;
        let removed = &Mutex::new(Vec::new());
        let remove_one = |position: usize| {
            let name = names[position];
            let removal = async move {
                store.remove_changes(name).await?;
                tracing::debug!("{}: removed {name}", store.describe());
                removed.lock().push(name);
                Ok(())
            };
            removal.boxed()
        };
        let may_go_on = || self.lock.is_held();
        let errors = remove_all(names.len(), CONCURRENT_REMOVALS, &may_go_on, &remove_one).await;

        let removed = std::mem::take(&mut *removed.lock());
        if let Some(first) = removed.iter().min()
            && let Some(last) = removed.iter().max()
        {
            let count = removed.len();
            tracing::info!(
                "{}: removed {count} {why} object(s) of changes, {first} to {last}",
                store.describe()
            );
        }
        match errors.into_iter().next() {
            Some(error) => Err(error),
            None => Ok(()),
        }
    }
}

/// Returns the start of the newest unbroken range of points; `None` if the listing doesn't show it.
fn oldest_point(plan: &ChangesPlan, base: NewBase) -> Option<RecordId> {
    if !plan.has_oldest_point {
        return None;
    }
    let mut ranges = plan.timeline.restorable();
    // The last changes before the new base may not be uploaded yet. The base then seems to begin a range of its own.
    let begins_at_base = ranges.last().is_some_and(|range| range.first == base.place.record);
    if begins_at_base && ranges.len() > 1 {
        ranges.pop();
    }
    ranges.last().map(|range| range.first)
}
