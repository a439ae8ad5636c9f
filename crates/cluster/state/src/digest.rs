//! The digest of the state, by which servers prove that they hold the same data.
//!
//! Each table keeps the sum of its rows' hashes. A change subtracts the old row and adds the new one, so the sum depends
//! on the rows alone, and not on whether they came from the log, a checkpoint or a restore. It is never stored.
//! It detects accidents; it is not a cryptographic hash.
//!
//! The digest omits what may differ between correct servers that have applied entries under different releases:
//!
//! - the modify index of a node, the standard type of a check, and what [`protocol::earlier::Echoed`] holds;
//! - the indexes of the last changes, which only decide when a blocking query returns;
//! - the secondary indexes, which are derived from the rows.

use std::sync::Arc;

use model::{AclToken, AutopilotConfig, Check, KvEntry, KvParts, Node};
use rapidhash::v3::rapidhash_v3;
use serde::Serialize;

use crate::state::State;
use crate::tables::kv_replication::Replica;
use crate::view::View;

/// The sum of the hashes of a table's rows.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct RowSum(u64);

impl RowSum {
    pub(crate) fn get(self) -> u64 {
        self.0
    }

    /// Adds the hash of a row.
    pub(crate) fn add(&mut self, hash: u64) {
        self.0 = self.0.wrapping_add(hash);
    }

    pub(crate) fn value(self) -> u64 {
        self.0
    }

    /// Subtracts the hash of a row, if there was one.
    pub(crate) fn subtract(&mut self, hash: impl Into<Option<u64>>) {
        self.0 = self.0.wrapping_sub(hash.into().unwrap_or(0));
    }
}

impl FromIterator<u64> for RowSum {
    fn from_iter<I: IntoIterator<Item = u64>>(hashes: I) -> Self {
        Self(hashes.into_iter().fold(0, u64::wrapping_add))
    }
}

/// Hashes a row in format 1, which releases don't change.
pub(crate) fn hash_row(row: &impl Serialize) -> u64 {
    let mut bytes = Vec::with_capacity(256);
    wire::compact::append(&mut bytes, row).expect("checkpoints can encode every row");
    rapidhash_v3(&bytes)
}

pub(crate) fn hash_numbers<const N: usize>(numbers: [u64; N]) -> u64 {
    rapidhash_v3(numbers.map(u64::to_le_bytes).as_flattened())
}

/// Hashes an entry without copying its value.
pub(crate) fn hash_entry(entry: &KvEntry) -> u64 {
    let KvParts { key, value, flags, lock_index, session, create_index, modify_index } =
        entry.parts();
    let (key, value) = (rapidhash_v3(key), rapidhash_v3(value));
    let (high, low) = session.unwrap_or_default().as_u64_pair();
    hash_numbers([key, value, flags, lock_index, high, low, create_index, modify_index])
}

/// Hashes a key and an index.
pub(crate) fn hash_tombstone(key: &[u8], index: u64) -> u64 {
    hash_numbers([rapidhash_v3(key), index])
}

/// Hashes a node without its modify index, which release 0.0.0 has raised with every registration.
pub(crate) fn hash_node(node: &Node) -> u64 {
    let Node { name, address, tagged_addresses, id, meta, create_index, modify_index: _ } = node;
    hash_row(&(name, address, tagged_addresses, id, meta, create_index))
}

/// Hashes a check without a standard type, which releases before 0.2.0 have dropped.
pub(crate) fn hash_check(check: &Check) -> u64 {
    let Check {
        node,
        check_id,
        name,
        status,
        notes,
        output,
        service_id,
        service_name,
        create_index,
        modify_index,
        details,
    } = check;
    let details = details.as_ref().filter(|_| !protocol::earlier::has_standard_type(check));
    let texts = [node, check_id, name, status, notes, output, service_id, service_name];
    hash_row(&(texts, create_index, modify_index, details))
}

/// Hashes a token without the zone of its expiration time, which releases before 0.4.0 have dropped.
pub(crate) fn hash_token(token: &AclToken) -> u64 {
    token.split_expiry_detail().map_or_else(|| hash_row(token), |(plain, _)| hash_row(&plain))
}

/// A table with a digest: its name, its running sum, and the sum that its rows have.
struct Part {
    name: &'static str,
    running: fn(&State) -> RowSum,
    from_rows: fn(&State) -> RowSum,
}

