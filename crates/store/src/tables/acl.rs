//! The table of ACL tokens.

use std::sync::Arc;

use imbl::OrdMap;
use model::{
    ANONYMOUS, AclToken, ApplyResult, CLIENT, CommandResponse, Error, MANAGEMENT, RestoreMode, Text,
};
use sha2::{Digest as _, Sha256};

use crate::apply::Applier;
use crate::changes::ChangeKind;
use crate::restore::deletes_missing;
use crate::tables::Table;
use crate::tables::acl_replica::AclReplica;

/// The tokens, by id.
#[derive(Debug, Clone, Default)]
pub(crate) struct Acls {
    rows: OrdMap<Text, Arc<AclToken>>,
    /// The tokens by the hash of their id, for all lookups of ids from requests. The time of a lookup by the id itself would
    /// reveal how much of a secret was guessed correctly.
    by_digest: OrdMap<Digest, Arc<AclToken>>,
}

/// The SHA-256 hash of a token's id.
type Digest = [u8; 32];

fn digest(id: &[u8]) -> Digest {
    Sha256::digest(id).into()
}

impl Acls {
    /// Inserts or replaces a token.
    pub(crate) fn insert(&mut self, token: AclToken) {
        let token = Arc::new(token);
        self.by_digest.insert(digest(&token.id), Arc::clone(&token));
        self.rows.insert(token.id.clone(), token);
    }

    /// Removes a token.
    pub(crate) fn remove(&mut self, id: &[u8]) -> Option<Arc<AclToken>> {
        self.by_digest.remove(&digest(id))?;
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
}

/// Reserved ids, which stand for built-in policies.
const ROOTS: [&str; 3] = ["allow", "deny", "manage"];

impl Applier<'_> {
    /// Creates or replaces a token.
    pub(crate) fn set_token(&mut self, mut token: AclToken) -> ApplyResult {
        if token.id.is_empty() {
            return Err(Error::invalid("ACL ID must be set"));
        }
        if token.kind != CLIENT && token.kind != MANAGEMENT {
            return Err(Error::invalid("Invalid ACL Type"));
        }
        if ROOTS.iter().any(|root| token.id == *root) {
            return Err(Error::PermissionDeniedBecause("Cannot modify root ACL".to_owned()));
        }
        let before = self.state.acls.get(&token.id);
        token.create_index = before.map_or(self.index, |token| token.create_index);
        let id = token.id.clone();
        self.put_token(token);
        Ok(CommandResponse::Id(id))
    }

    /// Writes the tokens of a snapshot. With [`RestoreMode::Replace`], deletes the others.
    ///
    /// The anonymous token can't be deleted, so it always stays.
    pub(crate) fn restore_tokens(&mut self, loaded: &Acls, mode: RestoreMode) {
        if deletes_missing(mode) {
            let rows = self.state.acls.iter().map(|token| token.id.clone());
            let removed: Vec<Text> =
                rows.filter(|id| *id != ANONYMOUS && loaded.get(id).is_none()).collect();
            for id in removed {
                self.remove_token(&id);
            }
        }
        for token in loaded.iter() {
            let before = self.state.acls.get(&token.id);
            let wanted = AclToken {
                create_index: before.map_or(self.index, |before| before.create_index),
                modify_index: before.map_or(self.index, |before| before.modify_index),
                ..(**token).clone()
            };
            if before.is_none_or(|before| **before != wanted) {
                self.put_token(wanted);
            }
        }
    }

    pub(super) fn put_token(&mut self, mut token: AclToken) {
        token.modify_index = self.index;
        let id = token.id.clone();
        self.state.acls.insert(token);
        self.touch_acls();
        self.notify(ChangeKind::Acl, &id);
    }

    /// Records a write to the table, after which it is no replica any more.
    fn touch_acls(&mut self) {
        self.touch_table(Table::Acls);
        self.state.acl_replica = AclReplica::default();
    }

    /// Deletes a token if it exists.
    pub(crate) fn delete_token(&mut self, id: &Text) -> ApplyResult {
        if *id == ANONYMOUS {
            return Err(Error::PermissionDeniedBecause("Cannot delete anonymous token".to_owned()));
        }
        self.remove_token(id);
        Ok(CommandResponse::Nothing)
    }

    pub(super) fn remove_token(&mut self, id: &Text) {
        if self.state.acls.remove(id).is_some() {
            self.touch_acls();
            self.record_change(ChangeKind::Acl, id);
            self.record_deletion();
        }
    }
}
