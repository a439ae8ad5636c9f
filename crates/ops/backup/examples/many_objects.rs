//! Measures the plan and the retention for a store with a month of hourly snapshots. The argument is the number of objects.
#![allow(clippy::print_stdout, reason = "it prints its result")]

use std::time::{Duration, Instant, UNIX_EPOCH};

use backup::history::{ChangeName, Changes, Timelines};
use backup::stores::{StoredChanges, StoredSnapshot};
use backup::{
    HistoryPlace, Listed, Name, Note, NoteState, OwnerRecord, Policy, Retention, Rotation, Rotator,
    Rules, StoreMetadata, Summary, Survey,
};
use model::history::{Origin, RecordId};

const HOURS: u64 = 720;

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let count: u64 = std::env::args().nth(1).map_or(Ok(1_000_000), |it| it.parse())?;
    let (timeline, interval) = (uuid::Uuid::from_u128(1), Duration::from_secs(3600));
    let objects = Vec::from_iter((0..count).map(|at| {
        let name =
            ChangeName { times: Some((at, at + 1)), ..ChangeName::new(timeline, at, at + 1) };
        StoredChanges { name, size: 1, modified_at: UNIX_EPOCH }
    }));
    let listed = Vec::from_iter((0..HOURS).map(|hour| {
        let (index, id) = (count * hour / HOURS, hour * 3_600_000_000_000);
        let (name, modified_at) =
            (Name { id, encrypted: false }, UNIX_EPOCH + Duration::from_nanos(id));
        let stored = StoredSnapshot { name, size: 1, modified_at, has_note: true };
        let record = RecordId { index, time_ms: index };
        let note = Note {
            summary: Some(Summary { index, ..Summary::default() }),
            history: Some(HistoryPlace { timeline, origin: Origin::Enable, record }),
            failure: None,
            ..Note::unverified(&stored, jiff::Timestamp::UNIX_EPOCH)
        };
        Listed { stored, note: NoteState::Present(Box::new(note)) }
    }));
    let began = Instant::now();
    let ranges = Timelines::new(&listed, &objects).all[0].restorable();
    println!("plan: {:.2?}, {ranges:?}", began.elapsed());
    let (began, retention) = (Instant::now(), Retention { newest: 30, ..Retention::default() });
    let rules = Rules { retention, interval, continuous_retain: Some(interval * 168) };
    let policy = Policy { rules, rotator: Rotator::Servers, gets_changes: true };
    let saved = listed[listed.len() - 1].stored.name;
    let metadata = StoreMetadata::of(listed, OwnerRecord::default());
    let changes = Changes { objects, ..Changes::default() };
    let survey = Survey { metadata: &metadata, changes: &changes, damaged: &[] };
    let expired = Rotation::plan(survey, policy, saved)?.expired_changes;
    println!("rotation: {:.2?}, {} objects expire", began.elapsed(), expired.len());
    Ok(())
}