fn sum_rows<'a, T: Serialize + 'a>(rows: impl Iterator<Item = &'a Arc<T>>) -> RowSum {
    rows.map(|row| hash_row(&**row)).collect()
}

const PARTS: [Part; 18] = [
    Part {
        name: "nodes",
        running: |state| state.catalog.sums.nodes,
        from_rows: |state| state.catalog.sum_nodes(),
    },
    Part {
        name: "services",
        running: |state| state.catalog.sums.services,
        from_rows: |state| state.catalog.sum_services(),
    },
    Part {
        name: "checks",
        running: |state| state.catalog.sums.checks,
        from_rows: |state| state.catalog.sum_checks(),
    },
    Part {
        name: "coordinates",
        running: |state| state.coordinates.sum,
        from_rows: |state| state.coordinates.iter().map(hash_row).collect(),
    },
    Part {
        name: "keys",
        running: |state| state.kv.sum,
        from_rows: |state| state.kv.iter().map(hash_entry).collect(),
    },
    Part {
        name: "tombstones",
        running: |state| state.tombstones.sum,
        from_rows: |state| {
            state.tombstones.iter().map(|(key, at)| hash_tombstone(&key, at)).collect()
        },
    },
    Part {
        name: "sessions",
        running: |state| state.sessions.sum,
        from_rows: |state| sum_rows(state.sessions.iter()),
    },
    Part {
        name: "lock-delays",
        running: |state| state.lock_delays.sum,
        from_rows: |state| state.lock_delays.iter().map(|(key, delay)| delay.hash(&key)).collect(),
    },
    Part {
        name: "queries",
        running: |state| state.queries.sum,
        from_rows: |state| sum_rows(state.queries.iter()),
    },
    Part {
        name: "tokens",
        running: |state| state.acls.sum,
        from_rows: |state| state.acls.iter().map(|token| hash_token(token)).collect(),
    },
    Part {
        name: "policies",
        running: |state| state.acl_definitions.policies.sum,
        from_rows: |state| sum_rows(state.acl_definitions.policies.stored()),
    },
    Part {
        name: "roles",
        running: |state| state.acl_definitions.roles.sum,
        from_rows: |state| sum_rows(state.acl_definitions.roles.stored()),
    },
    Part {
        name: "acl-replication",
        running: |state| acl_replica(state, state.acl_replica.retained_sum),
        from_rows: |state| {
            acl_replica(state, state.acl_replica.retained.iter().map(|it| hash_row(&it)).collect())
        },
    },
    Part {
        name: "kv-replication",
        running: |state| kv_replicas(state, |replica| replica.sum),
        from_rows: |state| kv_replicas(state, Replica::sum_copies),
    },
    Part {
        name: "auth-methods",
        running: |state| state.acl_definitions.auth_methods.sum,
        from_rows: |state| sum_rows(state.acl_definitions.auth_methods.stored()),
    },
    Part {
        name: "binding-rules",
        running: |state| state.acl_definitions.binding_rules.sum,
        from_rows: |state| sum_rows(state.acl_definitions.binding_rules.stored()),
    },
    Part {
        name: "authority",
        running: |state| state.trust.sum,
        from_rows: |state| sum_rows(state.trust.iter()),
    },
    Part { name: "settings", running: settings, from_rows: settings },
];

fn acl_replica(state: &State, mut retained: RowSum) -> RowSum {
    if state.acl_replica.modify_index > 0 {
        retained.add(hash_row(&state.acl_replica));
    }
    retained
}

fn kv_replicas(state: &State, copies: fn(&Replica) -> RowSum) -> RowSum {
    let replicas = state.kv_replicas.by_prefix.iter();
    replicas
        .map(|(prefix, it)| hash_row(&(prefix, it.revision, &it.cursor, copies(it).0)))
        .collect()
}

