//! Decides which snapshots rotation must not remove until an operator releases them.
//!
//! The newest snapshot stands for the cluster as it is now. An older one is held if it is of another cluster, or if the cluster
//! has lost most of its state since. Only notes and file sizes are used, so every instance of the agent and the command line
//! come to the same result, also for encrypted snapshots.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use crate::{ItemKind, Listed, Name, Note, NoteState, Summary};

/// Why a snapshot is held.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum HoldReason {
    /// It is of another cluster than the newest snapshot, or nothing shows that it is of the same one.
    OtherCluster,
    /// The cluster has lost most of its state since.
    StateLoss,
}

impl fmt::Display for HoldReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::OtherCluster => "from another cluster",
            Self::StateLoss => "from before the cluster lost most of its state",
        })
    }
}

/// What a note records about a hold.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Hold {
    /// The snapshot stays held, whatever later snapshots contain.
    Held(HoldReason),
    /// An operator has released the snapshot; it is never held again.
    Released,
}

/// The objects that make up the state. Sessions, checks and coordinates come and go with them.
const STATE: &[ItemKind] = &[
    ItemKind::Node,
    ItemKind::Service,
    ItemKind::Key,
    ItemKind::Token,
    ItemKind::Policy,
    ItemKind::Role,
    ItemKind::Query,
];

/// The groups of objects whose loss counts. Agents register their services again, so a large catalog must not hide the
/// loss of what only a snapshot brings back.
const GROUPS: [&[ItemKind]; 4] = [
    STATE,
    &[ItemKind::Key],
    &[ItemKind::Token, ItemKind::Policy, ItemKind::Role],
    &[ItemKind::Query],
];

/// The smallest loss that counts, in objects: more than the keys of the snapshot agent itself.
const LOSS_MIN: u64 = 4;

/// The smallest loss that counts if only the sizes of files are known, in bytes.
const SIZE_LOSS_MIN: u64 = 512;

/// How long the [`baseline`] is kept.
const BASELINE_AGE_MAX: Duration = Duration::from_secs(30 * 24 * 60 * 60);

/// Returns the held snapshots of a store. `listed` is ordered from oldest to newest.
pub fn find_holds(listed: &[Listed]) -> BTreeMap<Name, HoldReason> {
    let mut holds = BTreeMap::new();
    let Some((newest, older)) = listed.split_last() else {
        return holds;
    };
    // The newest snapshot has no note while it is verified.
    let noted = listed.iter().rev().find(|snapshot| snapshot.summary().is_some());
    let cluster = noted.and_then(|snapshot| snapshot.note.present()?.cluster.as_ref());
    let since = cluster.map_or(0, |cluster| cluster.since);
    // The index of the next newer snapshot, if that is of this cluster.
    let mut next_index = Some(newest.summary().map_or(u64::MAX, |summary| summary.index));
    let mut is_before_loss = false;
    for snapshot in older.iter().rev() {
        let note = snapshot.note.present();
        let index = snapshot.summary().map(|summary| summary.index);
        let is_own = match note.and_then(|note| note.cluster.as_ref()) {
            Some(its) => cluster.is_some_and(|cluster| cluster.id == its.id),
            // The index of a cluster never decreases, not even by a restore.
            None => {
                snapshot.stored.name.id >= since
                    && next_index.is_some_and(|next| index.is_none_or(|index| index <= next))
            }
        };
        next_index = if is_own { index.or(next_index) } else { None };
        let recorded = match note.and_then(|note| note.hold) {
            Some(Hold::Released) => continue,
            Some(Hold::Held(reason)) => Some(reason),
            None => None,
        };
        is_before_loss |=
            is_own && (recorded == Some(HoldReason::StateLoss) || has_lost_most(snapshot, newest));
        let found = if is_own {
            is_before_loss.then_some(HoldReason::StateLoss)
        } else {
            Some(HoldReason::OtherCluster)
        };
        holds.extend(found.or(recorded).map(|reason| (snapshot.stored.name, reason)));
    }
    holds
}

/// Returns the snapshot against which a slow loss is measured: the largest recent one that is not held, if the cluster has
/// lost more than a fifth since.
///
/// Rotation keeps it. Otherwise a cluster that shrinks in steps would lose each snapshot before it has half of that one's state.
pub(crate) fn baseline(listed: &[Listed], holds: &BTreeMap<Name, HoldReason>) -> Option<Name> {
    let (newest, older) = listed.split_last()?;
    let now = newest.summary()?;
    let candidates = older.iter().filter(|snapshot| {
        let name = snapshot.stored.name;
        let age = Duration::from_nanos(newest.stored.name.id.saturating_sub(name.id));
        age <= BASELINE_AGE_MAX
            && !holds.contains_key(&name)
            && snapshot.note.present().is_some_and(|note| note.hold.is_none())
            && snapshot.summary().is_some_and(|then| has_lost_share(then, now, 5))
    });
    let largest = candidates.max_by_key(|snapshot| snapshot.objects());
    largest.map(|snapshot| snapshot.stored.name)
}

fn has_lost_most(then: &Listed, now: &Listed) -> bool {
    match (then.summary(), now.summary()) {
        (Some(then), Some(now)) => has_lost_share(then, now, 2),
        _ => exceeds_share(then.stored.size, now.stored.size, 2, SIZE_LOSS_MIN),
    }
}

/// Returns whether a group has lost more than one in `share` of its objects.
fn has_lost_share(then: &Summary, now: &Summary, share: u64) -> bool {
    let has_lost = |group| exceeds_share(count(then, group), count(now, group), share, LOSS_MIN);
    GROUPS.into_iter().any(has_lost)
}

