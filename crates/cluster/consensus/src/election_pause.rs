//! Lets an election take as long as the disks need.
//!
//! A vote is saved by the candidate and then by each voter, which may take longer than any election timeout. The Raft
//! library would begin the next election meanwhile, and none would ever end. But an election needs the pre-votes of a
//! majority. So a server neither grants nor requests one while it saves a vote, and for as long again, in which the winner
//! announces itself, or a slower voter decides between two candidates. So the timeout of elections follows the disks that
//! take part in them. With fast disks the pause is a few milliseconds.
//!
//! A candidate asks for votes only when it has saved its own. Until then, the timeouts of its supporters expire again and
//! again, and they would stand against it in each term. So after an election without a winner, a server that grants a
//! pre-vote gives that candidate a head start. It takes a turn itself before it gives another, since the candidate may
//! never reach a majority.

use std::sync::Arc;
use std::time::Duration;

use locks::Mutex;
use tokio::time::Instant;

use crate::raft::link::DISK_WAIT_MAX;

/// A head start as a multiple of the last pause. The candidate may have to wait for the save of another voter, for that
/// voter's pause, and for its own save. The fourth part allows for syncs that vary.
const HEAD_START_FACTOR: u32 = 4;

/// The time in which this server supports no new election. Clones share it.
#[derive(Clone, Debug)]
pub(crate) struct ElectionPause {
    state: Arc<Mutex<State>>,
    /// The longest pause after a vote is saved, unless the vote before was slow as well. A disk that hung once for an hour
    /// must not cause a pause of another.
    after_max: Duration,
    /// How long it took to save the last vote.
    last_save: Arc<Mutex<Duration>>,
    head_start: Arc<Mutex<HeadStart>>,
}

/// The time in which this server doesn't stand against a candidate that it supports.
#[derive(Debug, Default)]
struct HeadStart {
    /// Zero if the last election had a winner.
    length: Duration,
    /// The end of the one that was given since this server's last turn.
    end: Option<Instant>,
}

#[derive(Clone, Copy, Debug)]
enum State {
    Saving,
    Until(Instant),
}

impl ElectionPause {
    pub(crate) fn new(after_max: Duration) -> Self {
        let state = Arc::new(Mutex::new(State::Until(Instant::now())));
        Self { state, after_max, last_save: Arc::default(), head_start: Arc::default() }
    }

    /// Runs the saving of a vote. The library saves one at a time, and stops if it doesn't wait for the end.
    pub(crate) async fn around<T>(&self, save: impl Future<Output = T>) -> T {
        let began = Instant::now();
        *self.state.lock() = State::Saving;
        let saved = save.await;
        let taken = began.elapsed().min(DISK_WAIT_MAX);
        let before = std::mem::replace(&mut *self.last_save.lock(), taken);
        let pause = taken.min(before.max(self.after_max));
        *self.state.lock() = State::Until(Instant::now() + pause);
        *self.head_start.lock() = HeadStart { length: pause * HEAD_START_FACTOR, end: None };
        saved
    }

    /// Records that an election has a winner. The disks may be fast again by the next one.
    pub(crate) fn note_winner(&self) {
        *self.head_start.lock() = HeadStart::default();
    }

    /// Records that this server has granted a pre-vote.
    pub(crate) fn give_head_start(&self) {
        let HeadStart { length, end } = &mut *self.head_start.lock();
        end.get_or_insert(Instant::now() + *length);
    }

    /// Returns whether this server may request pre-votes now, which counts as its turn.
    pub(crate) fn take_turn(&self) -> bool {
        if self.is_running() {
            return false;
        }
        let end = &mut self.head_start.lock().end;
        end.take_if(|end| *end <= Instant::now());
        end.is_none()
    }

    pub(crate) fn is_running(&self) -> bool {
        match *self.state.lock() {
            State::Saving => true,
            State::Until(end) => Instant::now() < end,
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::sleep;

    use super::*;

    const SAVE: Duration = Duration::from_secs(3);

    /// Returns a server that has saved one vote in this time, and has waited out its pause.
    async fn after_a_vote(taken: Duration) -> ElectionPause {
        let pause = ElectionPause::new(SAVE);
        pause.around(sleep(taken)).await;
        assert!(!pause.take_turn());
        sleep(SAVE).await;
        pause
    }

    #[tokio::test(start_paused = true)]
    async fn a_candidate_that_keeps_asking_leaves_this_server_its_turns() {
        // A disk that hung once doesn't lengthen the head start.
        for taken in [SAVE, Duration::from_secs(3600)] {
            let pause = after_a_vote(taken).await;
            for has_turn in [false, false, false, false, true].repeat(2) {
                pause.give_head_start();
                assert_eq!(pause.take_turn(), has_turn);
                assert!(!pause.is_running(), "it still grants pre-votes");
                sleep(SAVE).await;
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn the_first_election_after_a_leader_gives_no_head_start() {
        let pause = after_a_vote(SAVE).await;
        pause.note_winner();
        pause.give_head_start();
        assert!(pause.take_turn());
    }
}
