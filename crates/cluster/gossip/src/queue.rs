//! The queue of broadcasts. Each is transmitted a limited number of times, the least transmitted first.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use bytes::Bytes;

use crate::id::Id;

/// Maximum number of queued broadcasts. Beyond it the most transmitted one is dropped.
const BROADCASTS_MAX: usize = 4096;

/// The minimum size of a broadcast. Less free space ends the search.
const BROADCAST_SIZE_MIN: usize = 20;

/// Number of broadcasts that are skipped for lack of space before a packet is sent as it is.
const SKIPPED_MAX: usize = 8;

/// The subject of a broadcast. A new broadcast replaces the queued one about the same subject.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Subject {
    /// The state of a member.
    Member(Id),
    /// A member's suspicion of another.
    Suspicion(Id, Id),
    /// The intent of a member to join or to leave.
    Leave(Id),
    /// A user event, by its Lamport time and hash.
    User(u64, u64),
    /// A query, by its Lamport time and id.
    Query(u64, u32),
}

/// Transmission order: number of transmissions, then newest first.
type Priority = (u32, Reverse<u64>);

#[derive(Debug, Default)]
pub(crate) struct BroadcastQueue {
    by_priority: BTreeMap<Priority, (Subject, Bytes)>,
    subjects: BTreeMap<Subject, Priority>,
    sequence: u64,
    events: usize,
}

impl BroadcastQueue {
    pub(crate) fn is_empty(&self) -> bool {
        self.by_priority.is_empty()
    }

    pub(crate) fn contains(&self, subject: Subject) -> bool {
        self.subjects.contains_key(&subject)
    }

    /// Returns the number of queued user events.
    pub(crate) const fn events(&self) -> usize {
        self.events
    }

    /// Returns the number of queued member updates.
    pub(crate) fn intents(&self) -> usize {
        self.by_priority.len() - self.events
    }

    pub(crate) fn push(&mut self, subject: Subject, section: Bytes) {
        self.remove(subject);
        if self.by_priority.len() >= BROADCASTS_MAX
            && let Some((_, (subject, _))) = self.by_priority.pop_last()
        {
            self.subjects.remove(&subject);
            self.events -= usize::from(matches!(subject, Subject::User(..)));
        }
        self.sequence += 1;
        let priority = (0, Reverse(self.sequence));
        self.by_priority.insert(priority, (subject, section));
        self.subjects.insert(subject, priority);
        self.events += usize::from(matches!(subject, Subject::User(..)));
    }

    pub(crate) fn remove(&mut self, subject: Subject) {
        if let Some(priority) = self.subjects.remove(&subject) {
            self.by_priority.remove(&priority);
            self.events -= usize::from(matches!(subject, Subject::User(..)));
        }
    }

    /// Passes broadcasts to `add` while they fit, each with `overhead` further bytes, and removes those that reached the transmission
    /// limit.
    pub(crate) fn take(
        &mut self,
        mut room: usize,
        overhead: usize,
        limit: u32,
        mut add: impl FnMut(&Bytes),
    ) {
        let mut taken = Vec::new();
        let mut skipped = 0;
        for (priority, (_, section)) in &self.by_priority {
            if room < BROADCAST_SIZE_MIN || skipped == SKIPPED_MAX {
                break;
            }
            if let Some(left) = room.checked_sub(section.len() + overhead) {
                room = left;
                add(section);
                taken.push(*priority);
            } else {
                skipped += 1;
            }
        }
        for priority in taken {
            let Some((subject, section)) = self.by_priority.remove(&priority) else {
                continue;
            };
            let sent = priority.0 + 1;
            if sent < limit {
                let priority = (sent, priority.1);
                self.subjects.insert(subject, priority);
                self.by_priority.insert(priority, (subject, section));
            } else {
                self.subjects.remove(&subject);
                self.events -= usize::from(matches!(subject, Subject::User(..)));
            }
        }
    }
}
