//! Checks that a store misses what it has lost, and nothing else.

use std::sync::Arc;

use backup::history::{ChangeName, MissingFinder};
use rand::seq::IndexedRandom;
use rand_chacha::ChaCha8Rng;

use super::rereading::{note_of, recorded_keys};
use super::scenario::{DAY_MS, has_alarm};
use super::stores::Contents;
use super::truth::Run;
use crate::backups::{Host, Key, ObjectBytes, SimStore};
use crate::check::Violation;
use crate::world::within;

/// How far the ids of two snapshots may be apart without a leap of a clock between them, in nanoseconds.
const SAME_CLOCK_NS: u64 = DAY_MS.cast_unsigned() * 1_000_000;

/// Checks that nothing is called missing in a store whose objects no fault has touched.
pub(super) async fn check_nothing_missing(run: &Run, store: &SimStore) -> Result<(), Violation> {
    if store.has_suffered() {
        return Ok(());
    }
    let property = "what rotation has removed isn't missing";
    match Box::pin(MissingFinder::default().find(&store.copy())).await {
        Ok(missing) if missing.is_empty() => {
            run.count("complete stores");
            Ok(())
        }
        found => Err(Violation::new(property, format!("{found:?}"))),
    }
}

fn newest_id(objects: &ObjectBytes) -> u64 {
    let id = |key: &String| if let Key::Snapshot(name) = Key::parse(key) { name.id } else { 0 };
    objects.keys().map(id).max().unwrap_or(0)
}

fn restores(contents: &Contents, name: ChangeName) -> bool {
    contents.claims().into_iter().any(|(timeline, first, last)| {
        timeline == name.timeline && first <= name.after && name.last <= last
    })
}

/// Returns the keys of the objects that the store's records list, and that its rules keep by any clock.
fn promised_keys(objects: &ObjectBytes, contents: &Contents) -> Vec<String> {
    let newest = newest_id(objects);
    let [snapshots, changes] = recorded_keys(objects);
    let mut promised = Vec::new();
    let mut bases = Vec::new();
    for key in snapshots {
        let Some(note) = note_of(objects, &key) else { continue };
        if newest - note.id > SAME_CLOCK_NS {
            continue;
        }
        bases.extend(note.history);
        if note.rules.is_some_and(|rules| rules.retention.keeps_all()) {
            promised.push(key);
        }
    }
    for key in changes {
        let Key::Changes(name) = Key::parse(&key) else { continue };
        let follows_base = bases
            .iter()
            .any(|base| base.timeline == name.timeline && base.record.index <= name.after);
        if follows_base && restores(contents, name) {
            promised.push(key);
        }
    }
    promised
}

/// Returns whether a store has a snapshot, or the points of a change object.
async fn has(run: &Run, store: &SimStore, key: &str) -> Result<bool, String> {
    let Key::Changes(name) = Key::parse(key) else {
        return Ok(recorded_keys(&store.objects())[0].iter().any(|recorded| recorded == key));
    };
    let contents = Contents::read(run, store).await.map_err(|violation| violation.what)?;
    Ok(restores(&contents, name))
}

/// Lets an object of the first store vanish. Checks that it is copied from another store, and is an alarm if none has it.
pub(super) async fn check_loss(
    run: &Run,
    stores: &[Arc<SimStore>],
    hosts: &[Arc<Host>],
    rng: &mut ChaCha8Rng,
) -> Result<(), Violation> {
    let (store, others) = (&stores[0], &stores[1..]);
    let objects = store.objects();
    let candidates = promised_keys(&objects, &Contents::read(run, store).await?);
    let Some(key) = candidates.choose(rng) else { return Ok(()) };
    run.world.record("damage", || format!("{key} vanishes"));
    store.lose(key);
    within(120, "a missing object is copied from another store, or reported", async || {
        let has_expired = newest_id(&store.objects()) > newest_id(&objects) + SAME_CLOCK_NS;
        if has_expired || has(run, store, key).await? {
            return Ok(());
        }
        for other in others {
            if other.damaged().is_empty() && has(run, other, key).await? {
                return Err(format!("{key} stays missing, although another store has it"));
            }
        }
        if !has_alarm(hosts).await {
            return Err(format!("no alarm follows the loss of {key}"));
        }
        Ok(())
    })
    .await?;
    run.count("comparisons after a loss");
    Ok(())
}
