//! Feature levels: the commands, requests and operations that each release supports.
//!
//! A server that skipped a field of a command would diverge from the others, and one that skipped a field of a read would
//! answer another question. So no call exceeds the level that its receiver has named in the handshake, and no log entry the
//! level that the cluster has finished. `docs/internals/rpc.md` tells how to add a command, a read request or a field.

use model::{Error, Lacks, OlderServer};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// The level of commands, read requests and operations that an agent supports. It includes all lower levels.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum FeatureLevel {
    /// Every release before 0.6.0.
    Earlier = 6,
    /// The level of release 0.6.0, the first that a cluster records as finished.
    Seven = 7,
    /// The level of release 0.7.0.
    Eight = 8,
    /// The level of release 0.8.0.
    Nine = 9,
}

impl FeatureLevel {
    /// All levels, in order.
    pub const ALL: [Self; 4] = [Self::Earlier, Self::Seven, Self::Eight, Self::Nine];

    /// The level of this program. A feature never asks for it, since it rises; see [`Feature`](crate::Feature).
    pub const NEWEST: Self = Self::Nine;

    /// The level of the previous release. Older agents are refused.
    pub const PREVIOUS: Self = Self::Eight;

    /// The gossip tag in which an agent announces its level.
    pub const TAG: &str = "_level";

    /// Returns the release with this level.
    pub fn release(self) -> &'static str {
        match self {
            Self::Earlier => "before 0.6.0",
            Self::Seven => "0.6.0",
            Self::Eight => "0.7.0",
            Self::Nine => "0.8.0",
        }
    }

    /// Returns the number in the handshake, the log and the gossip tag.
    pub fn number(self) -> usize {
        self as usize
    }

    /// Returns the level of an agent with this gossip tag, or without one. A level that this program doesn't know yet counts
    /// as [`Self::NEWEST`].
    pub fn from_tag(tag: Option<&str>) -> Self {
        tag.and_then(|tag| tag.parse().ok()).map_or(Self::Earlier, Self::from_number)
    }

    /// Returns the highest level whose [number](Self::number) is not above this one.
    pub fn from_number(number: usize) -> Self {
        let reached = |level: &Self| level.number() <= number;
        Self::ALL.into_iter().rev().find(reached).unwrap_or(Self::Earlier)
    }

    /// Fails unless the server with this name supports this level. One that hasn't named its level has `None`.
    ///
    /// # Errors
    /// [`Error::Unsupported`] with the required release.
    pub fn require(self, name: &str, level: Option<Self>) -> Result<(), Error> {
        if level >= Some(self) {
            return Ok(());
        }
        let lacks = Lacks::Release(self.release().to_owned());
        let server = OlderServer { name: name.to_owned(), lacks, has_reported: level.is_some() };
        Err(Error::Unsupported(Box::new(server)))
    }
}

/// A level is sent as its number, so that levels of later releases decode as [`FeatureLevel::NEWEST`].
impl Serialize for FeatureLevel {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.number().serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for FeatureLevel {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        usize::deserialize(deserializer).map(Self::from_number)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_or_invalid_tag_is_the_lowest_level() {
        for (tag, level) in [
            (None, FeatureLevel::Earlier),
            (Some(""), FeatureLevel::Earlier),
            (Some("0"), FeatureLevel::Earlier),
            (Some("-2"), FeatureLevel::Earlier),
            (Some("many"), FeatureLevel::Earlier),
            (Some("5"), FeatureLevel::Earlier),
            (Some("7"), FeatureLevel::Seven),
            (Some("4000000000"), FeatureLevel::NEWEST),
        ] {
            assert_eq!(FeatureLevel::from_tag(tag), level, "{tag:?}");
        }
        for level in FeatureLevel::ALL {
            assert_eq!(FeatureLevel::from_tag(Some(&level.number().to_string())), level);
        }
        assert!(FeatureLevel::ALL.ends_with(&[FeatureLevel::PREVIOUS, FeatureLevel::NEWEST]));
        assert!(FeatureLevel::ALL.is_sorted());
    }

    #[test]
    fn messages_name_the_releases_of_the_two_levels() {
        assert_eq!(FeatureLevel::NEWEST.release(), model::upgrade::RELEASE);
        assert_eq!(FeatureLevel::PREVIOUS.release(), model::upgrade::PREVIOUS_RELEASE);
    }

    #[test]
    fn the_level_of_a_later_release_counts_as_the_newest() {
        assert_eq!(wire::compact::from_slice(b"\x63").ok(), Some(FeatureLevel::NEWEST));
    }

    #[test]
    fn error_names_the_older_server() {
        use FeatureLevel::{Eight, Seven};
        assert_eq!(Seven.require("s1", Some(Eight)), Ok(()));
        assert_eq!(Eight.require("s1", Some(Eight)), Ok(()));
        for (level, reason) in [
            (Some(Seven), "is older"),
            (
                None,
                "has not reported its release; start it, or remove it if it won't return, and try again",
            ),
        ] {
            let error = Eight.require("s1", level).unwrap_err().to_string();
            assert_eq!(error, format!("this needs all servers on release 0.7.0; s1 {reason}"));
        }
    }
}
