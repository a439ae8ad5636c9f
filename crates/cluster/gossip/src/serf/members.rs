//! The other members: their states, and lists for random selection.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use rand::RngExt as _;
use rand::seq::SliceRandom as _;
use rand_chacha::ChaCha8Rng;
use tokio::time::Instant;

use super::message::Alive;
use super::state::{Summary, SwimState};
use super::tags::Record;
use crate::id::Id;
use crate::member::Status;
use crate::published::PublishedMember;
use crate::suspicion::Suspicion;
use crate::timers::TimerKey;

/// What memberlist knows of a member.
#[derive(Debug)]
pub(super) enum Liveness {
    Alive,
    Suspect(Box<(Suspicion, TimerKey)>),
    Dead,
    Left,
}

/// The state of a member.
#[derive(Debug)]
pub(super) struct Entry {
    pub(super) record: Record,
    pub(super) address: SocketAddr,
    pub(super) incarnation: u32,
    /// When its last statement to be alive arrived, on the run clock.
    pub(super) raised: Instant,
    pub(super) liveness: Liveness,
    /// The published status. It stays for a moment after a death, in which the member can refute that.
    pub(super) status: Status,
    pub(super) since: Instant,
    /// The Lamport time of its last intent to join or to leave.
    pub(super) intent_time: u64,
}

impl Entry {
    pub(super) fn name(&self) -> &str {
        &self.record.profile.name
    }

    pub(super) fn is_hashicorp(&self) -> bool {
        self.record.profile.is_hashicorp
    }

    pub(super) const fn state(&self) -> SwimState {
        match self.liveness {
            Liveness::Alive => SwimState::Alive,
            Liveness::Suspect(_) => SwimState::Suspect,
            Liveness::Dead => SwimState::Dead,
            Liveness::Left => SwimState::Left,
        }
    }

    pub(super) const fn is_down(&self) -> bool {
        matches!(self.liveness, Liveness::Dead | Liveness::Left)
    }

    /// Whether it is down and can't refute that any more, so that another member may use its name.
    pub(super) const fn is_gone(&self) -> bool {
        matches!(self.status, Status::Failed | Status::Left)
    }

    pub(super) fn alive(&self) -> Alive<'_> {
        self.record.alive(self.address, self.incarnation)
    }

    pub(super) const fn summary(&self, id: Id) -> Summary {
        Summary {
            id,
            incarnation: self.incarnation,
            state: self.state(),
            intent_time: self.intent_time,
        }
    }

    pub(super) fn published(&self) -> PublishedMember {
        let record = Arc::clone(&self.record.profile);
        PublishedMember { record, address: self.address, status: self.status, since: self.since }
    }
}

/// The other members.
#[derive(Debug, Default)]
pub(super) struct Members {
    /// Each with its index in `active` or `down`.
    entries: BTreeMap<Id, (Entry, usize)>,
    active: Vec<Id>,
    down: Vec<Id>,
    /// The number of members that are not down at each address. One that has restarted under another name shares it.
    by_address: BTreeMap<SocketAddr, usize>,
    /// The number of HashiCorp's agents among those.
    hashicorp: usize,
}

impl Members {
    pub(super) fn get(&self, id: Id) -> Option<&Entry> {
        self.entries.get(&id).map(|it| &it.0)
    }

    /// Returns an entry for changes that keep its address, its maker and whether it is down. For others, take and insert it.
    pub(super) fn get_mut(&mut self, id: Id) -> Option<&mut Entry> {
        self.entries.get_mut(&id).map(|it| &mut it.0)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (Id, &Entry)> {
        self.entries.iter().map(|(id, it)| (*id, &it.0))
    }

    pub(super) fn len(&self) -> usize {
        self.entries.len()
    }

    pub(super) fn active(&self) -> &[Id] {
        &self.active
    }

    pub(super) fn down(&self) -> &[Id] {
        &self.down
    }

    /// Returns the number of HashiCorp's agents that are not down.
    pub(super) const fn hashicorp(&self) -> usize {
        self.hashicorp
    }

    pub(super) const fn has_hashicorp(&self) -> bool {
        self.hashicorp > 0
    }

    /// Whether a member that is not down has this address.
    pub(super) fn is_at(&self, address: SocketAddr) -> bool {
        self.by_address.contains_key(&address)
    }

    /// Adds a member that is not in the table.
    pub(super) fn insert(&mut self, id: Id, entry: Entry) {
        let list = if entry.is_down() { &mut self.down } else { &mut self.active };
        list.push(id);
        let index = list.len() - 1;
        if !entry.is_down() {
            *self.by_address.entry(entry.address).or_default() += 1;
            self.hashicorp += usize::from(entry.is_hashicorp());
        }
        self.entries.insert(id, (entry, index));
    }

    pub(super) fn take(&mut self, id: Id) -> Option<Entry> {
        let (entry, index) = self.entries.remove(&id)?;
        let list = if entry.is_down() { &mut self.down } else { &mut self.active };
        list.swap_remove(index);
        if let Some(moved) = list.get(index).and_then(|moved| self.entries.get_mut(moved)) {
            moved.1 = index;
        }
        if !entry.is_down() {
            self.hashicorp -= usize::from(entry.is_hashicorp());
            if let Some(others @ 1..) = self.by_address.remove(&entry.address).map(|it| it - 1) {
                self.by_address.insert(entry.address, others);
            }
        }
        Some(entry)
    }

    /// Selects up to `wanted` distinct members that are neither down nor suspected.
    pub(super) fn random(
        &self,
        wanted: usize,
        except: Option<Id>,
        rng: &mut ChaCha8Rng,
    ) -> Vec<&Entry> {
        // A small pool is shuffled as a whole, since random draws would miss some members repeatedly.
        let draws = if self.active.len() <= 4 * wanted {
            let mut all = self.active.clone();
            all.shuffle(rng);
            all
        } else {
            Vec::from_iter(
                (0..4 * wanted).map(|_| self.active[rng.random_range(0..self.active.len())]),
            )
        };
        let first = draws
            .iter()
            .enumerate()
            .filter(|(at, id)| Some(**id) != except && !draws[..*at].contains(id));
        let entries = first.filter_map(|(_, id)| self.get(*id));
        entries.filter(|it| it.state() == SwimState::Alive).take(wanted).collect()
    }
}
