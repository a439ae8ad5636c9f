//! Changes a store behind the back of its uploaders.

use std::collections::BTreeSet;

use rand::RngExt;
use storage::sim::{Objects, Request};

use super::SimStore;
use crate::backups::keys::Key;

impl SimStore {
    /// Flips a random bit of an object, if the store has it.
    pub(crate) fn flip_bit(&self, key: &str) {
        let Some(content) = self.content(key) else { return };
        let position = self.state().rng.random_range(0..content.len());
        self.bucket.objects().flip_bit(key, |_| position);
        self.recorder.record_damage(key, self.content(key).unwrap_or_default());
        self.state().has_suffered = true;
    }

    /// Lets an object vanish, if the store has it.
    pub(crate) fn lose(&self, key: &str) {
        self.with_losses(|| drop(self.bucket.objects().remove(key)));
    }

    /// Returns the present contents, for [`Self::set_back`].
    pub(crate) fn remember(&self) -> Objects {
        self.bucket.objects().clone()
    }

    /// Replaces all objects by earlier ones, as the restore of a file server does.
    pub(crate) fn set_back(&self, earlier: Objects) {
        self.with_losses(|| *self.bucket.objects() = earlier);
    }

    /// Lets a request arrive a second time, when its sender has gone on.
    pub(super) fn repeat(&self, request: &Request) {
        self.with_losses(|| drop(request.execute(None)));
        self.recorder.count("repeated requests");
    }

    /// Makes a change, and records the objects that it removes or replaces.
    fn with_losses(&self, change: impl FnOnce()) {
        let before = self.objects();
        change();
        let after = self.objects();
        let mut state = self.state();
        state.has_suffered |= before != after;
        let lost = before.into_iter().filter(|(key, content)| after.get(key) != Some(content));
        state.losses.extend(lost);
    }

    /// Returns whether a fault has ever removed or changed one of its objects.
    pub(crate) fn has_suffered(&self) -> bool {
        self.state().has_suffered
    }

    /// Returns the keys of the snapshots and change objects whose bytes no upload has had.
    pub(crate) fn damaged(&self) -> BTreeSet<String> {
        let mut objects = self.objects();
        objects.retain(|key, content| {
            let is_data = matches!(Key::parse(key), Key::Snapshot(_) | Key::Changes(_));
            is_data && !self.recorder.was_uploaded(key, content)
        });
        objects.into_keys().collect()
    }
}
