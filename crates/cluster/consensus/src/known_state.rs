//! Whether a server has the state of its cluster, and when that state was last known to be current.
//!
//! A server that started empty has the state when it has applied all that was committed when a leader first reached it. Until
//! then it has at most a beginning of the history, in which most things don't exist. A small file carries both facts over a
//! restart. Earlier releases ignore it, and a directory without it has the state if it has applied any entry.

use std::io;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};

use crate::consensus::Consensus;
use crate::disk::Disk;
use crate::durable;
use crate::log::{EntryId, Log};
use crate::space::Space;

/// Empty while the server lacks the state. Otherwise an index, a time at which the state at that index was current, and
/// the number of voters then.
const FILE: &str = "last-contact";

#[derive(Debug, Default)]
pub(crate) struct KnownState {
    has_state: AtomicBool,
    /// The commit index in the first message of a leader.
    first_commit: OnceLock<u64>,
    /// The time in the file at the start, if the state had reached its index.
    current_at_start: Option<u64>,
    /// The time in the file at the start, whatever its index.
    contact_at_start: Option<u64>,
}

impl KnownState {
    /// Reads the file, after the entries that are known to be committed have been applied.
    pub(crate) fn load(disk: &dyn Disk, log: &Log, applied: Option<EntryId>) -> io::Result<Self> {
        let content = match durable::read(disk, FILE)? {
            durable::Read::Content(content) => Some(content),
            durable::Read::Missing | durable::Read::Damaged(_) => None,
        };
        let is_marked = content.as_ref().is_some_and(Vec::is_empty);
        let saved = content.and_then(|content| {
            let (index, time) = content.split_first_chunk()?;
            Some((u64::from_le_bytes(*index), u64::from_le_bytes(*time.first_chunk()?)))
        });
        let contact_at_start = saved.map(|(_, at)| at);
        let Some(applied) = applied else {
            if !is_marked && !disk.is_volatile() {
                // Queued before any entry. A failure stops the log.
                log.replace(FILE, Vec::new(), Box::new(drop));
            }
            return Ok(Self { contact_at_start, ..Self::default() });
        };
        Ok(Self {
            has_state: AtomicBool::new(!is_marked),
            current_at_start: saved.filter(|(index, _)| *index <= applied.index).map(|(_, at)| at),
            contact_at_start,
            ..Self::default()
        })
    }

    /// Records that this server lacks the state, before it gives up files. What they leave may be a mere beginning.
    pub(crate) async fn forget(disk: &dyn Disk) -> io::Result<()> {
        durable::replace(disk, FILE, &[]).await
    }

    /// Returns the number of voters when the file was saved, if it tells.
    pub(crate) fn saved_voters(disk: &dyn Disk) -> io::Result<Option<u64>> {
        let durable::Read::Content(content) = durable::read(disk, FILE)? else { return Ok(None) };
        Ok(content.as_chunks().0.get(2).copied().map(u64::from_le_bytes))
    }

    /// Records the commit index in a message of a leader.
    pub(crate) fn record_commit(&self, index: u64) {
        self.first_commit.get_or_init(|| index);
    }
}

impl Consensus {
    /// Returns whether the state machine has a state that was current in the cluster at some time, however long ago.
    pub fn has_state(&self) -> bool {
        let known = self.known_state();
        if known.has_state.load(Ordering::Acquire) {
            return true;
        }
        let Some(applied) = self.applied() else { return false };
        let leadership = self.leadership().borrow().clone();
        let has_state = (leadership.is_leader && leadership.term == applied.term)
            || known.first_commit.get().is_some_and(|commit| *commit <= applied.index);
        known.has_state.fetch_or(has_state, Ordering::AcqRel);
        has_state
    }

    /// Saves for the next start that this server has the state, and that it was current at this time of the caller's clock.
    ///
    /// Returns whether that is saved: not without the state, and not on a disk that can't store.
    pub fn save_current_at(&self, time: u64) -> bool {
        let applied = self.applied().filter(|_| self.has_state() && self.space() != Space::Full);
        let Some(applied) = applied else { return false };
        let voters = self.status().voters.len() as u64;
        let content = [applied.index, time, voters].map(u64::to_le_bytes).concat();
        self.log().replace(FILE, content, Box::new(drop));
        true
    }

    /// Returns the time that [`save_current_at`](Self::save_current_at) last saved before this start.
    pub fn contact_at_start(&self) -> Option<u64> {
        self.known_state().contact_at_start
    }

    /// Like [`contact_at_start`](Self::contact_at_start), but only if this server has started with the state of that time.
    ///
    /// After a power failure it may not know that its last entries were committed, and then starts with an older state.
    pub fn current_at_start(&self) -> Option<u64> {
        self.known_state().current_at_start
    }
}
