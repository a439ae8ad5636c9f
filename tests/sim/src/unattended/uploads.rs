//! The model of a leader's backup. It writes real notes, names, heartbeats and records of removals, and no contents.

use std::sync::Arc;

use backup::attempts::record_removal;
use backup::history::ChangeName;
use backup::stores::{Store, StoreError};
use backup::{
    Branch, HEARTBEAT_INTERVAL, Heartbeat, HistoryPlace, Name, Note, Rotator, Series, Summary,
};
use bytes::Bytes;
use futures::FutureExt as _;

use super::log::Entry;
use super::stores::{FIRST_SNAPSHOT_ID, url};
use super::world::{State, Time};

/// How far a cluster is with one store.
pub(super) struct Upload {
    base: Arc<Entry>,
    /// The last entry, and the one object that has all changes since the base.
    last: Arc<Entry>,
    changes: Option<String>,
    next_beat: Time,
}

pub(super) fn step(state: &mut State, cluster: usize, leader: usize, now: Time) {
    if now < state.machines[leader].without_stores_until {
        return;
    }
    let committed = Arc::clone(&state.clusters[cluster].committed);
    let settings = &committed.settings;
    let takes_writes = |state: &mut State, store: usize| {
        let odds = if now < state.stores[store].slow_until { 10 } else { 3 };
        now >= state.stores[store].down_until
            && state.stores[store].unmounted.is_none()
            && state.one_in(odds)
    };
    for &store in &settings.stores {
        if takes_writes(state, store) {
            let earlier = state.clusters[cluster].uploads.remove(&store);
            let mut upload = earlier.unwrap_or_else(|| save_snapshot(state, store, &committed));
            save_changes(state, store, &mut upload, &committed);
            if now >= upload.next_beat && state.stores[store].takes_heartbeats && !state.one_in(4) {
                beat(state, store, leader, &committed, now);
                upload.next_beat = now + HEARTBEAT_INTERVAL * 4 / 5;
            }
            state.clusters[cluster].uploads.insert(store, upload);
        }
    }
    for &store in &settings.removed_stores {
        if state.one_in(3) && takes_writes(state, store) {
            close(state, store, &committed);
        }
    }

    let led = &state.clusters[cluster];
    let ends = settings.stores.iter().map(|store| Some(&led.uploads.get(store)?.last));
    if let Some(Some(synced)) = ends.min_by_key(|end| end.map(|entry| entry.id)) {
        state.datacenters[led.datacenter].synced.insert(settings.generation.id, Arc::clone(synced));
    }
}

/// Sends requests to a store, which answers at once.
fn write(
    state: &State,
    store: usize,
    requests: impl AsyncFnOnce(&Store) -> Result<(), StoreError>,
) {
    let store = Store::new(state.stores[store].bucket.open());
    let result = Box::pin(requests(&store)).now_or_never().expect("no request waits");
    result.expect("no request fails");
}

fn save_snapshot(state: &State, store: usize, entry: &Arc<Entry>) -> Upload {
    let settings = &entry.settings;
    let name = Name { id: FIRST_SNAPSHOT_ID + entry.id, encrypted: false };
    let place = HistoryPlace {
        timeline: settings.timeline.id,
        origin: settings.timeline.origin,
        record: entry.record(),
    };
    let note = Note {
        id: name.id,
        summary: Some(Summary { index: entry.index, term: entry.term, ..Summary::default() }),
        history: Some(place),
        generation: Some(Branch::Generation(settings.generation.id)),
        follows: Some(settings.follows.clone()),
        rank: Some(settings.generation.rank),
        ..Note::default()
    };
    state.stores[store].bucket.insert(&name.to_string(), Bytes::new());
    write(state, store, async |store| store.write_note(name, note.encode().into()).await);
    state.record(&format!("store {store} gets a snapshot at {}", entry.describe()));
    Upload {
        base: Arc::clone(entry),
        last: Arc::clone(entry),
        changes: None,
        next_beat: Time::ZERO,
    }
}

fn save_changes(state: &State, store: usize, upload: &mut Upload, last: &Arc<Entry>) {
    if upload.last.id == last.id {
        return;
    }
    let range = ChangeName::new(last.settings.timeline.id, upload.base.index, last.index);
    let key = ChangeName { times: Some((upload.base.id, last.id)), ..range }.to_string();
    let bucket = &state.stores[store].bucket;
    bucket.insert(&key, Bytes::new());
    if let Some(merged) = upload.changes.replace(key) {
        bucket.objects().remove(&merged);
    }
    upload.last = Arc::clone(last);
}

fn beat(state: &State, store: usize, leader: usize, committed: &Entry, now: Time) {
    let leader = &state.machines[leader];
    let generation = Branch::Generation(committed.settings.generation.id);
    let cluster = state.datacenters[leader.datacenter].fingerprint;
    let series = Series { cluster, generation, writer: Rotator::Servers };
    let counter = now.as_secs();
    let heartbeat = Heartbeat { counter, generation, node: leader.name.clone(), oldest: counter };
    write(state, store, async |store| store.write_heartbeat(series, &heartbeat).await);
}

/// Gives a removed store its last record, if it has a backup without writes that this cluster lacks.
fn close(state: &mut State, store: usize, committed: &Arc<Entry>) {
    let contents = state.stores[store].contents();
    if contents.successors().is_some() {
        return;
    }
    let ends = contents.ends(&state.entries);
    if !ends.is_empty() && ends.iter().all(|end| committed.contains(end)) {
        let successors = committed.settings.stores.iter().copied().map(url).collect();
        write(state, store, async |store| record_removal(store, successors).await);
        state.record(&format!("store {store} gets the record of its removal"));
        state.count("removed stores");
    }
}
