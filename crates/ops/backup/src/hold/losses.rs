//! Chooses a bounded number of snapshots among those since which the cluster has lost most of its state.
//!
//! Keys that come and go, as those of a batch job, look like a loss each time. Holding all earlier snapshots would fill the
//! store, and holding only the latest would let such keys push out the snapshot before a real disaster.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{GROUPS, Hold, count, has_lost_most};
use crate::{Listed, Name};

/// The number of snapshots that are held for being the latest before a loss.
const LATEST: usize = 2;

/// What a snapshot has more than the one after it. The note records it, since rotation removes that one.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Loss {
    objects: u64,
    keys: u64,
    access_rules: u64,
    queries: u64,
    /// The difference of the file sizes, if the content of either snapshot is unknown.
    bytes: u64,
}

impl Loss {
    fn between(then: &Listed, next: &Listed) -> Self {
        let (Some(then), Some(next)) = (then.summary(), next.summary()) else {
            let bytes = then.stored.size.saturating_sub(next.stored.size);
            return Self { bytes, ..Self::default() };
        };
        let [objects, keys, access_rules, queries] =
            GROUPS.map(|group| count(then, group).saturating_sub(count(next, group)));
        Self { objects, keys, access_rules, queries, bytes: 0 }
    }

    /// Each measure has its own largest loss, so that many keys don't outweigh all tokens.
    fn measures(self) -> [u64; 5] {
        [self.objects, self.keys, self.access_rules, self.queries, self.bytes]
    }
}

/// The snapshots of one cluster that precede a loss.
pub(super) struct Losses<'a> {
    newest: &'a Listed,
    /// The snapshot after the one that is added next, and the first verified one from there on.
    next: &'a Listed,
    next_verified: &'a Listed,
    /// Whether a recorded loss was passed. Earlier snapshots were measured then, against ones that may be gone.
    is_measured: bool,
    /// Whether a released snapshot was passed.
    is_closed: bool,
    /// From the newest to the oldest.
    candidates: Vec<(&'a Listed, Loss)>,
}

impl<'a> Losses<'a> {
    pub(super) fn new(newest: &'a Listed) -> Self {
        Self {
            newest,
            next: newest,
            next_verified: newest,
            is_measured: false,
            is_closed: false,
            candidates: Vec::new(),
        }
    }

    /// Ignores all earlier snapshots, which would otherwise take the places of those that an operator has released.
    pub(super) fn close(&mut self) {
        self.is_closed = true;
    }

    /// Examines the next older snapshot.
    pub(super) fn add(&mut self, snapshot: &'a Listed) {
        if self.is_closed {
            return;
        }
        if let Some(Hold::BeforeLoss(loss)) = snapshot.note.present().and_then(|note| note.hold) {
            self.is_measured = true;
            self.candidates.push((snapshot, loss));
        } else if has_lost_most(snapshot, self.newest) {
            let next = if is_verified(snapshot) { self.next_verified } else { self.next };
            let loss =
                if self.is_measured { Loss::default() } else { Loss::between(snapshot, next) };
            self.candidates.push((snapshot, loss));
        }
        self.next = snapshot;
        if is_verified(snapshot) {
            self.next_verified = snapshot;
        }
    }

    /// Returns the latest snapshots, the fullest one of each group, and for each measure the last one before the largest loss.
    ///
    /// Snapshots that aren't verified compete only with each other for the latter, since they may be unusable.
    pub(super) fn held(&self) -> BTreeMap<Name, Loss> {
        let all = || self.candidates.iter().copied();
        let mut held = Vec::from_iter(all().take(LATEST));
        // Among equals the oldest stays, so that a repeated loss doesn't replace the first.
        let age = |snapshot: &Listed| Reverse(snapshot.stored.name);
        for group in GROUPS {
            let objects = |it: &Listed| it.summary().map(|summary| count(summary, group));
            held.extend(all().max_by_key(|(it, loss)| (objects(it), loss.objects, age(it))));
        }
        for verified in [true, false] {
            for measure in 0..Loss::default().measures().len() {
                let size = |loss: &Loss| loss.measures()[measure];
                let rivals =
                    all().filter(|(it, loss)| is_verified(it) == verified && size(loss) > 0);
                held.extend(rivals.max_by_key(|(it, loss)| (size(loss), age(it))));
            }
        }
        held.into_iter().map(|(snapshot, loss)| (snapshot.stored.name, loss)).collect()
    }
}

fn is_verified(snapshot: &Listed) -> bool {
    snapshot.note.present().is_some_and(|note| note.failure.is_none())
}
