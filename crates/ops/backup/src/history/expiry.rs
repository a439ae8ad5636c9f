//! Tells whether a bucket as of an earlier time may lack the last writes of that time.
//!
//! A lifecycle rule removes a version some days after it was deleted or overwritten, and later its delete marker. A bucket whose
//! versioning is off does so at once. A missing object in the middle of a timeline is a gap. But if the last ones are missing,
//! the rest looks like a whole backup, of an older state. That is common: each snapshot makes the uploader merge the small
//! objects before it, and delete them.
//!
//! So the end must be proven by what was stored next. Those objects may be an intruder's, and never become part of a state.

use jiff::{SignedDuration, Timestamp};
use model::Index;
use model::history::TimelineEnd;
use snapshots::seal::Identities;
use storage::Version;

use super::download::{download, is_local};
use super::{ChangeName, ChangeReader, ObjectError, ReadError};
use crate::Name;
use crate::stores::survey::{Survey, Tail, Versions, read_note};
use crate::stores::{Past, Store};

/// The longest that a record waits for its upload to a working store. Changes of sessions and checks wait up to a minute.
const UPLOAD_DELAY: SignedDuration = SignedDuration::from_mins(2);

/// Returns whether a store as of an earlier time may have had later writes than the end of a timeline. Any other store has not.
///
/// # Errors
/// If the store or this machine fails.
pub async fn may_lack_changes(
    store: &Store,
    end: TimelineEnd,
    identities: Option<&Identities>,
) -> Result<bool, ReadError> {
    let Some(past) = store.past() else { return Ok(false) };
    let survey = past.survey().await?;
    let surveyed = survey.base.as_ref().and_then(|note| note.history);
    let of_other_timeline;
    let tail = if surveyed.is_some_and(|place| place.timeline == end.timeline) {
        &survey.tail
    } else {
        of_other_timeline = Tail::list(&past.bucket, 0, end, past.time).await?;
        &of_other_timeline
    };
    let evidence = Evidence { past, survey, tail, end };
    if evidence.continuations().next().is_some() {
        return evidence.is_continued_too_late(identities).await;
    }
    evidence.is_continuation_missing().await
}

/// Returns whether a store as of an earlier time may have had a newer snapshot than this one. Any other store has not.
///
/// # Errors
/// If the store fails.
pub async fn may_lack_snapshot(store: &Store, newest: Name) -> Result<bool, ReadError> {
    let Some(past) = store.past() else { return Ok(false) };
    Ok(has_expired_snapshot(past.survey().await?, newest.id, past.time))
}

/// Returns whether only a delete marker is left of a snapshot that was begun after the id `after`, and by that time.
fn has_expired_snapshot(survey: &Survey, after: u64, time: Timestamp) -> bool {
    survey.snapshots.iter().any(|(name, versions)| {
        name.id > after
            && i128::from(name.id) <= time.as_nanosecond()
            && versions.original().is_none()
    })
}

/// What a bucket has around the end of a timeline.
struct Evidence<'a> {
    past: &'a Past,
    survey: &'a Survey,
    tail: &'a Tail,
    end: TimelineEnd,
}

