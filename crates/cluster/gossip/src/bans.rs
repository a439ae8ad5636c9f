//! The members that the owner of a pool has banned from it.
//!
//! A ban is local, and nothing is said about it: statements name a member only by its name, and so would also hit its successor.

use std::collections::{BTreeMap, BTreeSet};

/// The former and the present holder of one name, each by the value of the tag that tells them apart.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Ban {
    /// The former holders. While there is no successor, a member without the tag counts as one.
    pub former: BTreeSet<String>,
    /// The present holder.
    pub successor: Option<String>,
}

/// What the bans say about a member.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BanStatus {
    /// It is removed from the pool, and can't return.
    Banned,
    /// It can't return, and is listed as failed until its successor arrives.
    Superseded,
    /// No ban is about it.
    Unaffected,
    /// It takes its name from any other member.
    Successor,
}

/// The bans of a pool.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Bans {
    tag: &'static str,
    /// By name, in lower case.
    names: BTreeMap<String, Ban>,
}

impl Bans {
    /// Creates an empty set, whose members are told apart by this tag.
    pub fn new(tag: &'static str) -> Self {
        Self { tag, names: BTreeMap::new() }
    }

    /// Returns the ban of a name in any case, and adds an empty one if there is none.
    pub fn entry(&mut self, name: &str) -> &mut Ban {
        self.names.entry(name.to_lowercase()).or_default()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.names.is_empty()
    }

    /// Returns the standing of the member with this name and these tags.
    pub fn standing(&self, name: &str, tags: &BTreeMap<String, String>) -> BanStatus {
        let ban = if self.is_empty() { None } else { self.names.get(&name.to_lowercase()) };
        let Some(Ban { former, successor }) = ban else { return BanStatus::Unaffected };
        match (tags.get(self.tag), successor) {
            (Some(own), Some(successor)) if own == successor => BanStatus::Successor,
            (Some(own), Some(_)) if former.contains(own) => BanStatus::Superseded,
            (Some(own), None) if former.contains(own) => BanStatus::Banned,
            (None, None) => BanStatus::Banned,
            _ => BanStatus::Unaffected,
        }
    }
}
