//! Why a point can't be built, in words that name what can.

use std::fmt;

use model::history::RecordId;
use state::history::ReplayError;
use uuid::Uuid;

use super::{Break, ReadError, ShownPoint, ShownTimeline};
use crate::{Conflict, Name};
use snapshots::seal::DecryptionError;

/// Why no state is built.
#[derive(Debug, thiserror::Error)]
pub enum BuildError {
    /// The store has no timeline.
    #[error(
        "the store has no continuous backup; check its name with 'consul snapshot list'. \
         If that shows snapshots, leave out -at. The snapshot agent writes a continuous backup only with -continuous"
    )]
    NoHistory,
    /// No timeline has an id with this prefix.
    #[error("the store has no timeline {0:?}")]
    UnknownTimeline(String),
    /// Several timelines have the point, or the prefix of an id.
    #[error("several timelines match; choose one with -timeline=ID")]
    SeveralTimelines,
    /// The latest point is a snapshot of a cluster without history.
    #[error(
        "the latest point is the snapshot {0}, which was saved without history; \
         name it without -at, or choose an earlier point with -timeline=ID"
    )]
    LaterSnapshot(Name),
    /// Several timelines compete for the latest point, or it is unknown which has it.
    #[error("{0}{hint}", hint = if matches!(.0, Conflict::Heads(_)) { "" } else { "; choose a timeline with -timeline=ID" })]
    Conflict(Conflict),
    /// The identity is missing or wrong.
    #[error(transparent)]
    Identity(DecryptionError),
    /// A clock went backwards across the time.
    #[error(
        "a clock went backwards across this time, so it may mean index {} or index {}; choose one with -at=INDEX",
        ShownPoint(*.0),
        ShownPoint(*.1)
    )]
    AmbiguousTime(RecordId, RecordId),
    /// Something that the point needs, or may need, was not read.
    #[error(transparent)]
    Read(#[from] ReadError),
    /// The timeline doesn't lead to the point.
    #[error(transparent)]
    Unrestorable(Box<Unrestorable>),
}

/// A point that a timeline doesn't lead to, and the nearest ones that it does.
#[derive(Debug, thiserror::Error)]
pub struct Unrestorable {
    /// The timeline.
    pub timeline: Uuid,
    /// What is in the way.
    pub obstacle: Obstacle,
    /// The last point before the obstacle.
    pub before: Option<RecordId>,
    /// The first point behind it.
    pub after: Option<RecordId>,
}

/// What is in the way to a point.
#[derive(Debug)]
pub enum Obstacle {
    /// No usable base precedes the point.
    NoBase,
    /// The point is after the last stored record.
    BeyondEnd,
    /// Records are missing.
    Gap(Break),
    /// A record doesn't fit the state before it.
    Mismatch(ReplayError),
    /// A purge has removed the version that an object had at the point.
    Purged(ReplayError),
    /// A bucket as of an earlier time may have lost the versions of its last objects.
    Expired,
}

impl fmt::Display for Unrestorable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let timeline = ShownTimeline(self.timeline);
        match &self.obstacle {
            Obstacle::NoBase => {
                write!(f, "timeline {timeline} has no usable snapshot before this point")
            }
            Obstacle::BeyondEnd => {
                write!(
                    f,
                    "this point is beyond the end of what the store has of timeline {timeline}"
                )
            }
            Obstacle::Expired => write!(
                f,
                "the bucket may lack the last writes that timeline {timeline} had at the time of as_of, as when their versions \
                 have expired or versioning was off; use a later as_of or none, and choose the point with -at"
            ),
            Obstacle::Gap(found) => write!(f, "timeline {timeline} has {found}"),
            Obstacle::Mismatch(reason) => write!(f, "timeline {timeline} has a gap: {reason}"),
            Obstacle::Purged(reason) => {
                write!(f, "a purge has left a gap in timeline {timeline} at this point: {reason}")
            }
        }?;
        match (self.before.map(ShownPoint), self.after.map(ShownPoint)) {
            (Some(before), Some(after)) => {
                write!(f, ". The nearest restorable points are index {before} and index {after}")
            }
            (Some(only), None) | (None, Some(only)) => {
                write!(f, ". The nearest restorable point is index {only}")
            }
            (None, None) => f.write_str(
                ". No other point of it is known to be restorable; -timeline=ID chooses another",
            ),
        }
    }
}

impl fmt::Display for Break {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "a gap from index {} to {}: ", self.gap.from, self.gap.to)?;
        match &self.cause {
            Some((name, fault)) => write!(f, "cannot use {name}: {fault}"),
            None => f.write_str("no object has these changes"),
        }
    }
}
