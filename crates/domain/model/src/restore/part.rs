//! Partial restores: the sections and keys of a snapshot to restore, and how they are combined with the current state.

use std::collections::BTreeSet;
use std::fmt;

use gocompat::go_quoted;
use serde::{Deserialize, Serialize};

use crate::Text;

/// A section of a snapshot that can be restored separately. The variant's name is in the log and must never change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Section {
    /// Nodes, services, checks and network coordinates.
    Catalog,
    /// Sessions.
    Sessions,
    /// ACL tokens.
    Acl,
    /// Keys and values.
    Kv,
    /// Prepared queries.
    Queries,
}

impl Section {
    /// All sections, in the order in which they are restored.
    pub const ALL: [Self; 5] = [Self::Catalog, Self::Sessions, Self::Acl, Self::Kv, Self::Queries];

    /// Returns the name in query parameters and flags.
    pub fn name(self) -> &'static str {
        match self {
            Self::Catalog => "catalog",
            Self::Sessions => "sessions",
            Self::Acl => "acl",
            Self::Kv => "kv",
            Self::Queries => "queries",
        }
    }
}

impl fmt::Display for Section {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// How restored data is combined with the current state.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub enum RestoreMode {
    /// Deletes data of the restored part that the snapshot doesn't contain.
    #[default]
    Replace,
    /// Adds and overwrites data, and deletes nothing.
    Merge,
}

impl RestoreMode {
    /// Returns the name in query parameters.
    pub fn name(self) -> &'static str {
        match self {
            Self::Replace => "replace",
            Self::Merge => "merge",
        }
    }
}

/// The maximum number of key prefixes of a part.
pub const PART_PREFIXES_MAX: usize = 64;

/// The maximum length of a key prefix of a part, in bytes.
pub const PART_PREFIX_LEN_MAX: usize = 4096;

/// The part of a snapshot that a partial restore covers, and how it is restored. It is always valid.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "SerializedPart", into = "SerializedPart")]
pub struct RestorePart {
    /// At least one section.
    sections: BTreeSet<Section>,
    /// The prefixes of the keys to restore, none of which is a prefix of another. Empty for all keys, and without
    /// [`Section::Kv`].
    prefixes: Vec<Text>,
    /// The prefix that replaces the original one in restored keys; requires exactly one prefix.
    into: Option<Text>,
    mode: RestoreMode,
}

/// The serialized form of a [`RestorePart`].
#[derive(Serialize, Deserialize)]
struct SerializedPart {
    sections: BTreeSet<Section>,
    prefixes: Vec<Text>,
    into: Option<Text>,
    mode: RestoreMode,
}

impl From<RestorePart> for SerializedPart {
    fn from(part: RestorePart) -> Self {
        let RestorePart { sections, prefixes, into, mode } = part;
        Self { sections, prefixes, into, mode }
    }
}

impl TryFrom<SerializedPart> for RestorePart {
    type Error = PartError;

    fn try_from(serialized: SerializedPart) -> Result<Self, PartError> {
        Self::new(serialized.sections, serialized.prefixes, serialized.into, serialized.mode)
    }
}

/// The unparsed query parameters or flags that select a part; `None` or empty if not given.
#[derive(Debug, Clone, Copy, Default)]
pub struct PartParams<'a> {
    /// The sections to restore, separated by commas.
    pub only: Option<&'a [u8]>,
    /// The sections not to restore, separated by commas.
    pub skip: Option<&'a [u8]>,
    /// The prefixes of the keys to restore.
    pub kv_prefixes: &'a [&'a [u8]],
    /// The prefix that replaces the original one in restored keys.
    pub into_prefix: Option<&'a [u8]>,
    /// `replace` or `merge`.
    pub mode: Option<&'a [u8]>,
}

/// The error of an invalid [`RestorePart`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PartError {
    /// No part is selected.
    #[error("no part selected: specify only, skip or kv-prefix")]
    NotSpecified,
    /// Both `only` and `skip` are given.
    #[error("only and skip can't be combined")]
    OnlyAndSkip,
    /// The section doesn't exist.
    #[error("unknown part {}: must be catalog, sessions, acl, kv or queries", go_quoted(.0))]
    UnknownSection(Text),
    /// All sections are skipped.
    #[error("nothing to restore: all parts are skipped")]
    AllSkipped,
    /// A key prefix is given, but no keys are restored.
    #[error("kv-prefix requires kv to be among the restored parts")]
    PrefixWithoutKeys,
    /// A replacement prefix is given without exactly one key prefix.
    #[error("into-prefix requires exactly one kv-prefix")]
    IntoWithoutPrefix,
    /// The replacement prefix is empty, so that all other keys would be deleted.
    #[error("an empty into-prefix would delete all other keys: specify mode=merge")]
    EmptyIntoPrefix,
    /// The mode doesn't exist.
    #[error("unknown mode {}: must be replace or merge", go_quoted(.0))]
    UnknownMode(Text),
    /// More than [`PART_PREFIXES_MAX`] prefixes are given.
    #[error("too many kv-prefix parameters: at most {PART_PREFIXES_MAX} are allowed")]
    TooManyPrefixes,
    /// A prefix is longer than [`PART_PREFIX_LEN_MAX`].
    #[error("key prefix is longer than {PART_PREFIX_LEN_MAX} bytes")]
    PrefixTooLong,
}