fn exceeds_share(then: u64, now: u64, share: u64, loss_min: u64) -> bool {
    let loss = then.saturating_sub(now);
    loss >= loss_min && loss.saturating_mul(share) > then
}

fn count(summary: &Summary, kinds: &[ItemKind]) -> u64 {
    let counts = kinds.iter().filter_map(|kind| summary.counts.get(kind.plural()));
    counts.fold(0, |sum, count| sum.saturating_add(*count))
}

impl Listed {
    /// Returns the number of objects in the snapshot without sessions, checks and coordinates, if it is known.
    pub fn objects(&self) -> Option<u64> {
        self.summary().map(|summary| count(summary, STATE))
    }

    /// Returns whether the snapshot has more objects of some group than another one, or a larger file if that is unknown.
    pub fn has_more_than(&self, other: &Self) -> bool {
        match (self.summary(), other.summary()) {
            (Some(one), Some(other)) => has_lost_share(one, other, u64::MAX),
            _ => self.stored.size > other.stored.size,
        }
    }

    /// Returns the note that records a hold or a release; `None` if it would replace a note that can't be read.
    pub fn note_with(&self, hold: Hold, now: Timestamp) -> Option<Note> {
        let note = match &self.note {
            NoteState::Present(note) => (**note).clone(),
            NoteState::Missing | NoteState::Invalid(_) => Note::unverified(&self.stored, now),
            NoteState::Unreadable(_) => return None,
        };
        Some(Note { hold: Some(hold), ..note })
    }
}

#[cfg(test)]
mod tests {
    use std::time::SystemTime;

    use super::*;
    use crate::ClusterId;
    use crate::stores::StoredSnapshot;

    /// Parses snapshots such as `a:10@5`: the cluster (`-` if unknown, `A` if it has older snapshots without an identity), the
    /// number of keys, and the index. `?` has no note, `!` is recorded as held, and `+` as released.
    fn store(text: &str) -> Vec<Listed> {
        let parse = |(id, word): (u64, &str)| {
            let (cluster, rest) = word.split_once(':').unwrap();
            let numbers = rest.trim_end_matches(['!', '+']);
            let (keys, index) = numbers.split_once('@').unwrap_or((numbers, "1"));
            let (keys, index): (u64, u64) = (keys.parse().unwrap(), index.parse().unwrap());
            let stored = StoredSnapshot {
                name: Name { id, encrypted: true },
                size: 500 + keys * 20,
                modified_at: SystemTime::UNIX_EPOCH,
                has_note: cluster != "?",
            };
            let first = text.split(' ').position(|other| other.starts_with(cluster)).unwrap();
            let since = if cluster == "A" { 0 } else { first as u64 };
            let counts = [("keys".to_owned(), keys), ("services".to_owned(), 1000)].into();
            let note = Note {
                summary: Some(Summary { index, counts, ..Summary::default() }),
                cluster: (cluster != "-").then(|| ClusterId { id: cluster.to_owned(), since }),
                hold: (rest.ends_with('!').then_some(Hold::Held(HoldReason::StateLoss)))
                    .or(rest.ends_with('+').then_some(Hold::Released)),
                ..Note::unverified(&stored, Timestamp::UNIX_EPOCH)
            };
            let note = if stored.has_note {
                NoteState::Present(Box::new(note))
            } else {
                NoteState::Missing
            };
            Listed { stored, note }
        };
        (0..).zip(text.split(' ')).map(parse).collect()
    }

    /// `o` is of another cluster, `l` from before a loss, and `b` the baseline.
    #[test]
    fn what_is_held() {
        for (snapshots, expected) in [
            ("a:100 a:90 a:200 a:170", "...."),
            ("a:6 a:3", ".."),
            // Another cluster, whatever its size, also in turns with this one.
            ("a:100 a:100 b:3 b:500", "oo.."),
            ("a:100 b:100 a:100 b:100", "o.o."),
            ("a:100 b:3 a:100", ".o."),
            // A loss, at once and in steps, and after the cluster has grown again.
            ("a:10 a:100 a:49", "ll."),
            ("a:100 a:95 a:70", "b.."),
            ("a:100 a:70 a:45", "lb."),
            ("a:10 a:100! a:3 a:300", "ll.."),
            ("a:100+ b:100+ a:3", "..."),
            ("a:100+ a:100 a:3", ".l."),
            // Notes of earlier releases.
            ("-:100@5 -:100@7 A:100@9", "..."),
            ("-:100@5 -:100@7 a:100@9", "oo."),
            ("-:100@5 -:100@70 -:100@6 A:100@9", "oo.."),
            ("-:100@5 -:3@9", "l."),
            ("a:100 -:100", "o."),
            // No notes.
            ("?:100 a:100 ?:100 a:100", "o..."),
            ("a:3 ?:100 a:3", "ll."),
            ("a:100 ?:3", "l."),
        ] {
            let listed = store(snapshots);
            let holds = find_holds(&listed);
            let baseline = baseline(&listed, &holds);
            let letter = |snapshot: &Listed| match holds.get(&snapshot.stored.name) {
                Some(HoldReason::OtherCluster) => 'o',
                Some(HoldReason::StateLoss) => 'l',
                None if baseline == Some(snapshot.stored.name) => 'b',
                None => '.',
            };
            assert_eq!(listed.iter().map(letter).collect::<String>(), expected, "{snapshots}");
        }
    }

    #[test]
    fn the_baseline_expires() {
        let mut listed = store("a:100 a:70");
        listed[1].stored.name.id = u64::try_from(BASELINE_AGE_MAX.as_nanos()).unwrap() + 1;
        assert_eq!(baseline(&listed, &BTreeMap::new()), None);
    }
}
