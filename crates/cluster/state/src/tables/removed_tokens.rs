//! The table of the tokens that are gone, by which a restore tells a revocation from the effect of another restore.
//!
//! It has hashes of their secrets, and stays empty until the upgrade to 0.7.0 is finished.

use imbl::OrdMap;
use model::Index;
use protocol::Feature;
use sha2::{Digest as _, Sha256};

use crate::digest::RowSum;
use crate::size::rows::REMOVED_TOKEN;
use crate::state::State;
use crate::tables::acl::Acls;

/// How a token has gone. The numbers are in snapshots and checkpoints.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Removal {
    /// It was deleted, logged out or replaced.
    Deleted = 0,
    /// A restore has brought a state that lacks it.
    ByRestore = 1,
}

impl Removal {
    /// Returns how many of the newest are kept. One restore may remove all tokens at once.
    fn kept(self) -> usize {
        match self {
            Self::Deleted => 16_384,
            Self::ByRestore => 262_144,
        }
    }
}

/// The first bytes of the SHA-256 of a secret.
type Fingerprint = [u8; 16];

fn fingerprint(secret: &[u8]) -> Fingerprint {
    let hash = Sha256::digest(secret);
    std::array::from_fn(|at| hash[at])
}

fn hash_row(token: &Fingerprint, removal: Removal) -> u64 {
    rapidhash::v3::rapidhash_v3(token).wrapping_add(removal as u64)
}

/// The tokens that the cluster has had, and how each has gone.
#[derive(Debug, Clone, Default)]
pub(crate) struct RemovedTokens {
    /// Each with its key in `by_age`.
    rows: OrdMap<Fingerprint, (Removal, u64)>,
    /// The rows of each kind of removal, oldest first.
    by_age: [OrdMap<u64, Fingerprint>; 2],
    sum: RowSum,
    /// A token that was created up to this index may have been deleted although it has no row.
    pub(crate) unrecorded_until: Index,
}

impl RemovedTokens {
    /// Returns the memory of the rows.
    pub(crate) fn bytes(&self) -> u64 {
        self.rows.len() as u64 * REMOVED_TOKEN
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.rows.is_empty() && self.unrecorded_until == 0
    }

    pub(crate) fn get(&self, secret: &[u8]) -> Option<Removal> {
        self.rows.get(&fingerprint(secret)).map(|(removal, _)| *removal)
    }

    /// Returns the digest, which is 0 for an empty table.
    pub(crate) fn digest(&self) -> u64 {
        let mut sum = self.sum;
        sum.add(self.unrecorded_until);
        sum.value()
    }

    /// Removes the row of a token that exists again.
    pub(crate) fn forget(&mut self, secret: &[u8]) {
        if !self.rows.is_empty() {
            self.remove(&fingerprint(secret));
        }
    }

    fn remove(&mut self, token: &Fingerprint) {
        if let Some((removal, age)) = self.rows.remove(token) {
            self.by_age[removal as usize].remove(&age);
            self.sum.subtract(hash_row(token, removal));
        }
    }

    /// Adds a row at this index, and drops the oldest of its kind if there are too many.
    fn insert(&mut self, token: Fingerprint, removal: Removal, index: Index) {
        self.remove(&token);
        let of_kind = &mut self.by_age[removal as usize];
        let age = of_kind.get_max().map_or(0, |(newest, _)| newest + 1);
        of_kind.insert(age, token);
        let surplus = of_kind.get_min().filter(|_| of_kind.len() > removal.kept()).map(|it| it.1);
        self.rows.insert(token, (removal, age));
        self.sum.add(hash_row(&token, removal));
        if let Some(oldest) = surplus {
            self.remove(&oldest);
            self.unrecorded_until = self.unrecorded_until.max(index);
        }
    }

    /// Returns `unrecorded_until` in little-endian order, and then each row's removal and fingerprint.
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut bytes = self.unrecorded_until.to_le_bytes().to_vec();
        for (removal, rows) in (0..).zip(&self.by_age) {
            for token in rows.values() {
                bytes.push(removal);
                bytes.extend_from_slice(token);
            }
        }
        bytes
    }

    /// Reads the result of [`Self::encode`]. An unknown kind of removal counts as a deletion.
    pub(crate) fn decode(bytes: &[u8]) -> Self {
        let mut table = Self::default();
        let Some((until, rows)) = bytes.split_first_chunk() else { return table };
        table.unrecorded_until = Index::from_le_bytes(*until);
        for [kind, token @ ..] in rows.as_chunks::<17>().0 {
            let is_by_restore = *kind == Removal::ByRestore as u8;
            table.insert(
                *token,
                if is_by_restore { Removal::ByRestore } else { Removal::Deleted },
                0,
            );
        }
        table
    }
}

impl State {
    pub(crate) fn records_removals(&self) -> bool {
        self.has(Feature::RemovedTokens)
    }

    /// Records that the token with this secret has gone at this index.
    pub(crate) fn note_removal(&mut self, secret: &[u8], removal: Removal, index: Index) {
        if self.records_removals() {
            self.removed_tokens.insert(fingerprint(secret), removal, index);
        }
    }

    /// Records that deletions up to this index are unknown.
    pub(crate) fn note_unrecorded(&mut self, index: Index) {
        if self.records_removals() {
            let until = &mut self.removed_tokens.unrecorded_until;
            *until = index.max(*until);
        }
    }

    /// Makes `removed` the table of this state, which takes the place of one with the tokens `replaced`.
    pub(crate) fn succeed_tokens(&mut self, replaced: &Acls, removed: RemovedTokens, index: Index) {
        self.removed_tokens =
            if self.records_removals() { removed } else { RemovedTokens::default() };
        let tokens = self.acls.clone();
        tokens.iter().for_each(|token| self.removed_tokens.forget(&token.id));
        for token in replaced.iter().filter(|token| tokens.get(&token.id).is_none()) {
            self.note_removal(&token.id, Removal::ByRestore, index);
        }
    }
}

#[cfg(test)]
mod tests {
    use protocol::FeatureLevel;

    use super::*;

    #[test]
    fn deletions_displace_only_older_deletions_and_survive_encoding() {
        let mut state = State { finished: Some(FeatureLevel::Eight), ..State::default() };
        state.note_removal(b"restored", Removal::ByRestore, 1);
        for index in 0..=16_384_u64 {
            state.note_removal(&index.to_le_bytes(), Removal::Deleted, index);
        }
        let table = RemovedTokens::decode(&state.removed_tokens.encode());
        let found =
            [&0_u64.to_le_bytes(), &1_u64.to_le_bytes(), b"restored"].map(|it| table.get(it));
        assert_eq!(found, [None, Some(Removal::Deleted), Some(Removal::ByRestore)]);
        assert_eq!(
            (table.unrecorded_until, table.digest()),
            (16_384, state.removed_tokens.digest())
        );
    }

    #[test]
    fn nothing_is_recorded_while_a_server_may_go_back() {
        let mut state = State { finished: Some(FeatureLevel::Seven), ..State::default() };
        state.note_removal(b"t", Removal::Deleted, 1);
        state.note_unrecorded(1);
        assert!(state.removed_tokens.is_empty());
    }
}
