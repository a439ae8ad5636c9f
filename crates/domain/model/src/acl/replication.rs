//! Replication of ACLs from the ACL datacenter, the source, to a replica in another datacenter.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::{
    AclPolicy, AclRole, AclToken, AuthMethod, BindingRule, DefaultPolicy, Index, Permissions, Row,
    Text, TokenId, Uuid,
};

/// A version of the source's ACLs.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct AclVersion {
    /// The name of the source.
    pub datacenter: String,
    /// The Raft ids of its servers, which tell it from a rebuilt cluster of the same name.
    pub servers: Vec<u64>,
    /// The index of the last change of its ACLs. It never decreases in one cluster, not even by a restore.
    pub index: Index,
    /// The index of its last restore; 0 if there was none.
    pub restore_index: Index,
    /// The `acl_default_policy` of its leader.
    pub default_policy: DefaultPolicy,
}

/// A batch of changes of the replica.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AclReplicate {
    /// The local index at which the replica was compared with the source. The batch is rejected if anything but
    /// replication, such as a restore, has changed the ACLs since.
    pub compared_at: Index,
    /// The changes, in order.
    pub changes: Vec<AclChange>,
}

/// A change of the replica.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum AclChange {
    /// Creates or replaces an object, which ends its retention.
    Put(AclObject),
    /// Deletes an object.
    Delete(AclKey),
    /// Keeps an object that the source has lost.
    Retain(AclKey, Retention),
    /// Deletes all retained objects.
    DeleteRetained,
    /// Stops the use of the replica until the next [`AclChange::Complete`], because it can't follow the source.
    Suspend,
    /// Records that the replica has reached this version.
    Complete(AclVersion),
}

/// A replicated object.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum AclObject {
    /// A token.
    Token(Arc<AclToken>),
    /// A policy.
    Policy(Arc<AclPolicy>),
    /// A role.
    Role(Arc<AclRole>),
    /// An auth method.
    AuthMethod(Arc<AuthMethod>),
    /// A binding rule.
    BindingRule(Arc<BindingRule>),
}

/// Lists the policies, roles, and the global auth methods, binding rules and tokens, in this order.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AclObjects;

impl Row for AclObject {
    fn is_visible(&self, permissions: &Permissions) -> bool {
        permissions.is_management()
    }
}

/// The identity of an [`AclObject`].
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum AclKey {
    /// A token's id.
    Token(TokenId),
    /// A policy's id.
    Policy(Uuid),
    /// A role's id.
    Role(Uuid),
    /// An auth method's name, in lower case.
    AuthMethod(Text),
    /// A binding rule's id.
    BindingRule(Uuid),
}

impl AclKey {
    /// Returns the key of the token with this id.
    pub fn token(id: &Text) -> Self {
        Self::Token(TokenId(id.clone()))
    }
}

impl AclObject {
    /// Returns its identity.
    pub fn key(&self) -> AclKey {
        match self {
            Self::Token(token) => AclKey::token(&token.id),
            Self::Policy(policy) => AclKey::Policy(policy.id),
            Self::Role(role) => AclKey::Role(role.id),
            Self::AuthMethod(method) => AclKey::AuthMethod(method.name.to_lowercase()),
            Self::BindingRule(rule) => AclKey::BindingRule(rule.id),
        }
    }

    /// Returns whether both are equal apart from their indexes, which differ between datacenters.
    pub fn has_same_content(&self, other: &Self) -> bool {
        self.without_indexes() == other.without_indexes()
    }

    fn without_indexes(&self) -> Self {
        let (create_index, modify_index) = (0, 0);
        match self {
            Self::Token(row) => {
                Self::Token(Arc::new(AclToken { create_index, modify_index, ..(**row).clone() }))
            }
            Self::Policy(row) => {
                Self::Policy(Arc::new(AclPolicy { create_index, modify_index, ..(**row).clone() }))
            }
            Self::AuthMethod(row) => Self::AuthMethod(Arc::new(AuthMethod {
                create_index,
                modify_index,
                ..(**row).clone()
            })),
            Self::BindingRule(row) => Self::BindingRule(Arc::new(BindingRule {
                create_index,
                modify_index,
                ..(**row).clone()
            })),
            Self::Role(row) => {
                Self::Role(Arc::new(AclRole { create_index, modify_index, ..(**row).clone() }))
            }
        }
    }
}

/// The use of an object that the replica keeps although the source has lost it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Retention {
    /// The object was never revoked, so it applies while the source is unreachable.
    Active,
    /// The object grants nothing. It is kept so that a snapshot can recover it.
    Inactive,
}

/// The status of replication on a datacenter's leader.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct AclReplicationStatus {
    /// Whether replication is configured.
    pub enabled: bool,
    /// Whether this leader has finished its first attempt.
    pub running: bool,
    /// The ACL datacenter; empty unless enabled.
    pub source_datacenter: String,
    /// The source's index that this leader has replicated last.
    pub replicated_index: Index,
    /// When the replica last matched the source, in milliseconds since 1970.
    pub last_success_ms: Option<u64>,
    /// When an attempt last failed, in milliseconds since 1970.
    pub last_error_ms: Option<u64>,
    /// Why the last attempt failed; empty if it succeeded.
    pub last_error_message: String,
    /// The number of tokens, policies and roles that the replica keeps although the source has lost them.
    pub retained_tokens: u64,
}
