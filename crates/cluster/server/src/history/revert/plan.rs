//! The rows that an undo or a revert writes, in parts that fit into log entries.

use model::history::{
    Action, HistoryKv, Image, Kind, Left, LeftReason, Reverted, RowChange, RowWrite, Slot,
};
use model::{Error, KvEntry, Permissions, Text, Uuid};
use state::history::UndoPreview;

use super::spool::Spool;
use crate::history::lookup::{Lookup, Stop};
use crate::history::past;

/// The estimated bytes from which a part takes no further row. The largest row has half a MiB.
const PART_SIZE: usize = 1 << 20;

/// What an undo or a revert changes.
pub(super) struct Plan {
    /// The timeline in which it was computed.
    pub(super) timeline: Uuid,
    /// The complete parts; `None` in a dry run, which only counts.
    pub(super) parts: Option<Spool>,
    /// The last part.
    pub(super) rows: Vec<RowWrite>,
    /// The numbers of the objects, and those that stay.
    pub(super) summary: Reverted,
    pub(super) preview: UndoPreview,
    pub(super) writes_catalog: bool,
    /// Whether it must end no session.
    pub(super) spares_sessions: bool,
    size: usize,
    /// The size of the parts before the last.
    closed_size: usize,
}

impl Plan {
    pub(super) fn new(lookup: &Lookup, parts: Option<Spool>) -> Self {
        let timeline = lookup.reader.state().timeline.id;
        let (rows, summary) = Default::default();
        Self {
            timeline,
            parts,
            rows,
            summary,
            preview: UndoPreview::default(),
            writes_catalog: false,
            spares_sessions: false,
            size: 0,
            closed_size: 0,
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    /// Returns the estimated bytes of all rows.
    pub(super) fn size(&self) -> usize {
        self.size
    }

    /// Sets the objects that stay. Those whose reason needs a decision of the operator come first.
    pub(super) fn leave(&mut self, mut left: Vec<Left>) {
        self.summary.skipped = left.len() as u64;
        left.sort_by_key(|it| it.reason);
        let mut size = 0;
        let fits = |it: &Left| {
            size += past::VERSION_OVERHEAD + it.name.len();
            size <= Reverted::LEFT_BYTES_MAX
        };
        self.summary.left = left.into_iter().take_while(fits).collect();
    }

    /// Adds the write that turns the `live` object into the `wanted` one, unless they are alike.
    pub(super) fn add(
        &mut self,
        kind: Kind,
        name: Text,
        live: Option<&Image>,
        wanted: Option<Image>,
    ) -> Result<(), Error> {
        if is_alike(live, wanted.as_ref()) {
            return Ok(());
        }
        self.writes_catalog |= kind.is_catalog();
        let summary = &mut self.summary;
        let (action, count) = match (live, &wanted) {
            (None, _) => (Action::Create, &mut summary.created),
            (Some(_), Some(_)) => (Action::Update, &mut summary.changed),
            (Some(_), None) => (Action::Delete, &mut summary.deleted),
        };
        *count += 1;
        self.preview.list(action, kind, &name);
        let versions = [live, wanted.as_ref()].map(|version| version.map(Image::modify_index));
        self.preview.cover(kind, &name, &versions);
        let after = wanted.clone().into();
        let weighed = RowChange { kind, name: name.clone(), before: Slot::Absent, after };
        let row = RowWrite { kind, name, expected: live.map(Image::modify_index), image: wanted };
        if self.size - self.closed_size >= PART_SIZE {
            let complete = std::mem::take(&mut self.rows);
            self.parts.as_mut().map_or(Ok(()), |parts| parts.push(complete))?;
            self.closed_size = self.size;
        }
        self.rows.push(row);
        self.size += state::history::weight(&weighed);
        Ok(())
    }
}

/// Returns whether writing one version over the other would change only indexes. A key's lock is never written.
pub(super) fn is_alike(one: Option<&Image>, other: Option<&Image>) -> bool {
    macro_rules! without_indexes {
        ($row:expr) => {{
            let mut row = (**$row).clone();
            (row.create_index, row.modify_index) = (0, 0);
            row
        }};
    }
    let (Some(one), Some(other)) = (one, other) else { return one.is_none() && other.is_none() };
    match (one, other) {
        (Image::Kv(one), Image::Kv(other)) => {
            (one.flags(), one.value()) == (other.flags(), other.value())
        }
        (Image::Policy(one), Image::Policy(other)) => {
            without_indexes!(one) == without_indexes!(other)
        }
        (Image::AuthMethod(one), Image::AuthMethod(other)) => {
            without_indexes!(one) == without_indexes!(other)
        }
        (Image::BindingRule(one), Image::BindingRule(other)) => {
            without_indexes!(one) == without_indexes!(other)
        }
        (Image::Role(one), Image::Role(other)) => without_indexes!(one) == without_indexes!(other),
        (Image::Token(one), Image::Token(other)) => {
            without_indexes!(one) == without_indexes!(other)
        }
        (Image::Query(one), Image::Query(other)) => {
            without_indexes!(one) == without_indexes!(other)
        }
        _ => one.kind().is_catalog() && one.is_same_version(other),
    }
}

/// Returns whether a version is a key of a session: one that is locked, or a semaphore's list of the sessions that hold it.
///
/// Writing over such a version misleads its holder. Writing it back gives a key that no session's end removes.
pub(super) fn belongs_to_session(version: Option<&Image>) -> bool {
    let Some(Image::Kv(entry)) = version else { return false };
    entry.session().is_some() || entry.flags() == KvEntry::SEMAPHORE_FLAGS
}

/// Plans the return of keys to a point. With `merge`, keys that were created since are kept. With `force`, the keys of
/// sessions are written, too.
pub(super) fn for_keys(
    lookup: &Lookup,
    mut plan: Plan,
    keys: &HistoryKv,
    merge: bool,
    force: bool,
    permissions: &Permissions,
) -> Result<Plan, Stop> {
    let (_, versions) = past::changed_since(lookup, keys, permissions)?;
    let mut left = Vec::new();
    for (key, version) in versions.into_iter().filter(|(_, version)| version.is_some() || !merge) {
        let live = lookup.reader.view().row(Kind::Kv, &key);
        let (live, wanted) = (live.as_ref(), version.map(Image::Kv));
        if force || !(belongs_to_session(live) || belongs_to_session(wanted.as_ref())) {
            plan.add(Kind::Kv, key, live, wanted)?;
        } else if !is_alike(live, wanted.as_ref()) {
            left.push(Left { reason: LeftReason::Session, kind: Kind::Kv, name: key });
        }
    }
    plan.leave(left);
    Ok(plan)
}
