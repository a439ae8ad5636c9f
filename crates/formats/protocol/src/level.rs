//! Feature levels: the commands, requests and operations that each release supports.
//!
//! A server that skipped a field of a command would diverge from the others, and one that skipped a field of a read would
//! answer another question. So each server announces its level in a gossip tag, and requests of a newer level are sent,
//! or written to the log, only once all servers of the datacenter have reached that level.
//! `docs/internals/rpc.md` tells how to add a command, a read request or a field.

use model::{Error, Lacks, OlderServer};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// The level of commands, read requests and operations that a server supports. It includes all lower levels.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum FeatureLevel {
    /// Every release that is too old to take part.
    Four,
    /// The oldest release of a client agent.
    Five,
    /// The oldest release of a server.
    Six,
    /// The last step of an upgrade, and parameters of stores.
    Seven,
}

impl FeatureLevel {
    /// All levels, in order.
    pub const ALL: [Self; 4] = [Self::Four, Self::Five, Self::Six, Self::Seven];

    /// The level of this program.
    pub const NEWEST: Self = Self::Seven;

    /// The level of the previous release. Older servers are refused.
    pub const OLDEST_SERVER: Self = Self::Six;

    /// The level of the release before the previous one. Older client agents are refused.
    pub const OLDEST_CLIENT: Self = Self::Five;

    /// The gossip tag in which an agent announces its level.
    pub const TAG: &str = "_level";

    /// Returns the release with this level.
    pub fn release(self) -> &'static str {
        match self {
            Self::Four => "0.3.2 or older",
            Self::Five => "0.4.0",
            Self::Six => "0.5.0",
            Self::Seven => "0.6.0",
        }
    }

    /// Returns the number in the gossip tag.
    pub fn number(self) -> usize {
        match self {
            Self::Four => 4,
            Self::Five => 5,
            Self::Six => 6,
            Self::Seven => 7,
        }
    }

    /// Returns the level of a server with this gossip tag, or without one. A level that this program doesn't know yet counts
    /// as [`Self::NEWEST`].
    pub fn from_tag(tag: Option<&str>) -> Self {
        Self::from_number(tag.and_then(|tag| tag.parse().ok()).unwrap_or(1))
    }

    /// Returns the highest level whose [number](Self::number) is not above this one.
    pub fn from_number(number: usize) -> Self {
        let reached = |level: &Self| level.number() <= number;
        Self::ALL.into_iter().rev().find(reached).unwrap_or(Self::Four)
    }

    /// Fails unless all of these servers support this level. The level of a server that gossip doesn't know yet is `None`.
    ///
    /// A server below [`Self::OLDEST_SERVER`] takes no part, so it holds up nothing that all others support.
    ///
    /// # Errors
    /// [`Error::ServerTooOld`] with the required release and the first server that is older.
    pub fn require<'a>(
        self,
        servers: impl IntoIterator<Item = (&'a str, Option<Self>)>,
    ) -> Result<(), Error> {
        if self <= Self::OLDEST_SERVER {
            return Ok(());
        }
        let mut servers = servers.into_iter();
        let older = servers.find(|(_, level)| *level < Some(self));
        older.map_or(Ok(()), |(name, level)| Err(self.lacked_by(name, level.is_some())))
    }

    /// Returns the error about a server that lacks this level, or has not reported its own.
    pub fn lacked_by(self, name: &str, has_reported: bool) -> Error {
        let (name, lacks) = (name.to_owned(), Lacks::Release(self.release().to_owned()));
        Error::ServerTooOld(Box::new(OlderServer { name, lacks, has_reported }))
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
            (None, FeatureLevel::Four),
            (Some(""), FeatureLevel::Four),
            (Some("0"), FeatureLevel::Four),
            (Some("-2"), FeatureLevel::Four),
            (Some("many"), FeatureLevel::Four),
            (Some("2"), FeatureLevel::Four),
            (Some("5"), FeatureLevel::Five),
            (Some("4000000000"), FeatureLevel::NEWEST),
        ] {
            assert_eq!(FeatureLevel::from_tag(tag), level, "{tag:?}");
        }
        for level in FeatureLevel::ALL {
            assert_eq!(FeatureLevel::from_tag(Some(&level.number().to_string())), level);
        }
        assert_eq!(FeatureLevel::ALL.last(), Some(&FeatureLevel::NEWEST));
        assert!(FeatureLevel::ALL.is_sorted());
    }

    #[test]
    fn the_level_of_a_later_release_counts_as_the_newest() {
        assert_eq!(wire::compact::from_slice(b"\x63").ok(), Some(FeatureLevel::NEWEST));
    }

    #[test]
    fn error_names_the_first_older_server() {
        let (old, new) = (Some(FeatureLevel::Six), Some(FeatureLevel::Seven));
        let require = |level: FeatureLevel, servers: &[(&str, Option<FeatureLevel>)]| {
            let result = level.require(servers.iter().copied());
            result.map_err(|error| error.to_string())
        };
        assert_eq!(require(FeatureLevel::Six, &[("s1", old), ("s2", None)]), Ok(()));
        assert_eq!(require(FeatureLevel::Seven, &[("s1", new), ("s2", new)]), Ok(()));
        let refused =
            |reason: &str| Err(format!("this needs all servers on release 0.6.0; {reason}"));
        assert_eq!(
            require(FeatureLevel::Seven, &[("s1", new), ("s2", old)]),
            refused("s2 is older")
        );
        assert_eq!(
            require(FeatureLevel::Seven, &[("s1", new), ("s3", None)]),
            refused("s3 has not reported its release yet")
        );
    }
}
