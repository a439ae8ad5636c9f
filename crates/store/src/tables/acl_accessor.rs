//! The index of tokens by accessor.
//!
//! A legacy token stores no accessor, so that older releases can read it. Its accessor is derived from its create index
//! instead; a hash of the secret would let readers confirm a guess.
//!
//! Tokens from one partial restore share their create index. Their accessors also contain their rank in that group, and
//! the group's size. A group only shrinks, so an outdated accessor finds nothing rather than another token.

use imbl::OrdSet;
use model::{ANONYMOUS, ANONYMOUS_ACCESSOR, AclToken, Index, Uuid};

use super::acl::Digest;

/// An odd multiplier, which makes the accessors of consecutive indexes differ in all digits. It must never change.
const MULTIPLIER: u128 = 0x9e37_79b9_7f4a_7c15_f39c_c060_5ced_c835;

/// The inverse of [`MULTIPLIER`] modulo 2^128. Each step of Newton's method doubles the correct bits.
const INVERSE: u128 = {
    let mut inverse = MULTIPLIER;
    while MULTIPLIER.wrapping_mul(inverse) != 1 {
        inverse = inverse.wrapping_mul(2_u128.wrapping_sub(MULTIPLIER.wrapping_mul(inverse)));
    }
    inverse
};

/// A permutation that the inverse multiplier undoes.
fn permute(value: u128, multiplier: u128) -> u128 {
    let value = value.wrapping_mul(multiplier);
    (value ^ (value >> 64)).wrapping_mul(multiplier)
}

/// The digests of all tokens, by accessor or by what it is derived from.
#[derive(Debug, Clone, Default)]
pub(super) struct Accessors {
    /// An accessor can occur twice in a replica that retains the tokens of a former source.
    stored: OrdSet<(Uuid, Digest)>,
    derived: OrdSet<(Index, Digest)>,
}

/// Returns the accessor of a token, unless it is derived.
pub(super) fn stored_accessor(token: &AclToken) -> Option<Uuid> {
    if token.id == ANONYMOUS {
        return Some(ANONYMOUS_ACCESSOR);
    }
    token.details.as_ref().map(|details| details.accessor)
}

fn digests<K: Ord + Copy>(set: &OrdSet<(K, Digest)>, key: K) -> impl Iterator<Item = &Digest> {
    set.range((key, [0; 32])..=(key, [u8::MAX; 32])).map(|(_, digest)| digest)
}

impl Accessors {
    pub(super) fn insert(&mut self, token: &AclToken, digest: Digest) {
        if let Some(accessor) = stored_accessor(token) {
            self.stored.insert((accessor, digest));
        } else {
            self.derived.insert((token.create_index, digest));
        }
    }

    pub(super) fn remove(&mut self, token: &AclToken, digest: Digest) {
        if let Some(accessor) = stored_accessor(token) {
            self.stored.remove(&(accessor, digest));
        } else {
            self.derived.remove(&(token.create_index, digest));
        }
    }

    /// Returns the tokens that store this accessor.
    pub(super) fn holders(&self, accessor: Uuid) -> impl Iterator<Item = &Digest> {
        digests(&self.stored, accessor)
    }

    /// Returns the token with this accessor.
    pub(super) fn find(&self, accessor: Uuid) -> Option<&Digest> {
        self.holders(accessor).next().or_else(|| {
            let mut group = self.group(create_index_in(accessor));
            group.find(|(derived, _)| *derived == accessor).map(|(_, digest)| digest)
        })
    }

    /// Returns the tokens that derive their accessors from this index.
    pub(super) fn members(&self, index: Index) -> impl Iterator<Item = &Digest> {
        digests(&self.derived, index)
    }

    /// Returns those tokens with their accessors.
    pub(super) fn group(&self, index: Index) -> impl Iterator<Item = (Uuid, &Digest)> {
        let size = self.members(index).count() as u128;
        self.members(index).zip(0_u128..).map(move |(digest, rank)| {
            let mut position = (u128::from(index) << 64) | (size << 38) | (rank << 12);
            // A token from another cluster may store the accessor of the same position.
            loop {
                let accessor = Uuid::from_u128(permute(position, MULTIPLIER));
                if self.holders(accessor).next().is_none() {
                    return (accessor, digest);
                }
                position = position.wrapping_add(1);
            }
        })
    }

    /// Returns all tokens with their accessors.
    pub(super) fn iter(&self) -> impl Iterator<Item = (Uuid, &Digest)> {
        let mut previous = None;
        let indexes = self.derived.iter().map(|(index, _)| *index);
        let distinct = indexes.filter(move |index| previous.replace(*index) != Some(*index));
        let stored = self.stored.iter().map(|(accessor, digest)| (*accessor, digest));
        stored.chain(distinct.flat_map(|index| self.group(index)))
    }
}

/// Returns the create index that a derived accessor contains.
pub(crate) fn create_index_in(accessor: Uuid) -> Index {
    Uuid::from_u128(permute(accessor.as_u128(), INVERSE)).as_u64_pair().0
}
