//! The gossip tag in which a server names the generation of its cluster; `docs/internals/generations.md` has the design.

use std::fmt;
use std::str::FromStr;

/// Identifies a generation: the history of a cluster since its founding, or since its last recovery or rebuild.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, serde::Serialize, serde::Deserialize,
)]
#[serde(transparent)]
pub struct GenerationId(pub u32);

impl fmt::Display for GenerationId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:08x}", self.0)
    }
}

/// A text that is not a [`GenerationId`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the id of a generation has eight hexadecimal digits")]
pub struct InvalidGenerationId;

impl FromStr for GenerationId {
    type Err = InvalidGenerationId;

    fn from_str(text: &str) -> Result<Self, InvalidGenerationId> {
        let is_valid = text.len() == 8 && text.bytes().all(|digit| digit.is_ascii_hexdigit());
        let id = u32::from_str_radix(text, 16).ok().filter(|_| is_valid);
        id.map(Self).ok_or(InvalidGenerationId)
    }
}

/// What a client agent needs to know of a generation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct GenerationTag {
    /// Orders generations from older to newer.
    pub rank: u64,
    /// Its id.
    pub id: GenerationId,
    /// The first generation of its cluster, if that is known. A rebuild doesn't know it.
    pub origin: Option<GenerationId>,
}

impl GenerationTag {
    /// The name of the tag.
    pub const NAME: &str = "_gen";

    /// The value of the tag while a server has no generation.
    pub const NONE: &str = "-";

    /// Parses a value of the tag. Later releases may append parts.
    pub fn parse(value: &str) -> Option<Self> {
        let mut parts = value.split('.');
        Some(Self {
            id: parts.next()?.parse().ok()?,
            rank: u64::from_str_radix(parts.next()?, 16).ok()?,
            origin: parts.next()?.parse().ok(),
        })
    }
}

impl fmt::Display for GenerationTag {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{:x}.", self.id, self.rank)?;
        self.origin.map_or(Ok(()), |origin| origin.fmt(f))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tag_is_read_as_it_was_written() {
        for (text, origin) in [("0000002a.ff.", None), ("0000002a.ff.00000007", Some(7))] {
            let tag =
                GenerationTag { id: GenerationId(42), rank: 255, origin: origin.map(GenerationId) };
            assert_eq!(tag.to_string(), text);
            assert_eq!(GenerationTag::parse(text), Some(tag));
            assert_eq!(GenerationTag::parse(&format!("{text}.later")), Some(tag));
        }
        for invalid in [GenerationTag::NONE, "", "2a.ff.", "+000002a.ff.", "0000002a.ff"] {
            assert_eq!(GenerationTag::parse(invalid), None, "{invalid}");
        }
    }
}
