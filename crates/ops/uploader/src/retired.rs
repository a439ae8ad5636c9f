//! Stops the uploads of a rebuilt cluster if a store shows that its predecessor has retired one of its recipients.
//!
//! A rebuild from a stale store inherits the keys of that time. The store that knows better may return at any time.

use std::collections::BTreeSet;
use std::time::Duration;

use backup::rebuild::KeyHistory;
use backup::stores::StoreError;
use backup::{Branch, Depth, StoreMetadata};
use futures::future::join_all;
use locks::Mutex;
use model::history::TimelineEnd;
use tokio::sync::OnceCell;

use super::standing::texts;
use super::take::{LONG_STORE_TIMEOUT, within};
use super::{Destination, Settings};

/// How long the first upload waits for the other stores.
const OTHERS_TIMEOUT: Duration = Duration::from_secs(3);

/// The timelines that a cluster follows, and what its stores have shown of their keys.
#[derive(Debug)]
pub struct Predecessors {
    followed: Vec<TimelineEnd>,
    own: Branch,
    /// The recipients that an earlier leader has found to be retired.
    recorded: Vec<String>,
    seen: Mutex<Seen>,
    first_look: OnceCell<()>,
}

#[derive(Debug, Default)]
struct Seen {
    keys: KeyHistory,
    /// The [arguments](Destination::arguments) of the stores that were read.
    stores: BTreeSet<String>,
}

impl Predecessors {
    /// Takes the ends of a cluster's timelines, the id of its generation, and the recipients that are known to be retired.
    pub fn new(followed: Vec<TimelineEnd>, generation: u32, recorded: Vec<String>) -> Self {
        let (seen, first_look) = Default::default();
        Self { followed, own: Branch::Generation(generation), recorded, seen, first_look }
    }

    /// Reads a store, unless it has shown its snapshots before.
    async fn read(&self, place: &Destination) -> Result<(), StoreError> {
        if self.seen.lock().stores.contains(&place.arguments) {
            return Ok(());
        }
        let metadata = StoreMetadata::read(&place.store, Depth::Recent).await?;
        let mut seen = self.seen.lock();
        seen.keys.learn(&metadata.snapshots);
        // A share that is away looks empty.
        if !metadata.snapshots.is_empty() && metadata.unreadable().is_none() {
            seen.stores.insert(place.arguments.clone());
        }
        Ok(())
    }
}

/// Reads a store before the first upload to it, and all others before the first of all.
///
/// # Errors
/// If nothing may be uploaded to it.
pub(super) async fn examine(settings: &Settings, place: &Destination) -> Result<(), StoreError> {
    let Some(predecessors) = &settings.predecessors else { return Ok(()) };
    let read_all = async || {
        let all = join_all(settings.destinations.iter().map(|it| predecessors.read(it)));
        let _ = tokio::time::timeout(OTHERS_TIMEOUT, all).await;
    };
    predecessors.first_look.get_or_init(read_all).await;
    match within(LONG_STORE_TIMEOUT, predecessors.read(place)).await {
        // The credentials may permit only uploads.
        Ok(()) | Err(StoreError::AccessDenied { .. }) => check(settings),
        Err(error) => Err(error),
    }
}

/// Notes what a later look at a store has found.
pub(super) fn learn(settings: &Settings, metadata: &StoreMetadata) {
    if let Some(predecessors) = &settings.predecessors {
        predecessors.seen.lock().keys.learn(&metadata.snapshots);
    }
}

/// Returns the recipients of the settings that are known to be retired.
pub(super) fn known(settings: &Settings) -> Vec<String> {
    let Some(it) = &settings.predecessors else { return Vec::new() };
    let retired = it.seen.lock().keys.retired_after(&it.followed, Some(it.own));
    let is_retired = |key: &String| retired.contains(key) || it.recorded.contains(key);
    texts(&settings.recipients).into_iter().filter(is_retired).collect()
}

/// Fails if a recipient is known to be retired.
pub(super) fn check(settings: &Settings) -> Result<(), StoreError> {
    match known(settings).first() {
        None => Ok(()),
        Some(key) => Err(StoreError::failed(
            format_args!(
                "nothing is uploaded, since a store shows that the lost cluster has retired the key {key}"
            ),
            "name the key that has replaced it with 'consul snapshot configure -encrypt-to'",
        )),
    }
}
