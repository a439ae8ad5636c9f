//! A server's record of the times at which it had no leader. Times are milliseconds of its wall clock.

use serde::{Deserialize, Serialize};

/// A shorter time without a leader is an election, and is not recorded.
const ELECTION_MS_MAX: u64 = 10_000;

/// The most outages in a record. When the oldest is dropped, the record begins after it.
const OUTAGES_MAX: usize = 64;

/// What a server was doing at some time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Presence {
    /// It had a leader, so a majority was up.
    Served,
    /// It was running without a leader.
    Leaderless,
    /// It was stopped or paused.
    Down,
    /// Its record begins later.
    Unknown,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct Outage {
    from: u64,
    to: u64,
    presence: Presence,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Outages {
    /// The beginning of the record; `None` until the server has had a leader.
    since: Option<u64>,
    /// Those that have ended, oldest first.
    ended: Vec<Outage>,
    /// The last contact with a leader. It changes too often to be saved with the rest.
    #[serde(skip)]
    pub(super) last_contact: u64,
}

impl Outages {
    /// Records that the server was down between its last known contact and now.
    pub(super) fn start(&mut self, last_contact: Option<u64>, now: u64) {
        let Some(from) = last_contact else {
            // The beginning of this outage is unknown, and so is all before it.
            *self = Self::default();
            return;
        };
        self.since.get_or_insert(from);
        self.last_contact = from;
        self.was_down_until(now);
    }

    /// Records that the server has not run for a part of the time since its last contact.
    pub(super) fn was_down_until(&mut self, now: u64) {
        let from = self.last_contact;
        self.ended.retain(|outage| outage.from < from);
        self.push(Outage { from, to: now, presence: Presence::Down });
    }

    /// Records a contact with a leader.
    pub(super) fn contact(&mut self, at: u64) {
        let from = self.ended.last().map_or(0, |outage| outage.to).max(self.last_contact);
        if at.saturating_sub(from) > ELECTION_MS_MAX {
            self.push(Outage { from, to: at, presence: Presence::Leaderless });
        }
        self.since.get_or_insert(at);
        self.last_contact = at;
    }

    fn push(&mut self, outage: Outage) {
        if self.since.is_none() || outage.to <= outage.from {
            return;
        }
        if self.ended.len() >= OUTAGES_MAX {
            self.since = Some(self.ended.remove(0).to);
        }
        self.ended.push(outage);
    }

    /// Returns all that the server did between two times, in no order and with repetitions.
    pub(super) fn presences(&self, from: u64, to: u64) -> impl Iterator<Item = Presence> {
        let edges = self.ended.iter().flat_map(|outage| [outage.from, outage.to]);
        let within = edges.chain([self.last_contact]).filter(move |at| (from..to).contains(at));
        within.chain([from, to]).map(|at| self.presence(at))
    }

    pub(super) fn presence(&self, at: u64) -> Presence {
        if self.since.is_none_or(|since| at < since) {
            return Presence::Unknown;
        }
        match self.ended.iter().find(|outage| outage.from < at && at <= outage.to) {
            Some(outage) => outage.presence,
            None if at <= self.last_contact => Presence::Served,
            None => Presence::Leaderless,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Presence::{Down, Leaderless, Served, Unknown};
    use super::*;

    fn presences<const N: usize>(outages: &Outages, seconds: [u64; N]) -> [Presence; N] {
        seconds.map(|at| outages.presence(at * 1000))
    }

    #[test]
    fn an_election_is_no_outage() {
        let mut outages = Outages::default();
        outages.start(None, 90_000);
        [100_000, 108_000, 140_000].into_iter().for_each(|at| outages.contact(at));
        assert_eq!(
            presences(&outages, [95, 104, 120, 141]),
            [Unknown, Served, Leaderless, Leaderless]
        );
    }

    #[test]
    fn restarts_without_a_leader_are_one_outage() {
        let mut outages = Outages::default();
        outages.contact(100_000);
        outages.start(Some(105_000), 110_000);
        outages.start(Some(105_000), 120_000);
        outages.contact(122_000);
        assert_eq!(presences(&outages, [105, 106, 115, 121]), [Served, Down, Down, Served]);
        outages.start(None, 130_000);
        assert_eq!(presences(&outages, [106, 125]), [Unknown, Unknown]);
    }

    #[test]
    fn a_forgotten_outage_is_unknown() {
        let mut outages = Outages::default();
        for start in 1..=100 {
            outages.start(Some(start * 10_000), start * 10_000 + 5000);
        }
        assert_eq!(presences(&outages, [362, 368, 372]), [Unknown, Served, Down]);
    }
}
