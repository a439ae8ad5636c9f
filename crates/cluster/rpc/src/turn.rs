//! Bounds the work of a connection's task between two yields to the event loop.
//!
//! tokio's own budget counts socket operations, and one of those can carry thousands of messages.

use std::task::{Context, Poll};

/// The bytes of one turn: four full frames, so that yielding is cheap compared with the work.
const BYTES_MAX: usize = 256 << 10;

/// What a frame costs in addition to its size. A turn thus has at most 128 frames.
const FRAME_COST: usize = 2 << 10;

/// The work of one kind, such as reading, that was done in this turn.
#[derive(Debug, Default)]
pub(crate) struct Quota(usize);

impl Quota {
    /// Counts a frame, or a batch of frames, of `size` bytes.
    pub(crate) fn charge(&mut self, size: usize) {
        self.0 += FRAME_COST + size;
    }

    pub(crate) fn is_spent(&self) -> bool {
        self.0 >= BYTES_MAX
    }
}

/// Why a turn ended, other than to wait.
pub(crate) enum TurnEnd {
    /// A quota is spent, and work may be left.
    Yield,
    /// The connection has ended for this reason.
    Closed(String),
}

/// Polls a connection turn by turn, and returns the reason for its end.
pub(crate) async fn run(mut turn: impl FnMut(&mut Context<'_>) -> Poll<TurnEnd>) -> String {
    loop {
        match std::future::poll_fn(&mut turn).await {
            // Unlike a task that wakes itself, this lets the runtime poll sockets and timers first.
            TurnEnd::Yield => tokio::task::yield_now().await,
            TurnEnd::Closed(reason) => return reason,
        }
    }
}
