//! Lets an election take as long as the disks need.
//!
//! A vote is saved by the candidate and then by each voter, which may take longer than any election timeout. The Raft
//! library would begin the next election meanwhile, and none would ever end. But an election needs the pre-votes of a
//! majority. So a server neither grants nor requests one while it saves a vote, and for as long again, in which the winner
//! announces itself, or a slower voter decides between two candidates. So the timeout of elections follows the disks that
//! take part in them. With fast disks the pause is a few milliseconds.

use std::sync::Arc;
use std::time::Duration;

use locks::Mutex;
use tokio::time::Instant;

use crate::raft::link::DISK_WAIT_MAX;

/// The time in which this server supports no new election. Clones share it.
#[derive(Clone, Debug)]
pub(crate) struct ElectionPause {
    state: Arc<Mutex<State>>,
    /// The longest pause after a vote is saved, unless the vote before was slow as well. A disk that hung once for an hour
    /// must not cause a pause of another.
    after_max: Duration,
    /// How long it took to save the last vote.
    last_save: Arc<Mutex<Duration>>,
}

#[derive(Clone, Copy, Debug)]
enum State {
    Saving,
    Until(Instant),
}

impl ElectionPause {
    pub(crate) fn new(after_max: Duration) -> Self {
        let state = Arc::new(Mutex::new(State::Until(Instant::now())));
        Self { state, after_max, last_save: Arc::default() }
    }

    /// Runs the saving of a vote. The library saves one at a time, and stops if it doesn't wait for the end.
    pub(crate) async fn around<T>(&self, save: impl Future<Output = T>) -> T {
        let began = Instant::now();
        *self.state.lock() = State::Saving;
        let saved = save.await;
        let taken = began.elapsed().min(DISK_WAIT_MAX);
        let before = std::mem::replace(&mut *self.last_save.lock(), taken);
        *self.state.lock() = State::Until(Instant::now() + taken.min(before.max(self.after_max)));
        saved
    }

    pub(crate) fn is_running(&self) -> bool {
        match *self.state.lock() {
            State::Saving => true,
            State::Until(end) => Instant::now() < end,
        }
    }
}
