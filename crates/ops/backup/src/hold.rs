//! Decides which snapshots rotation must not remove until an operator releases them.
//!
//! The newest snapshot stands for the cluster as it is now. An older one is held if it is of another cluster, or if it is
//! one of a [few](losses) since which the cluster has lost most of its state. Only notes and file sizes are used, so every
//! instance of the agent and the command line come to the same result, also for encrypted snapshots.

mod losses;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use state::View;
use uuid::Uuid;

pub use self::losses::Loss;
use self::losses::Losses;
use crate::history::{Graph, Timelines};
use crate::{Listed, Name, Note, NoteState, Summary};
use snapshots::ItemKind;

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
    /// The snapshot stays held, whatever later snapshots contain. A loss that an old note records in this way
    /// holds all earlier snapshots too.
    Held(HoldReason),
    /// The snapshot precedes a loss, and stays held until larger and later losses take its place.
    BeforeLoss(Loss),
    /// An operator has released the snapshot; it is never held again.
    Released,
}

impl Hold {
    /// Returns why the snapshot is held; `None` after a release.
    pub fn reason(self) -> Option<HoldReason> {
        match self {
            Self::Held(reason) => Some(reason),
            Self::BeforeLoss(_) => Some(HoldReason::StateLoss),
            Self::Released => None,
        }
    }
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
    let holds = holds_to_record(listed).into_iter();
    holds.filter_map(|(name, hold)| Some((name, hold.reason()?))).collect()
}

/// Returns the held snapshots, each with what its note should record.
pub fn holds_to_record(listed: &[Listed]) -> BTreeMap<Name, Hold> {
    let mut holds = BTreeMap::new();
    let Some((newest, older)) = listed.split_last() else {
        return holds;
    };
    // The newest snapshot has no note while it is verified.
    let noted = listed.iter().rev().find(|snapshot| snapshot.summary().is_some());
    let ancestry = noted.map(|noted| ancestry(listed, noted)).unwrap_or_default();
    let is_related = |it: &Listed| it.timeline().is_some_and(|it| ancestry.contains(&it));
    // The servers' own backup has no identity, and continues the last one.
    let related = listed.iter().rev().filter(|it| is_related(it));
    let cluster =
        noted.into_iter().chain(related).find_map(|it| it.note.present()?.cluster.as_ref());
    let since = cluster.map_or(0, |cluster| cluster.since);
    // The index of the next newer snapshot, if that is of this cluster.
    let mut next_index = Some(newest.summary().map_or(u64::MAX, |summary| summary.index));
    let mut holds_all_earlier = false;
    let mut losses = Losses::new(newest);
    for snapshot in older.iter().rev() {
        let note = snapshot.note.present();
        let index = snapshot.summary().map(|summary| summary.index);
        let is_own = match note.and_then(|note| note.cluster.as_ref()) {
            Some(its) => cluster.is_some_and(|cluster| cluster.id == its.id),
            None if !ancestry.is_empty() && snapshot.timeline().is_some() => is_related(snapshot),
            // The index of a cluster never decreases, not even by a restore.
            None => {
                snapshot.stored.name.id >= since
                    && next_index.is_some_and(|next| index.is_none_or(|index| index <= next))
            }
        };
        next_index = if is_own { index.or(next_index) } else { None };
        let recorded = match note.and_then(|note| note.hold) {
            Some(Hold::Held(reason)) => Some(reason),
            Some(Hold::BeforeLoss(_)) | None => None,
            Some(Hold::Released) => {
                if is_own {
                    losses.close();
                }
                continue;
            }
        };
        holds_all_earlier |= is_own && recorded == Some(HoldReason::StateLoss);
        // A note that can't be read may record a hold.
        let is_unknown = matches!(snapshot.note, NoteState::Unreadable(_));
        let found = if !is_own {
            Some(HoldReason::OtherCluster)
        } else if holds_all_earlier || (is_unknown && has_lost_most(snapshot, newest)) {
            Some(HoldReason::StateLoss)
        } else {
            losses.add(snapshot);
            recorded
        };
        holds.extend(found.map(|reason| (snapshot.stored.name, Hold::Held(reason))));
    }
    for (name, loss) in losses.held() {
        holds.entry(name).or_insert(Hold::BeforeLoss(loss));
    }
    holds
}

/// Returns the timelines of a snapshot's generation, and all that those follow; none unless its note records that.
fn ancestry(listed: &[Listed], newest: &Listed) -> BTreeSet<Uuid> {
    let Some(own) = newest.follows().and(newest.timeline()) else { return BTreeSet::new() };
    let generation = newest.note.present().and_then(|it| it.generation);
    let timelines = Timelines::new(listed, &[]);
    let graph = Graph::of(&[&timelines]);
    let all = timelines.all.iter().filter(|it| it.id == own || it.branch == generation);
    all.flat_map(|it| graph.ancestors(it.id).into_keys().chain([it.id])).collect()
}

