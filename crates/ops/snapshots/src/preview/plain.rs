//! Decides which keys are plain, and compares them.
//!
//! A key is plain if no rule of a restore reads it, and if the restore only writes or deletes it.

use std::collections::BTreeMap;

use model::{RestoreMode, RestorePart, Text};
use state::archive::ItemKind;
use state::diff::{Change, Difference, LISTED_MAX};

use super::keys::Key;

/// The end of the key that lists a semaphore's holders. A restore leaves it to the living sessions.
const SEMAPHORE_SUFFIX: &[u8] = b".lock";

/// The prefix of the backup's own keys, which [`state::View::objection`] doesn't count as a cluster's data.
const BACKUP_PREFIX: &[u8] = b"consul-snapshot/";

/// What a restore would do to the plain keys.
#[derive(Debug, Default)]
pub(super) struct PlainKeys {
    /// The prefixes below which it deletes the keys that the snapshot lacks.
    replaced: Vec<Text>,
    /// Whether a present key was left to be loaded that shows that the cluster has data.
    shows_data: bool,
    same: u64,
    listed: BTreeMap<String, Change>,
    unlisted: BTreeMap<Change, u64>,
}

impl PlainKeys {
    /// Begins the comparison for the restore of a part, or of everything.
    pub(super) fn new(part: Option<&RestorePart>) -> Self {
        let replaced = match part {
            None => vec![Text::default()],
            Some(part) if part.mode() == RestoreMode::Replace => part.target_prefixes(),
            Some(_) => Vec::new(),
        };
        Self { replaced, ..Self::default() }
    }

    /// Compares the present and the wanted version of one key. Returns `false` if they have to be loaded instead.
    pub(super) fn compare(&mut self, before: Option<&Key>, after: Option<&Key>) -> bool {
        let Some(Key { name, .. }) = before.or(after) else { return true };
        if before.is_some() && !self.shows_data {
            self.shows_data = !name.starts_with(BACKUP_PREFIX);
            return false;
        }
        let is_locked = before.into_iter().chain(after).any(|key| key.entry.session().is_some());
        if is_locked || name.ends_with(SEMAPHORE_SUFFIX) {
            return false;
        }
        let change = match (before.map(|key| key.entry.parts()), after.map(|key| key.entry.parts()))
        {
            // A restore doesn't always take the snapshot's lock index.
            (Some(before), Some(after)) if before.lock_index != after.lock_index => return false,
            (Some(before), Some(after)) => {
                let differs = before.flags != after.flags || before.value != after.value;
                differs.then_some(Change::Changed)
            }
            (Some(_), None) => {
                let is_replaced = self.replaced.iter().any(|prefix| name.starts_with(prefix));
                is_replaced.then_some(Change::Removed)
            }
            (None, _) => Some(Change::Added),
        };
        let Some(change) = change else {
            self.same += 1;
            return true;
        };
        // Names that aren't UTF-8 may look alike, and the comparison of loaded states numbers them.
        let shown = String::from_utf8_lossy(name);
        if shown.contains(char::REPLACEMENT_CHARACTER) {
            return false;
        }
        if self.listed.len() < LISTED_MAX {
            self.listed.insert(shown.into_owned(), change);
        } else {
            *self.unlisted.entry(change).or_default() += 1;
        }
        true
    }

    /// Adds the plain keys to the difference of all other objects.
    pub(super) fn add_to(self, difference: &mut Difference) {
        let Self { same, mut listed, unlisted, .. } = self;
        if same > 0 {
            *difference.same.entry(ItemKind::Key).or_default() += same;
        }
        listed.extend(difference.changes.remove(&ItemKind::Key).unwrap_or_default());
        if !listed.is_empty() {
            difference.changes.insert(ItemKind::Key, listed);
        }
        for (change, count) in unlisted {
            *difference.unlisted.entry((ItemKind::Key, change)).or_default() += count;
        }
    }
}
