//! The index of the last change of each name, including deletions, which blocking queries compare with their own index.

use imbl::OrdMap;
use model::{Index, Text};

use crate::size::rows::change_bytes;

/// The kind of a changed object. The numbers are part of checkpoints and must never change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u8)]
pub(crate) enum ChangeKind {
    /// A whole table, by number. Only used for watches, since [`Indexes`](crate::tables::Indexes) holds its last change.
    Table = 0,
    /// The instances of a service without their checks, by lower-case name.
    Instances = 1,
    /// The checks that determine a service's health, by lower-case name; only removals are recorded.
    Health = 2,
    /// The checks of the service itself, by lower-case name.
    ServiceChecks = 3,
    /// A node and its services, by lower-case name.
    Node = 4,
    /// The checks of a node, by lower-case name.
    NodeChecks = 5,
    /// The checks with a status, by status.
    Status = 6,
    /// A session by id; only its end is recorded.
    Session = 7,
    /// The sessions of a node, by lower-case name.
    NodeSessions = 8,
    /// A token by id; only its deletion is recorded.
    Acl = 9,
    /// A prepared query by id; only its deletion is recorded.
    Query = 10,
}

impl ChangeKind {
    const ALL: [Self; 11] = [
        Self::Table,
        Self::Instances,
        Self::Health,
        Self::ServiceChecks,
        Self::Node,
        Self::NodeChecks,
        Self::Status,
        Self::Session,
        Self::NodeSessions,
        Self::Acl,
        Self::Query,
    ];

    /// Returns the kind with this number.
    pub(crate) fn from_number(number: u8) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| *kind as u8 == number)
    }
}

/// The kind and name of an object that is watched or changed.
///
/// Both are stored in one string, the kind's number first, so that a registered watch needs a single allocation.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ChangeKey(Text);

impl ChangeKey {
    pub(crate) fn new(kind: ChangeKind, name: &[u8]) -> Self {
        let mut bytes = Vec::with_capacity(1 + name.len());
        bytes.push(kind as u8);
        bytes.extend_from_slice(name);
        Self(Text::from(bytes))
    }

    /// Returns the key of the last partial restore that deleted keys. Other datacenters must not copy those deletions.
    pub(crate) fn keys_restored() -> Self {
        Self::new(ChangeKind::Table, b"keys-restored")
    }

    /// Converts the result of [`ChangeKey::as_text`] back, for checkpoints.
    pub(crate) fn from_text(text: Text) -> Self {
        Self(text)
    }

    pub(crate) fn as_text(&self) -> &Text {
        &self.0
    }

    /// Returns the kind's number and the name.
    pub(crate) fn split(&self) -> (u8, &[u8]) {
        match self.0.split_first() {
            Some((kind, name)) => (*kind, name),
            None => (ChangeKind::Table as u8, &[]),
        }
    }
}

/// The index of the last change by object. Changes of deleted objects are kept until they are reaped.
#[derive(Debug, Clone, Default)]
pub(crate) struct Changes {
    last: OrdMap<ChangeKey, Index>,
    /// The memory of the entries.
    pub(crate) bytes: u64,
}

impl Changes {
    /// Records a change. Indexes must not decrease.
    pub(crate) fn insert(&mut self, subject: ChangeKey, index: Index) {
        let name_len = subject.split().1.len();
        if self.last.insert(subject, index).is_none() {
            self.bytes += change_bytes(name_len);
        }
    }

    /// Returns the index of the last known change.
    pub(crate) fn get(&self, subject: &ChangeKey) -> Option<Index> {
        self.last.get(subject).copied()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.last.is_empty()
    }

    /// Returns all changes, sorted by object.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&ChangeKey, Index)> {
        self.last.iter().map(|(subject, index)| (subject, *index))
    }

    /// Removes the changes of deleted objects up to this index. Returns the newest removed index; 0 if there was none.
    pub(crate) fn reap(&mut self, upto: Index, is_gone: impl Fn(&ChangeKey) -> bool) -> Index {
        let all = self.last.clone();
        let mut newest = 0;
        for (subject, index) in &all {
            if *index <= upto && is_gone(subject) {
                self.last.remove(subject);
                self.bytes -= change_bytes(subject.split().1.len());
                newest = newest.max(*index);
            }
        }
        newest
    }
}
