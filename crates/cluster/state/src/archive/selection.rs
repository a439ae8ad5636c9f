//! Finds what the prefixes of a partial restore refer to, and refuses a part that the snapshot doesn't have.
//!
//! A prefix is read like the path of a key: as it is written if keys start with it, and otherwise cleaned.

use std::io::Read;

use gocompat::go_quoted;
use model::{PartError, Permissions, RestorePart, Section, Text};
use wire::msgpack::RecordReader;

use super::error::StateError;
use super::import::RecordFilter;
use super::kv;
use super::part::section;
use super::verify::refused;
use crate::view::View;

/// Why a part can't be restored from a snapshot.
#[derive(Debug, thiserror::Error)]
pub enum SelectionError {
    /// No key of the snapshot has one of the prefixes.
    #[error("the snapshot has no key with the prefix {}; nothing was changed", go_quoted(.0))]
    NoKeys(Text),
    /// The snapshot has no record in any of the sections.
    #[error("the snapshot has nothing in the selected parts; nothing was changed")]
    Empty,
    /// The part is invalid with its cleaned prefixes.
    #[error(transparent)]
    Part(#[from] PartError),
    /// The snapshot is invalid.
    #[error(transparent)]
    State(#[from] StateError),
}

/// Returns the part with the replacement prefix that its own refers to in the current state.
///
/// # Errors
/// [`SelectionError::Part`] if that prefix is empty, and the part isn't merged.
pub fn resolve_target(live: &View, part: &RestorePart) -> Result<RestorePart, SelectionError> {
    // A restore requires a management token.
    let permissions = Permissions::unlimited();
    let into = part.into_prefix().map(|into| live.resolve_prefix(into, &permissions).into_owned());
    Ok(RestorePart::new(part.sections().clone(), part.prefixes().to_vec(), into, part.mode())?)
}

/// Returns the part with the prefixes that its own refer to in a snapshot's state.
///
/// # Errors
/// If a prefix or the whole part matches nothing, or the state is invalid.
pub fn resolve_source(state: impl Read, part: &RestorePart) -> Result<RestorePart, SelectionError> {
    let mut searches: Vec<PrefixSearch<'_>> =
        part.prefixes().iter().map(PrefixSearch::new).collect();
    let mut reader = RecordReader::open(state).map_err(StateError::from)?;
    let mut filter = RecordFilter::default();
    while let Some(record) = reader.next_record().map_err(StateError::from)? {
        let selected = filter.restores(&record)?.and_then(section);
        let Some(selected) = selected.filter(|section| part.includes(*section)) else {
            continue;
        };
        if selected == Section::Kv {
            let entry = kv::decode(record.bytes).map_err(|refusal| refused(&record, refusal))?;
            searches.iter_mut().for_each(|search| search.observe(entry.key));
        }
        if searches.iter().all(|search| search.has_written) {
            return Ok(part.clone());
        }
    }
    if searches.is_empty() {
        return Err(SelectionError::Empty);
    }
    let prefixes = searches.into_iter().map(PrefixSearch::finish).collect::<Result<_, _>>()?;
    let into = part.into_prefix().cloned();
    Ok(RestorePart::new(part.sections().clone(), prefixes, into, part.mode())?)
}

/// Whether keys start with a prefix, as it is written or cleaned.
struct PrefixSearch<'a> {
    written: &'a Text,
    cleaned: Option<Vec<u8>>,
    has_written: bool,
    has_cleaned: bool,
}

impl<'a> PrefixSearch<'a> {
    fn new(written: &'a Text) -> Self {
        Self {
            written,
            cleaned: model::clean_path(written),
            has_written: false,
            has_cleaned: false,
        }
    }

    fn observe(&mut self, key: &[u8]) {
        self.has_written |= key.starts_with(self.written);
        self.has_cleaned |= self.cleaned.as_ref().is_some_and(|cleaned| key.starts_with(cleaned));
    }

    fn finish(self) -> Result<Text, SelectionError> {
        match self.cleaned {
            _ if self.has_written => Ok(self.written.clone()),
            Some(cleaned) if self.has_cleaned => Ok(Text::from(cleaned)),
            _ => Err(SelectionError::NoKeys(self.written.clone())),
        }
    }
}
