//! The table of ACL tokens.

use std::sync::Arc;

use imbl::{OrdMap, OrdSet};
use model::{
    ANONYMOUS, AclToken, ApplyResult, CommandResponse, Error, RestoreMode, Text, TokenId,
    TokenKind, TokenSelection, Uuid, parse_uuid,
};
use sha2::{Digest as _, Sha256};

use crate::apply::Applier;
use crate::changes::ChangeKind;
use crate::digest::{RowSum, hash_token};
use crate::history::RowKey;
use crate::restore::deletes_missing;
use crate::size::rows::token_bytes;
use crate::tables::Table;
use crate::tables::acl_accessor::accessor;
use crate::tables::acl_links::TokensByLink;
use crate::tables::acl_replica::AclReplica;
use crate::tables::removed_tokens::Removal;
use crate::view::View;

/// The tokens, by id.
#[derive(Debug, Clone, Default)]
pub(crate) struct Acls {
    rows: OrdMap<Text, Arc<AclToken>>,
    /// The tokens by the hash of their id, for all lookups of ids from requests. The time of a lookup by the id itself would
    /// reveal how much of a secret was guessed correctly.
    by_digest: OrdMap<Digest, Arc<AclToken>>,
    /// An accessor can occur twice in a replica that retains the tokens of a former source.
    accessors: OrdSet<(Uuid, Digest)>,
    by_link: TokensByLink,
    /// The tokens that expire, by whether they are local and by time.
    expiring: OrdMap<(bool, u64, Digest), Arc<AclToken>>,
    /// The digest of the rows.
    pub(crate) sum: RowSum,
    /// The memory of the rows and their indexes.
    pub(crate) bytes: u64,
    /// Whether it has ever had a token besides the anonymous one. The digest omits this, since checkpoints from before 0.5.0 lack it.
    pub(crate) was_bootstrapped: bool,
}

/// The SHA-256 hash of a token's id.
pub(super) type Digest = [u8; 32];

fn digest(id: &[u8]) -> Digest {
    Sha256::digest(id).into()
}

impl Acls {
    /// Inserts or replaces a token.
    pub(crate) fn insert(&mut self, token: AclToken) {
        self.remove(&token.id);
        self.sum.add(hash_token(&token));
        self.bytes += token_bytes(&token);
        self.was_bootstrapped |= token.id != ANONYMOUS;
        let (digest, token) = (digest(&token.id), Arc::new(token));
        self.by_digest.insert(digest, Arc::clone(&token));
        self.accessors.insert((accessor(&token), digest));
        self.by_link.insert(&token, digest);
        if let Some(at_ms) = token.expires_ms() {
            self.expiring.insert((token.is_local(), at_ms, digest), Arc::clone(&token));
        }
        self.rows.insert(token.id.clone(), token);
    }

    /// Removes a token.
    pub(crate) fn remove(&mut self, id: &[u8]) -> Option<Arc<AclToken>> {
        let digest = digest(id);
        let token = self.by_digest.remove(&digest)?;
        self.sum.subtract(hash_token(&token));
        self.bytes -= token_bytes(&token);
        self.accessors.remove(&(accessor(&token), digest));
        self.by_link.remove(&token, digest);
        if let Some(at_ms) = token.expires_ms() {
            self.expiring.remove(&(token.is_local(), at_ms, digest));
        }
        self.rows.remove(id)
    }

    /// Returns the token with this id.
    pub(crate) fn get(&self, id: &[u8]) -> Option<&Arc<AclToken>> {
        self.by_digest.get(&digest(id))
    }

    /// Returns all tokens, sorted by id.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &Arc<AclToken>> {
        self.rows.values()
    }

    /// Returns the digests of the tokens with this accessor.
    pub(super) fn holders(&self, accessor: Uuid) -> impl Iterator<Item = &Digest> {
        let range = (accessor, [0_u8; 32])..=(accessor, [u8::MAX; 32]);
        self.accessors.range(range).map(|(_, digest)| digest)
    }

    /// Returns the token with this accessor. An ambiguous accessor finds nothing.
    pub(crate) fn by_accessor(&self, accessor: Uuid) -> Option<&Arc<AclToken>> {
        let mut holders = self.holders(accessor);
        self.by_digest.get(holders.next().filter(|_| holders.next().is_none())?)
    }

    /// Returns at least the selected tokens, in no order, and some possibly twice.
    pub(crate) fn candidates<'a>(
        &'a self,
        selection: &'a TokenSelection,
    ) -> Box<dyn Iterator<Item = &'a Arc<AclToken>> + 'a> {
        if let Some(prefix) = &selection.accessor_prefix {
            let complete = |id: Uuid| {
                let rest = id.to_string();
                parse_uuid(&[prefix.as_bytes(), rest.as_bytes().get(prefix.len()..)?].concat())
            };
            let Some((first, last)) = complete(Uuid::nil()).zip(complete(Uuid::max())) else {
                return Box::new(std::iter::empty());
            };
            let found = self.accessors.range((first, [0_u8; 32])..=(last, [u8::MAX; 32]));
            return Box::new(found.filter_map(|(_, digest)| self.by_digest.get(digest)));
        }
        match self.by_link.candidates(selection) {
            Some(found) => Box::new(found.filter_map(|digest| self.by_digest.get(digest))),
            None => Box::new(self.iter()),
        }
    }

    /// Returns the local or global tokens that expire, with their times, earliest first.
    pub(crate) fn expiring(&self, is_local: bool) -> impl Iterator<Item = (u64, &Arc<AclToken>)> {
        let range = (is_local, 0_u64, [0_u8; 32])..=(is_local, u64::MAX, [u8::MAX; 32]);
        self.expiring.range(range).map(|((_, at_ms, _), token)| (*at_ms, token))
    }
}

