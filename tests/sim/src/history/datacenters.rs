//! The record of a run with several datacenters: faults, tokens and replicated keys.

use std::collections::BTreeMap;

use super::{Moment, Value};

/// A datacenter, numbered from 0.
pub type Datacenter = usize;

/// Number of datacenters.
pub const DATACENTERS: usize = 3;

/// The datacenter that owns the tokens.
pub const ACL_DATACENTER: Datacenter = 0;

/// The `acl_ttl` of all servers.
pub const ACL_TTL_SECONDS: u64 = 10;

/// The prefix that is replicated from the source.
pub const SOURCE_PREFIX: &str = "app/";

/// The prefix of the copies at the target.
pub const TARGET_PREFIX: &str = "copy/";

/// The part below [`SOURCE_PREFIX`] that is not replicated.
pub const EXCLUDED: &str = "private/";

/// Keys that every datacenter has with the value 0, among and beside the copies.
pub const LOCAL_KEYS: [&str; 3] = ["copy-local", "copy/local", "copy/private/0"];

/// A set of rights, one bit each. A right is the permission to read one key.
pub type Rights = u16;

/// Keys with their values.
pub type Keys = BTreeMap<String, Value>;

/// Returns the name of a datacenter.
pub fn name(datacenter: Datacenter) -> String {
    format!("dc{}", datacenter + 1)
}

/// A period in one datacenter.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Period {
    /// The datacenter.
    pub datacenter: Datacenter,
    /// The start.
    pub from: Moment,
    /// The end; `Moment::MAX` while the period lasts.
    pub to: Moment,
}

/// The rights of a token in the ACL datacenter, as they were read or are being written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SourceRights {
    /// The token's number.
    pub token: usize,
    /// Its rights.
    pub rights: Rights,
    /// When the write was sent, or the read returned.
    pub at: Moment,
    /// Whether they were read, which proves that the token had no others.
    pub is_read: bool,
}

/// The rights that a server outside the ACL datacenter granted to a token.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Decision {
    /// Where and when the request ran.
    pub period: Period,
    /// The token's number.
    pub token: usize,
    /// The rights that were granted.
    pub rights: Rights,
}

/// An attempt to change a key below [`SOURCE_PREFIX`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SourceChange {
    /// The key, without the prefix.
    pub suffix: String,
    /// The new value; `None` for a deletion.
    pub value: Option<Value>,
    /// When the request was sent.
    pub called: Moment,
}

/// The keys of the replication's target, except those of the other workloads.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TargetSample {
    /// Where and when they were read.
    pub period: Period,
    /// The keys.
    pub keys: Keys,
}

/// Everything that was observed across datacenters. Each list is in the order of recording.
#[derive(Debug, Default, Clone)]
pub struct WanHistory {
    /// Periods in which a fault may have kept a datacenter from contact with the others.
    pub outages: Vec<Period>,
    /// Periods in which a datacenter was restored or rebuilt.
    pub replacements: Vec<Period>,
    /// What the ACL datacenter allowed.
    pub source_rights: Vec<SourceRights>,
    /// What the other datacenters allowed.
    pub decisions: Vec<Decision>,
    /// Changes of the replicated keys.
    pub source_changes: Vec<SourceChange>,
    /// States of the replication's target.
    pub target_samples: Vec<TargetSample>,
}

impl WanHistory {
    /// Whether the datacenter's state may have been replaced during this period.
    pub fn is_replaced(&self, period: Period) -> bool {
        self.replacements.iter().any(|other| {
            other.datacenter == period.datacenter
                && other.from <= period.to
                && period.from <= other.to
        })
    }
}