fn settings(state: &State) -> RowSum {
    let autopilot = (state.autopilot.as_deref()).map_or(0, |rules| {
        hash_row(&AutopilotConfig { disable_upgrade_migration: false, ..*rules })
    });
    let limits = hash_numbers(state.lane_limits);
    let mut sum =
        RowSum(hash_numbers([state.index_offset, state.restore_index, autopilot, limits]));
    if let Some(settings) = &state.backup {
        sum.add(hash_row(settings));
    }
    if let Some(rows) = &state.backup_rows {
        sum.add(hash_row(rows));
    }
    sum.add(state.removed_tokens.digest());
    if let Some(entry) = &state.takeover {
        sum.add(hash_row(entry));
    }
    if let Some(level) = state.finished {
        sum.add(hash_row(&(level, &state.follows)));
    }
    if !state.restores.is_empty() {
        sum.add(state.restores.hash());
    }
    if let Some(history) = &state.history {
        let ((high, low), last) = (history.timeline.id.as_u64_pair(), history.last);
        let purge = history.purges.last().map_or(0, |purge| purge.index);
        sum.add(hash_numbers([history.since, high, low, last.index, last.time_ms, purge]));
    }
    sum
}

/// The digest of a state: one number for each table.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Digest([u64; PARTS.len()]);

impl Digest {
    /// The version of the tables and their hashes. Digests of different versions can't be compared.
    pub const VERSION: u32 = 1;

    pub(crate) fn running(state: &State) -> Self {
        Self(PARTS.each_ref().map(|part| (part.running)(state).0))
    }

    /// Returns the digest with these [sums](Self::sums); `None` if their number is wrong.
    pub fn from_sums(sums: &[u64]) -> Option<Self> {
        sums.try_into().ok().map(Self)
    }

    /// Returns the number of each table.
    pub fn sums(&self) -> &[u64] {
        &self.0
    }

    /// Returns the names of the tables in which two digests differ.
    pub fn differing_tables(&self, other: &Self) -> Vec<&'static str> {
        let pairs = PARTS.iter().zip(self.0.iter().zip(&other.0));
        pairs.filter(|(_, (own, other))| own != other).map(|(part, _)| part.name).collect()
    }
}

impl View {
    /// Returns the digest, without visiting the rows.
    pub fn digest(&self) -> Digest {
        Digest::running(self.state())
    }

    /// Hashes all rows, and returns the names of the tables whose rows don't match the digest.
    pub fn damaged_tables(&self) -> Vec<&'static str> {
        let from_rows = Digest(PARTS.each_ref().map(|part| (part.from_rows)(self.state()).0));
        self.digest().differing_tables(&from_rows)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tables::catalog::CatalogRows;

    fn digest_of(node: Node, check: Check) -> Digest {
        let mut rows = CatalogRows::default();
        rows.insert_node(node);
        rows.insert_check(check);
        Digest::running(&State { catalog: rows.build(), ..State::default() })
    }

    #[test]
    fn omits_only_what_older_releases_store_differently() {
        let typed = |kind: &str| {
            let mut check = Check::default();
            check.set_kind(kind.into());
            check
        };
        let (node, check) = (Node::default, Check::default);
        for (node, check, expected) in [
            (Node { modify_index: 9, ..node() }, typed("http"), &[][..]),
            (Node { create_index: 9, ..node() }, check(), &["nodes"]),
            (node(), typed("custom"), &["checks"]),
            (node(), Check { modify_index: 9, ..check() }, &["checks"]),
        ] {
            let plain = digest_of(Node::default(), Check::default());
            assert_eq!(digest_of(node, check).differing_tables(&plain), expected);
        }
    }

    #[test]
    fn every_field_of_an_entry_counts() {
        let plain = KvParts { key: b"ab", value: b"c", ..KvParts::default() };
        let hashes = [
            plain,
            KvParts { key: b"a", value: b"bc", ..plain },
            KvParts { key: b"c", value: b"ab", ..plain },
            KvParts { flags: 1, ..plain },
            KvParts { lock_index: 1, ..plain },
            KvParts { session: Some(model::Uuid::from_u128(1)), ..plain },
            KvParts { create_index: 1, ..plain },
            KvParts { modify_index: 1, ..plain },
        ]
        .map(|parts| hash_entry(&KvEntry::new(&parts)));
        assert_eq!(std::collections::BTreeSet::from(hashes).len(), hashes.len());
    }

    #[test]
    fn a_row_that_changed_in_memory_is_found() {
        let entry = |value| KvEntry::new(&KvParts { key: b"k", value, ..KvParts::default() });
        let mut state = State::default();
        state.kv.insert(entry(b"blue"));
        assert!(View::new(0, state.clone()).damaged_tables().is_empty());
        let sum = state.kv.sum;
        state.kv.insert(entry(b"clue"));
        state.kv.sum = sum;
        assert_eq!(View::new(0, state).damaged_tables(), ["keys"]);
    }
}