impl RestorePart {
    /// Creates a part of these sections. If there are prefixes, it includes only keys with one of them.
    ///
    /// # Errors
    /// [`PartError`] if the arguments contradict each other.
    pub fn new(
        sections: BTreeSet<Section>,
        prefixes: Vec<Text>,
        into: Option<Text>,
        mode: RestoreMode,
    ) -> Result<Self, PartError> {
        if sections.is_empty() {
            return Err(PartError::NotSpecified);
        }
        if !prefixes.is_empty() && !sections.contains(&Section::Kv) {
            return Err(PartError::PrefixWithoutKeys);
        }
        if prefixes.len() > PART_PREFIXES_MAX {
            return Err(PartError::TooManyPrefixes);
        }
        let mut all = prefixes.iter().chain(&into);
        if all.any(|prefix| prefix.len() > PART_PREFIX_LEN_MAX) {
            return Err(PartError::PrefixTooLong);
        }
        if let Some(into) = &into {
            if prefixes.len() != 1 {
                return Err(PartError::IntoWithoutPrefix);
            }
            if into.is_empty() && mode == RestoreMode::Replace {
                return Err(PartError::EmptyIntoPrefix);
            }
        }
        Ok(Self { sections, prefixes: remove_nested(prefixes), into, mode })
    }

    /// Parses query parameters or flags. A key prefix without sections selects only keys with that prefix.
    ///
    /// # Errors
    /// [`PartError`] if a parameter is invalid, or if parameters contradict each other.
    pub fn parse(params: PartParams<'_>) -> Result<Self, PartError> {
        let sections = match (params.only, params.skip) {
            (Some(_), Some(_)) => return Err(PartError::OnlyAndSkip),
            (Some(only), None) => parse_sections(only)?,
            (None, Some(skip)) => {
                let skipped = parse_sections(skip)?;
                let all = Section::ALL.into_iter();
                let left: BTreeSet<_> = all.filter(|it| !skipped.contains(it)).collect();
                if left.is_empty() {
                    return Err(PartError::AllSkipped);
                }
                left
            }
            (None, None) if params.kv_prefixes.is_empty() => {
                return Err(match params.into_prefix {
                    Some(_) => PartError::IntoWithoutPrefix,
                    None => PartError::NotSpecified,
                });
            }
            (None, None) => BTreeSet::from([Section::Kv]),
        };
        let mode = match params.mode {
            None | Some(b"replace") => RestoreMode::Replace,
            Some(b"merge") => RestoreMode::Merge,
            Some(other) => return Err(PartError::UnknownMode(Text::from(other))),
        };
        let prefixes = params.kv_prefixes.iter().copied().map(Text::from);
        let into = params.into_prefix.map(Text::from);
        Self::new(sections, prefixes.collect(), into, mode)
    }

    /// Returns the sections to restore, at least one.
    pub fn sections(&self) -> &BTreeSet<Section> {
        &self.sections
    }

    /// Returns whether a section is restored.
    pub fn includes(&self, section: Section) -> bool {
        self.sections.contains(&section)
    }

    /// Returns the prefixes of the keys to restore; empty for all keys.
    pub fn prefixes(&self) -> &[Text] {
        &self.prefixes
    }

    /// Returns the prefix that replaces the original one in restored keys.
    pub fn into_prefix(&self) -> Option<&Text> {
        self.into.as_ref()
    }

    /// How restored data is combined with the current state.
    pub fn mode(&self) -> RestoreMode {
        self.mode
    }

    /// Returns whether a key of the snapshot is restored.
    pub fn includes_key(&self, key: &[u8]) -> bool {
        self.includes(Section::Kv)
            && (self.prefixes.is_empty()
                || self.prefixes.iter().any(|prefix| key.starts_with(prefix)))
    }

    /// Returns the prefixes of the current keys that the restored ones replace.
    pub fn target_prefixes(&self) -> Vec<Text> {
        match &self.into {
            _ if !self.includes(Section::Kv) => Vec::new(),
            Some(into) => vec![into.clone()],
            None if self.prefixes.is_empty() => vec![Text::default()],
            None => self.prefixes.clone(),
        }
    }
}

/// Parses a comma-separated list of section names.
fn parse_sections(list: &[u8]) -> Result<BTreeSet<Section>, PartError> {
    list.split(|byte| *byte == b',')
        .map(|name| {
            let name = name.trim_ascii();
            let found = Section::ALL.into_iter().find(|section| section.name().as_bytes() == name);
            found.ok_or_else(|| PartError::UnknownSection(Text::from(name)))
        })
        .collect()
}

/// Removes the prefixes that start with another one.
fn remove_nested(mut prefixes: Vec<Text>) -> Vec<Text> {
    prefixes.sort_unstable();
    let mut kept: Vec<Text> = Vec::new();
    for prefix in prefixes {
        // In sorted order, a prefix comes before all texts that start with it.
        if kept.last().is_none_or(|last| !prefix.starts_with(last)) {
            kept.push(prefix);
        }
    }
    kept
}

#[cfg(test)]
mod tests;