impl View {
    /// Returns whether the cluster has ever had a token that manages ACLs. Neither deletions nor restores undo that.
    pub fn is_bootstrapped(&self) -> bool {
        self.state().acls.was_bootstrapped || self.state().proves_bootstrap()
    }
}

/// Reserved ids, which stand for built-in policies.
const ROOTS: [&str; 3] = ["allow", "deny", "manage"];

impl Applier<'_> {
    /// Creates or replaces a legacy token.
    pub(crate) fn set_token(&mut self, mut token: AclToken) -> ApplyResult {
        if token.id.is_empty() {
            return Err(Error::invalid("ACL ID must be set"));
        }
        if token.kind != TokenKind::Client && token.kind != TokenKind::Management {
            return Err(Error::invalid("Invalid ACL Type"));
        }
        if ROOTS.iter().any(|root| token.id == *root) {
            return Err(Error::PermissionDeniedBecause("Cannot modify root ACL".to_owned()));
        }
        let before = self.state.acls.get(&token.id);
        // As a legacy token, it would lose these limits in a legacy clone.
        let has_limits = before.is_some_and(|it| it.is_local() || it.expires_ms().is_some());
        if has_limits || before.and_then(|it| it.privileges()).is_some_and(|it| !it.is_empty()) {
            return Err(Error::invalid(
                "Cannot use legacy endpoint to modify a non-legacy token; use /v1/acl/token",
            ));
        }
        token.details = before.and_then(|token| token.details.clone());
        token.create_index = before.map_or(self.index, |token| token.create_index);
        let id = token.id.clone();
        self.put_token(token);
        Ok(CommandResponse::Id(id))
    }

    /// Writes the tokens of a snapshot. With [`RestoreMode::Replace`], deletes the others.
    ///
    /// The anonymous token can't be deleted, so it always stays.
    pub(crate) fn restore_tokens(&mut self, loaded: &Acls, mode: RestoreMode) -> Result<(), Error> {
        if deletes_missing(mode) {
            let rows = self.state.acls.iter().map(|token| token.id.clone());
            let removed: Vec<Text> =
                rows.filter(|id| *id != ANONYMOUS && loaded.get(id).is_none()).collect();
            for id in removed {
                self.drop_token(&id);
                self.state.note_removal(&id, Removal::ByRestore, self.index);
            }
        }
        for token in loaded.iter() {
            // A legacy record keeps the stored accessor of a legacy token, and recreates any other.
            let before = (self.state.acls.get(&token.id))
                .filter(|before| before.fits_original() || token.details.is_some());
            let stored = before.and_then(|before| before.details.as_ref());
            let token =
                stored.map_or_else(|| (**token).clone(), |it| token.with_accessor(it.accessor));
            let wanted = AclToken {
                create_index: before.map_or(self.index, |before| before.create_index),
                modify_index: before.map_or(self.index, |before| before.modify_index),
                ..token
            };
            if before.is_none_or(|before| **before != wanted) {
                self.put_token(wanted);
            }
        }
        loaded.iter().try_for_each(|token| self.make_accessor_unique(&token.id))
    }

    /// Handles a restored token whose accessor another token has. Only a legacy token can drop a stored one.
    fn make_accessor_unique(&mut self, id: &Text) -> Result<(), Error> {
        let acls = &self.state.acls;
        let Some(token) = acls.get(id).filter(|_| *id != ANONYMOUS) else { return Ok(()) };
        let accessor = accessor(token);
        if acls.by_accessor(accessor).is_some() {
            return Ok(());
        }
        if token.details.is_none() || !token.fits_original() {
            return Err(Error::Invalid(format!(
                "two tokens would have the accessor {accessor}; delete one of them first"
            )));
        }
        self.put_token(AclToken { details: None, ..(**token).clone() });
        Ok(())
    }

    pub(crate) fn put_token(&mut self, mut token: AclToken) {
        token.modify_index = self.index;
        let id = token.id.clone();
        let is_local = token.is_local() && self.state.acls.get(&id).is_none_or(|it| it.is_local());
        self.will_write(RowKey::Token(TokenId(id.clone())));
        self.state.acls.insert(token);
        self.state.removed_tokens.forget(&id);
        self.touch_acls(is_local);
        self.notify(ChangeKind::Acl, &id);
    }

    /// Records a write to the ACL tables. Unless it concerns a local token, they are no replica any more.
    pub(super) fn touch_acls(&mut self, is_local: bool) {
        self.touch_table(Table::Acls);
        if !is_local {
            self.state.acl_replica = AclReplica::default();
        }
    }

    /// Deletes a token if it exists.
    pub(crate) fn delete_token(&mut self, id: &Text) -> ApplyResult {
        if *id == ANONYMOUS {
            return Err(Error::PermissionDeniedBecause("Cannot delete anonymous token".to_owned()));
        }
        self.remove_token(id);
        Ok(CommandResponse::Nothing)
    }

    /// Deletes a token, so that no restore brings it back by accident.
    pub(super) fn remove_token(&mut self, id: &Text) {
        if self.drop_token(id) {
            self.state.note_removal(id, Removal::Deleted, self.index);
        }
    }

    /// Removes the row of a token, and returns whether there was one.
    pub(super) fn drop_token(&mut self, id: &Text) -> bool {
        self.will_write(RowKey::Token(TokenId(id.clone())));
        let Some(token) = self.state.acls.remove(id) else { return false };
        self.touch_acls(token.is_local());
        self.record_change(ChangeKind::Acl, id);
        self.record_deletion();
        true
    }
}
