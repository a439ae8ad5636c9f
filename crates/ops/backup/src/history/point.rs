//! Decides in which timeline a point lies, and at which bases the way to it can start.

use std::cmp::Reverse;
use std::ops::ControlFlow;

use model::Index;
use model::history::RecordId;

use super::walk::Walk;
use super::{Base, BuildError, ReadError, StoredTimeline, Timelines};
use crate::stores::Store;
use snapshots::seal::Identities;

/// A point of a stored history.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum At {
    /// The highest index that the store has seen.
    Latest,
    /// The state after the entry with this index.
    Index(Index),
    /// The last record that is not after this time, in milliseconds since 1970.
    Time(u64),
}

impl Base {
    /// Returns when the agent asked for it, in milliseconds since 1970.
    pub(super) fn taken_ms(&self) -> u64 {
        self.name.id / 1_000_000
    }

    /// Returns whether it has no record after the point.
    fn precedes(&self, at: At) -> bool {
        match at {
            At::Latest => true,
            At::Index(index) => self.record.index <= index,
            At::Time(time_ms) => self.record.time_ms <= time_ms,
        }
    }

    /// Returns whether what is not recorded may be from after the point.
    fn is_taken_after(&self, at: At) -> bool {
        match at {
            At::Latest => false,
            At::Index(index) => self.summary.index > index,
            At::Time(time_ms) => self.taken_ms() > time_ms,
        }
    }
}

impl StoredTimeline {
    /// Reads the newest record of its objects; `None` if it has none, or that object is damaged or can't be decrypted.
    ///
    /// # Errors
    /// If the store or this machine fails.
    pub async fn read_last_record(
        &self,
        store: &Store,
        identities: Option<&Identities>,
    ) -> Result<Option<RecordId>, ReadError> {
        let names = self.objects.iter().map(|it| it.name);
        let Some(name) = names.max_by_key(|it| (it.last, it.after)) else { return Ok(None) };
        let (mut walk, mut last) = (Walk::new(store, self, identities, (None, name.after)), None);
        let walked = walk.run(name.last, |record| {
            last = Some(record.id());
            ControlFlow::Continue(())
        });
        let is_whole = walked.await?.is_ok();
        Ok(last.filter(|_| is_whole))
    }

    fn bases_by_index(&self) -> Vec<&Base> {
        let mut bases: Vec<&Base> = self.all_bases().collect();
        bases.sort_by_key(|base| (base.summary.index, base.name));
        bases
    }

    /// Returns the bases from which the point can be reached, the best first.
    pub(super) fn bases_for(&self, at: At) -> Vec<&Base> {
        // If a clock went backwards across a time, the way starts before the first record that is after it.
        let bases = self.bases_by_index().into_iter().skip_while(|base| !base.precedes(at));
        let mut bases: Vec<&Base> = bases.take_while(|base| base.precedes(at)).collect();
        bases.sort_by_key(|base| {
            (base.is_taken_after(at), Reverse((base.summary.index, base.name)))
        });
        bases
    }

    /// Returns the last base that has no record after a time, and the index up to which another record may precede it.
    pub(super) fn horizon(&self, time_ms: u64) -> (Option<&Base>, Index) {
        let bases = self.bases_by_index();
        let last = bases.iter().rposition(|base| base.precedes(At::Time(time_ms)));
        let next = bases.get(last.map_or(0, |last| last + 1));
        (last.map(|last| bases[last]), next.map_or(self.last_index(), |base| base.record.index))
    }

    fn begins_by(&self, at: At) -> bool {
        match at {
            At::Index(index) => self.first_index() <= index,
            At::Latest | At::Time(_) => self.all_bases().any(|base| base.precedes(at)),
        }
    }

    /// Returns whether it is known to reach the point.
    fn reaches(&self, at: At) -> bool {
        match at {
            At::Latest => false,
            At::Index(index) => index <= self.last_index(),
            At::Time(time_ms) => self.all_bases().any(|base| base.taken_ms() >= time_ms),
        }
    }
}

impl Timelines {
    /// Returns the one timeline whose id begins with this text.
    ///
    /// # Errors
    /// If there is none, or several.
    pub fn find(&self, prefix: &str) -> Result<&StoredTimeline, BuildError> {
        let lower = prefix.to_ascii_lowercase();
        let mut found = self.all.iter().filter(|it| it.id.to_string().starts_with(&lower));
        match (found.next(), found.next()) {
            (Some(only), None) => Ok(only),
            (Some(_), Some(_)) => Err(BuildError::SeveralTimelines),
            (None, _) if self.all.is_empty() => Err(BuildError::NoHistory),
            (None, _) => Err(BuildError::UnknownTimeline(prefix.to_owned())),
        }
    }

    /// Replaces the error that a timeline is missing if a note that was not read may name it.
    pub(super) fn unless_unread(&self, error: BuildError) -> BuildError {
        let is_absence = matches!(error, BuildError::NoHistory | BuildError::UnknownTimeline(_));
        match self.check_notes_after(None) {
            Err(unread) if is_absence => unread.into(),
            _ => error,
        }
    }

    /// Returns the timeline that has the point, or else the one that comes closest.
    ///
    /// # Errors
    /// If there is none, or if the user has to choose.
    pub fn choose(&self, at: At) -> Result<&StoredTimeline, BuildError> {
        // Only an index can name a point of one branch alone.
        if let Some(conflict) = self.conflict.as_ref().filter(|_| !matches!(at, At::Index(_))) {
            self.check_links()?;
            return Err(BuildError::Conflict(conflict.clone()));
        }
        let newest = self.all.last().ok_or(BuildError::NoHistory)?;
        let begun: Vec<_> = self.all.iter().filter(|it| it.begins_by(at)).collect();
        let mut candidates: Vec<_> = begun.iter().copied().filter(|it| it.reaches(at)).collect();
        match at {
            At::Latest => {
                let later = self.snapshot_after(newest);
                return later.map_or(Ok(newest), |name| Err(BuildError::LaterSnapshot(name)));
            }
            At::Index(_) => {}
            // Names have no times, so the newest one may reach any.
            At::Time(_) => candidates.extend(begun.last().filter(|it| !it.reaches(at))),
        }
        match candidates[..] {
            [only] => Ok(only),
            [] => Ok(begun.into_iter().max_by_key(|it| it.last_index()).unwrap_or(&self.all[0])),
            _ => Err(BuildError::SeveralTimelines),
        }
    }
}
