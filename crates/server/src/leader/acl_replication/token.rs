//! The replication token, which can be replaced while the server runs.

use std::sync::{Arc, Mutex, PoisonError};

use model::{Text, TokenId};

use crate::core::Core;

/// The token with which a server replicates ACLs. Clones share it.
#[derive(Debug, Clone)]
pub struct ReplicationToken(Arc<Mutex<TokenId>>);

impl ReplicationToken {
    pub(crate) fn new(token: &str) -> Self {
        Self(Arc::new(Mutex::new(TokenId(token.into()))))
    }

    /// Replaces the token. An empty one stops replication, and any other starts it.
    pub fn set(&self, token: &str) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = TokenId(token.into());
    }

    pub(super) fn get(&self) -> Text {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).0.clone()
    }
}

impl Core {
    /// Whether this server's datacenter keeps a replica of the ACL datacenter's objects.
    pub(crate) fn replicates_acls(&self) -> bool {
        self.config.is_acl_secondary() && !self.replication_token.get().is_empty()
    }
}