/// Returns the newest snapshot since which a state has lost most of its keys or tokens, among the held ones and the last.
pub fn much_larger<'a>(listed: &'a [Listed], state: &View) -> Option<&'a Listed> {
    let holds = find_holds(listed);
    let now = [(ItemKind::Key, state.key_count()), (ItemKind::Token, state.tokens().count())];
    let is_larger = |it: &Summary| {
        now.iter().any(|&(kind, now)| exceeds_share(count(it, &[kind]), now as u64, 2, LOSS_MIN))
    };
    let held =
        listed.iter().rev().filter(|it| holds.get(&it.stored.name) == Some(&HoldReason::StateLoss));
    listed.last().into_iter().chain(held).find(|it| it.summary().is_some_and(is_larger))
}

/// Returns the snapshot against which a slow loss is measured: the largest recent one that is not held, if the cluster has
/// lost more than a fifth since.
///
/// Rotation keeps it. Otherwise a cluster that shrinks in steps would lose each snapshot before it has half of that one's state.
pub(crate) fn baseline(listed: &[Listed], holds: &BTreeMap<Name, HoldReason>) -> Option<Name> {
    let (newest, older) = listed.split_last()?;
    let now = newest.summary()?;
    // What precedes a known loss would stand in for the state that the cluster can still lose.
    let is_before_loss = |snapshot: &Listed| {
        holds.get(&snapshot.stored.name) == Some(&HoldReason::StateLoss)
            || snapshot.note.present().is_some_and(|note| note.hold == Some(Hold::Released))
    };
    let first = older.iter().rposition(is_before_loss).map_or(0, |last| last + 1);
    let candidates = older[first..].iter().filter(|snapshot| {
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
            ("a:10 a:100 a:49", ".l."),
            ("a:100 a:200 a:100 a:100 a:100 a:100 a:3", ".l..ll."),
            ("a:100 a:95 a:70", "b.."),
            ("a:100 a:70 a:45", "lb."),
            ("a:100 a:100 a:100 a:40 a:30", ".llb."),
            // The note has a hold that never ends.
            ("a:10 a:100! a:3 a:300", "ll.."),
            ("a:9! a:9! a:9! a:9! a:1 a:100 a:3", "llll.l."),
            // A release covers the losses of earlier snapshots.
            ("a:100 a:100+ a:3", "..."),
            ("a:100+ b:100+ a:3", "..."),
            ("a:100+ a:100 a:3", ".l."),
            // Notes from before 0.5.0.
            ("-:100@5 -:100@7 A:100@9", "..."),
            ("-:100@5 -:100@7 a:100@9", "oo."),
            ("-:100@5 -:100@70 -:100@6 A:100@9", "oo.."),
            ("-:100@5 -:3@9", "l."),
            ("a:100 -:100", "o."),
            // No notes.
            ("?:100 a:100 ?:100 a:100", "o..."),
            ("a:3 ?:100 a:3", ".l."),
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

    /// Rotates after each snapshot with `retain = 2`, and returns the numbers of keys in what stays.
    fn rotate(keys: impl Iterator<Item = u64>) -> Vec<u64> {
        let all = store(&Vec::from_iter(keys.map(|keys| format!("a:{keys}"))).join(" "));
        let mut listed: Vec<Listed> = Vec::new();
        for snapshot in all {
            listed.push(snapshot);
            let holds = holds_to_record(&listed);
            let newest = listed[listed.len().saturating_sub(2)].stored.name;
            listed.retain(|it| it.stored.name >= newest || holds.contains_key(&it.stored.name));
            for snapshot in &mut listed {
                let Some(&hold) = holds.get(&snapshot.stored.name) else { continue };
                let note = snapshot.note_with(hold, Timestamp::UNIX_EPOCH).unwrap();
                snapshot.note = NoteState::Present(Box::new(note));
            }
        }
        listed.iter().map(|it| it.summary().unwrap().counts["keys"]).collect()
    }

    #[test]
    fn the_last_snapshot_before_the_largest_loss_outlasts_all_smaller_ones() {
        let batches = || (10..40).flat_map(|keys| [keys, 1]);
        // The fullest one, the one before the largest loss, those before the two latest losses, and the newest.
        let kept = rotate(batches().chain([502, 500, 1]).chain(batches()));
        assert_eq!(kept, [502, 500, 38, 39, 1]);
        // The cluster grows beyond its former size, and then has smaller losses.
        let kept = rotate([500, 1].into_iter().chain((0..9).flat_map(|at| [600 + at, 290])));
        assert_eq!(kept, [500, 607, 608, 290]);
    }

    #[test]
    fn the_baseline_expires() {
        let mut listed = store("a:100 a:70");
        listed[1].stored.name.id = u64::try_from(BASELINE_AGE_MAX.as_nanos()).unwrap() + 1;
        assert_eq!(baseline(&listed, &BTreeMap::new()), None);
    }
}
