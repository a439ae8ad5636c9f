//! What a restore would change in a cluster whose keys don't fit into memory.
//!
//! Archives have their keys in order, so two of them can be compared while they are read: a merge join. That decides about
//! the plain keys, which a restore simply writes or deletes. Everything else is loaded, and restored by the servers' code.

mod keys;
mod plain;
#[cfg(test)]
mod tests;

use std::cmp::Ordering;
use std::io::Read;

use model::RestorePart;
use model::history::{LockRule, SessionKeys};
use state::View;
use state::archive::{Loader, Revision, UnknownRecords, load, resolve_target};
use state::diff::Difference;

use self::keys::KeyReader;
use self::plain::PlainKeys;
use crate::items::SnapshotError;
use crate::part::{diff_loaded, rejection};
use crate::pipe::{PipeReader, unpack};

/// Which keys a [`Preview`] loads into memory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Loading {
    /// Only those that aren't plain, such as the keys of locks.
    Needed,
    /// All of them.
    All,
}

/// A cluster's state and a snapshot, whose plain keys have been compared.
#[derive(Debug)]
pub struct Preview {
    present: View,
    /// The snapshot's header and records, without its plain keys.
    wanted: Vec<u8>,
    part: Option<RestorePart>,
    plain: PlainKeys,
}

impl Preview {
    /// Reads an archive of the present state and the wanted one, each once. A part must be [resolved](crate::resolve_part).
    ///
    /// With [`Loading::Needed`], it returns `None` in the two rare cases that need all keys: the keys of an archive are out of
    /// order, or the part moves keys to a prefix such as `/a//`, and present keys begin with exactly that.
    ///
    /// # Errors
    /// If an archive is invalid or can't be read.
    pub fn read(
        present: impl Read,
        wanted: impl Read + Send,
        part: Option<&RestorePart>,
        loading: Loading,
    ) -> Result<Option<Self>, SnapshotError> {
        let (present_archive, (wanted_archive, joined)) = unpack(present, |present_state| {
            unpack(wanted, |wanted_state| Self::join(present_state, wanted_state, part, loading))
        });
        present_archive?;
        wanted_archive?;
        joined
    }

    fn join(
        present: &mut PipeReader,
        wanted: &mut PipeReader,
        part: Option<&RestorePart>,
        loading: Loading,
    ) -> Result<Option<Self>, SnapshotError> {
        // The prefix to which keys move depends on the present keys, which are still to come. Usually it is the cleaned one.
        let no_keys = Loader::new(1).into_view();
        let assumed =
            part.map(|part| resolve_target(&no_keys, part).unwrap_or_else(|_| part.clone()));
        let assumed_prefix = assumed.as_ref().and_then(RestorePart::into_prefix);
        let typed_prefix = part.and_then(RestorePart::into_prefix);
        let unclean_prefix = typed_prefix.filter(|_| typed_prefix != assumed_prefix);

        let mut plain = PlainKeys::new(assumed.as_ref());
        let mut present = KeyReader::open(present, None)?;
        let mut wanted = KeyReader::open(wanted, assumed.as_ref())?;
        loop {
            let order = match (present.current(), wanted.current()) {
                (Some(before), Some(after)) => before.name.cmp(&after.name),
                (Some(_), None) => Ordering::Less,
                (None, Some(_)) => Ordering::Greater,
                (None, None) => break,
            };
            let has_unclean_prefix = unclean_prefix.is_some_and(|prefix| {
                present.current().is_some_and(|key| key.name.starts_with(prefix))
            });
            let needs_all = has_unclean_prefix || !present.is_sorted() || !wanted.is_sorted();
            if needs_all && loading == Loading::Needed {
                return Ok(None);
            }
            let before = present.current().filter(|_| order.is_le());
            let after = wanted.current().filter(|_| order.is_ge());
            let is_compared = loading == Loading::Needed && plain.compare(before, after);
            for (reader, is_used) in [(&mut present, order.is_le()), (&mut wanted, order.is_ge())] {
                if is_used {
                    if !is_compared {
                        reader.keep_current();
                    }
                    reader.advance()?;
                }
            }
        }
        let present = load(&present.into_kept()[..], UnknownRecords::Skip, None);
        let present = present.map_err(SnapshotError::state)?.into_view();
        Ok(Some(Self { present, wanted: wanted.into_kept(), part: part.cloned(), plain }))
    }

    /// Returns the present state. It lacks most plain keys, but has one of them if the cluster has any.
    pub fn present(&self) -> &View {
        &self.present
    }

    /// Returns what the restore would change, side effects included, if it departs from the snapshot by `revision`.
    ///
    /// Lock delays aren't part of a snapshot, so they are ignored.
    ///
    /// # Errors
    /// If the snapshot is invalid, and [`SnapshotError::RestoreRejected`] if the restore would be rejected.
    pub fn finish(
        self,
        revision: &Revision,
        locks: Option<LockRule>,
    ) -> Result<(Difference, SessionKeys), SnapshotError> {
        let Self { present, wanted, part, plain } = self;
        let part =
            part.map(|part| resolve_target(&present, &part)).transpose().map_err(rejection)?;
        let mut revised = Vec::new();
        revision.copy(&mut &wanted[..], &mut revised).map_err(SnapshotError::state)?;
        drop(wanted);
        let loaded = load(&revised[..], UnknownRecords::Skip, part.as_ref());
        drop(revised);
        let loaded = loaded.map_err(SnapshotError::state)?;
        let (mut difference, session_keys) = diff_loaded(&present, loaded, part.as_ref(), locks)?;
        plain.add_to(&mut difference);
        Ok((difference, session_keys))
    }
}