impl Evidence<'_> {
    /// Returns the objects with the record after the end. None of them is in the store as of that time.
    fn continuations(&self) -> impl Iterator<Item = (&ChangeName, &Versions)> {
        self.tail.objects.iter().filter(|(name, _)| name.continues(self.end.index))
    }

    /// Returns whether a time of the servers' clock is not after the store's time.
    fn is_by_then(&self, time_ms: u64) -> bool {
        i128::from(time_ms) <= i128::from(self.past.time.as_millisecond())
    }

    /// Returns whether the record after the end may have been in an earlier object than those that the bucket still has.
    async fn is_continued_too_late(
        &self,
        identities: Option<&Identities>,
    ) -> Result<bool, ReadError> {
        let kept =
            self.continuations().filter_map(|(name, versions)| Some((*name, versions.original()?)));
        let Some((name, first)) = kept.min_by_key(|(name, version)| (version.stored_at, name.last))
        else {
            return Ok(true);
        };
        if first.stored_at <= self.past.time {
            // It had been deleted by then. Only the timeline of the newest snapshot gets such objects back.
            return Ok(true);
        }
        let next_ms =
            next_record_time(self.past, (name, first), self.end.index, identities).await?;
        if next_ms.as_ref().is_ok_and(|time_ms| !self.is_by_then(*time_ms)) {
            // Nothing was written between the end and that time.
            return Ok(false);
        }
        if self.continuations().any(|(_, versions)| versions.original().is_none()) {
            return Ok(true);
        }
        // The end is right if this object was the first upload of that record, and not a merge or an overwrite.
        let last_ms = name.end().map(|mark| mark.time_ms);
        let is_part_of_merge = self.continuations().any(|(other, _)| other.last > name.last);
        let may_be_merge = !is_part_of_merge && self.has_snapshot_before(first.stored_at);
        match next_ms {
            Ok(_) if is_part_of_merge => Ok(false),
            Ok(next_ms) => {
                // The snapshot that has caused a merge may have expired too.
                let span_ms = last_ms.unwrap_or(next_ms).saturating_sub(next_ms);
                let is_prompt = first.stored_at.duration_since(self.past.time) <= UPLOAD_DELAY
                    && i128::from(span_ms) <= UPLOAD_DELAY.as_millis();
                Ok(may_be_merge || !is_prompt)
            }
            Err(ObjectError::NoIdentity | ObjectError::WrongIdentity) => Ok(may_be_merge),
            Err(_) => Ok(may_be_merge || last_ms.is_none_or(|time_ms| self.is_by_then(time_ms))),
        }
    }

    /// Returns the first version of each note that was stored after the store's time.
    fn later_notes(&self) -> impl Iterator<Item = &Version> {
        let originals = self.survey.notes.values().filter_map(Versions::original);
        originals.filter(|version| version.stored_at > self.past.time)
    }

    /// Returns whether a snapshot was saved between the store's time and a later one.
    fn has_snapshot_before(&self, later: Timestamp) -> bool {
        self.later_notes().any(|version| version.stored_at <= later)
    }

    /// Returns whether the timeline is known to go on, although no object continues its end.
    async fn is_continuation_missing(&self) -> Result<bool, ReadError> {
        let base = self.survey.base.as_ref();
        if has_expired_snapshot(self.survey, base.map_or(0, |note| note.id), self.past.time) {
            return Ok(true);
        }
        let rules = base.and_then(|note| note.rules);
        if rules.is_some_and(|rules| rules.continuous_retain.is_none()) {
            // Such a store gets only snapshots.
            return Ok(false);
        }
        // Rotation removes changes from the oldest on. As long as one reaches the end, a gap behind it is the uploader's own.
        if self.tail.last_uploaded >= self.end.index {
            return Ok(false);
        }
        if !self.tail.objects.is_empty() {
            return Ok(true);
        }
        for version in self.later_notes() {
            let Some(note) = read_note(&self.past.bucket, version).await? else { continue };
            let own = note.history.map(|place| (place.timeline, place.record.index));
            let followed = note.follows.iter().flatten().map(|end| (end.timeline, end.index));
            let mut reached = followed.chain(own);
            return Ok(reached
                .any(|(timeline, index)| timeline == self.end.timeline && index > self.end.index));
        }
        Ok(false)
    }
}

/// Reads when the first record above an index was written, in milliseconds since 1970.
async fn next_record_time(
    past: &Past,
    (name, version): (ChangeName, &Version),
    index: Index,
    identities: Option<&Identities>,
) -> Result<Result<u64, ObjectError>, ReadError> {
    let Some(copy) = download(name, past.bucket.open(version).await, drop).await? else {
        return Ok(Err(ObjectError::Truncated));
    };
    let find = || {
        let mut reader = ChangeReader::new(name, copy, identities)?;
        while let Some(block) = reader.next_block()? {
            for record in state::history::decode(&block) {
                let record = record.map_err(|_| ObjectError::Damaged)?;
                if record.index > index {
                    return Ok(record.stamp.time_ms);
                }
            }
        }
        Err(ObjectError::Truncated)
    };
    match find() {
        Err(ObjectError::Read(error)) if is_local(&error) => Err(ReadError::Local(error)),
        found => Ok(found),
    }
}
