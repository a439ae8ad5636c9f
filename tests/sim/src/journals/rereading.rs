//! Damages objects whose checksums a store has, lets their turn come, and checks that none is overlooked.
//!
//! The real uploader reads each object once in 28 days. Setting its clock ahead makes all of them due.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use backup::{Checksummer, Note};
use rand::RngExt;
use rand::seq::IndexedRandom;
use rand_chacha::ChaCha8Rng;

use super::scenario::{DAY_MS, has_alarm};
use super::truth::Run;
use crate::backups::{AgentControls, Host, Key, ObjectBytes, SimStore, note_key};
use crate::check::Violation;
use crate::world::within;

/// A date after all that the faults give a clock, as an offset.
const LAST_LEAP_MS: i64 = 3_000 * DAY_MS;

/// Sets the snapshot agents' clocks ahead by the time in which every object has its turn.
pub(super) fn skip_a_month(agents: &[Arc<AgentControls>]) {
    for agent in agents {
        agent.offset_ms.fetch_add(28 * DAY_MS, Ordering::Relaxed);
    }
}

/// Returns whether a store has an object that points need, and has recorded the hash of its bytes.
fn is_recorded(objects: &ObjectBytes, key: &str) -> bool {
    let Some(content) = objects.get(key) else { return false };
    let mut checksummer = Checksummer::default();
    checksummer.update(content);
    let sha256 = checksummer.finish().sha256;
    match Key::parse(key) {
        Key::Snapshot(_) => note_of(objects, key)
            .is_some_and(|note| note.failure.is_none() && note.sha256 == Some(sha256)),
        Key::Changes(_) => {
            let line = format!("{key} {sha256}");
            let mut lists = objects.iter().filter(|(key, _)| key.starts_with("checksums/"));
            !is_merged(objects, key)
                && lists.any(|(_, list)| String::from_utf8_lossy(list).contains(&line))
        }
        Key::Note(_) | Key::Foreign | Key::Other => false,
    }
}

pub(super) fn note_of(objects: &ObjectBytes, key: &str) -> Option<Note> {
    Note::decode(objects.get(&note_key(key.parse().ok()?))?).ok()
}

/// Returns whether a larger change object has the records of this one.
fn is_merged(objects: &ObjectBytes, key: &str) -> bool {
    let Key::Changes(name) = Key::parse(key) else { return false };
    objects.keys().any(|other| {
        matches!(Key::parse(other), Key::Changes(other) if other.timeline == name.timeline
            && other.after <= name.after
            && name.last <= other.last
            && (other.after, other.last) != (name.after, name.last))
    })
}

/// Returns the keys of the objects whose hashes a store has recorded: those of snapshots, and those of change objects.
pub(super) fn recorded_keys(objects: &ObjectBytes) -> [Vec<String>; 2] {
    let recorded = objects.keys().filter(|key| is_recorded(objects, key)).cloned();
    recorded.partition(|key| matches!(Key::parse(key), Key::Snapshot(_))).into()
}

/// Returns why a flipped bit in the first store isn't dealt with yet.
fn check_flipped(key: &str, stores: &[Arc<SimStore>], has_alarm: bool) -> Result<(), String> {
    let objects = stores[0].objects();
    let note = note_of(&objects, key);
    let is_given_up = match Key::parse(key) {
        Key::Snapshot(_) => note.is_none(),
        _ => is_merged(&objects, key),
    };
    if is_given_up || !stores[0].damaged().contains(key) {
        return Ok(());
    }
    if stores[1..].iter().any(|other| is_recorded(&other.objects(), key)) {
        return Err(format!("{key} isn't repaired, although another store has it"));
    }
    if note.is_some_and(|note| note.failure.is_none()) {
        return Err(format!("the note of {key} still promises it"));
    }
    if !has_alarm {
        return Err(format!("no alarm follows the damage of {key}"));
    }
    Ok(())
}

/// Flips a bit of a snapshot and of a change object in the first store, and sometimes in their copies too.
/// Checks that each is repaired from another store, and is an alarm if none has it whole.
pub(super) async fn check_rereading(
    run: &Run,
    stores: &[Arc<SimStore>],
    agents: &[Arc<AgentControls>],
    hosts: &[Arc<Host>],
    rng: &mut ChaCha8Rng,
) -> Result<(), Violation> {
    let candidates = recorded_keys(&stores[0].objects());
    let flipped: Vec<&String> = candidates.iter().filter_map(|keys| keys.choose(rng)).collect();
    for key in &flipped {
        let count = if rng.random_bool(0.4) { stores.len() } else { 1 };
        run.world.record("damage", || format!("{key} in {count} stores"));
        stores[..count].iter().for_each(|store| store.flip_bit(key));
    }
    for agent in agents {
        agent.offset_ms.store(LAST_LEAP_MS, Ordering::Relaxed);
        // After a fault of its store, a process would wait for an hour of the simulation.
        agent.wants_restart.store(true, Ordering::Relaxed);
    }
    within(120, "a damaged object is repaired or reported", async || {
        let has_alarm = has_alarm(hosts).await;
        flipped.iter().try_for_each(|key| check_flipped(key, stores, has_alarm))
    })
    .await?;
    run.count("rereadings after damage");
    Ok(())
}
