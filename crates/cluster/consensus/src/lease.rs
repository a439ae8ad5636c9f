//! Leases: the length on which a leader relies, and whether a follower is still bound by it.
//!
//! The Raft library refuses votes for the follower's own maximum election timeout after each message of the leader, so no
//! lease exceeds [`Config::lease_max`]. A leader may state the length of its lease. Once that has ended, a follower that also
//! suspects the leader may vote.

use std::time::Duration;

use locks::{Mutex, MutexGuard};
use tokio::time::Instant;

use crate::config::Config;
use crate::peer::NodeId;
use crate::raft::Vote;

/// The lease on which this server relies while it leads.
#[derive(Debug)]
pub(crate) struct HeldLease {
    length: Duration,
    short: Option<Duration>,
}

impl HeldLease {
    pub(crate) fn new(config: &Config) -> Self {
        let short = config.fast_failover.map(|timing| timing.lease);
        let own = short.unwrap_or(config.election_timeout_min);
        let length = own.min(config.lease_max.unwrap_or(own));
        Self { length, short }
    }

    /// Returns the length to tell a follower, if there is one.
    pub(crate) fn state(&self) -> Option<Duration> {
        self.short
    }

    /// Returns the time after a message for which the followers that have acknowledged it elect no other leader.
    pub(crate) fn length(&self) -> Duration {
        self.length
    }
}

/// The lease that this server has granted as a follower.
#[derive(Debug)]
pub(crate) struct GrantedLease(Mutex<Granted>);

#[derive(Debug)]
struct Granted {
    /// The last message of any leader, or the start of this server.
    renewed: Instant,
    /// The leader whose lease has ended since, and that seems to be gone.
    released: Option<Vote>,
    rival: Option<Rival>,
}

/// Another server whose candidacy this one has supported.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Rival {
    pub(crate) id: NodeId,
    pub(crate) at: Instant,
    /// Whether it got a vote, and not only a pre-vote.
    pub(crate) has_vote: bool,
}

impl GrantedLease {
    pub(crate) fn new() -> Self {
        Self(Mutex::new(Granted { renewed: Instant::now(), released: None, rival: None }))
    }

    fn lock(&self) -> MutexGuard<'_, Granted> {
        self.0.lock()
    }

    /// Starts the lease again. Must precede the response to a leader.
    pub(crate) fn renew(&self) {
        *self.lock() = Granted { renewed: Instant::now(), released: None, rival: None };
    }

    pub(crate) fn renewed(&self) -> Instant {
        self.lock().renewed
    }

    /// Frees this server to replace `leader`, unless the lease that it has stated still runs. Returns whether it is free.
    pub(crate) fn release(&self, leader: Vote, lease: Duration) -> bool {
        let mut granted = self.lock();
        granted.released = (granted.renewed.elapsed() >= lease).then_some(leader);
        granted.released.is_some()
    }

    /// Returns the leader that this server is free to replace.
    pub(crate) fn released(&self) -> Option<Vote> {
        self.lock().released
    }

    pub(crate) fn note_rival(&self, id: NodeId, has_vote: bool) {
        self.lock().rival = Some(Rival { id, at: Instant::now(), has_vote });
    }

    pub(crate) fn rival(&self) -> Option<Rival> {
        self.lock().rival
    }
}
