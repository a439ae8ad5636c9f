//! Makes the ACL tokens that the authority issues, and computes the changes that replace them.

use acl::templates::Template;
use model::trust::{Enrollment, TrustChange, TrustRow};
use model::{
    AclToken, NodeIdentity, Privileges, ServiceIdentity, TemplatedPolicy, Text, TokenDetails,
    TokenId, Uuid,
};

pub use model::trust::DNS_ACCESSOR;

/// The prefix of the names under which other datacenters are enrolled.
pub const DATACENTER_PREFIX: &str = "datacenter:";

/// Returns the secret of a new ACL token.
pub fn new_secret() -> TokenId {
    TokenId(new_uuid().to_string().into())
}

fn new_uuid() -> Uuid {
    Uuid::from_bytes(crate::random())
}

/// Returns the datacenter for which a row stands, if it is not that of a node. Its token replicates the ACLs.
pub fn datacenter_of(row: &Enrollment) -> Option<&str> {
    row.node.strip_prefix(DATACENTER_PREFIX).filter(|_| row.is_server)
}

/// Returns the token with which a node of `datacenter` writes its own entry and answers DNS queries.
pub fn node_token(node: &Enrollment, datacenter: &str, now_ms: u64) -> AclToken {
    let (description, privileges) = (node_description(node), node_privileges(node, datacenter));
    token(&node.token, description, privileges, true, now_ms)
}

/// Returns whether a node's token is as [`node_token`] has made it. Indexes can't tell, since a restore changes them.
pub fn is_unedited(token: &AclToken, node: &Enrollment, datacenter: &str) -> bool {
    token.name == *node_description(node)
        && token.rules.is_empty()
        && token.is_local()
        && token.privileges() == Some(&node_privileges(node, datacenter))
}

fn node_description(node: &Enrollment) -> String {
    format!("Agent and DNS token of node {}", node.node)
}

fn node_privileges(node: &Enrollment, datacenter: &str) -> Privileges {
    // A server also registers the service that lists the servers.
    let own_service = node
        .is_server
        .then(|| ServiceIdentity { name: model::CONSUL.into(), datacenters: Vec::new() });
    let identity = NodeIdentity { name: node.node.as_str().into(), datacenter: datacenter.into() };
    Privileges {
        service_identities: Vec::from_iter(own_service),
        node_identities: vec![identity],
        ..dns_privileges()
    }
}

fn dns_privileges() -> Privileges {
    let dns = TemplatedPolicy {
        id: Template::DNS.id.into(),
        template: Template::DNS.name.into(),
        ..TemplatedPolicy::default()
    };
    Privileges { templates: vec![dns], ..Privileges::default() }
}

/// Returns a new token with [`DNS_ACCESSOR`].
pub fn dns_token(now_ms: u64) -> AclToken {
    let description = "DNS between datacenters".to_owned();
    let mut made = token(&new_secret(), description, dns_privileges(), false, now_ms);
    made.details.get_or_insert_default().accessor = DNS_ACCESSOR;
    made
}

/// Returns a row with a new secret, and the change that replaces its token. `datacenter` is the one that stores the row.
pub fn reissue(before: &Enrollment, datacenter: &str, now_ms: u64) -> (Enrollment, TrustChange) {
    let after = Enrollment { token: new_secret(), ..before.clone() };
    let made = match datacenter_of(&after) {
        Some(other) => replication_token(&after.token, other, now_ms),
        None => node_token(&after, datacenter, now_ms),
    };
    let mut change = TrustChange {
        new_tokens: vec![made],
        deleted_tokens: vec![before.token.clone()],
        ..TrustChange::default()
    };
    change.put(Some(TrustRow::Node(before.clone())), TrustRow::Node(after.clone()));
    (after, change)
}

/// Returns a copy of a token with another expiration time, or with none.
pub fn expiring(token: &AclToken, expires_ms: Option<u64>) -> AclToken {
    let mut token = token.clone();
    if let Some(details) = &mut token.details {
        details.expires_ms = expires_ms;
    }
    token
}

/// Returns a token with the rights of another, and with its own secret and accessor.
pub(crate) fn with_secret(token: &AclToken, secret: &TokenId) -> AclToken {
    let mut token = AclToken { id: secret.0.clone(), ..token.clone() };
    if let Some(details) = &mut token.details {
        details.accessor = new_uuid();
    }
    token
}

fn replication_token(secret: &TokenId, datacenter: &str, now_ms: u64) -> AclToken {
    management_token(secret, format!("Replication to datacenter {datacenter}"), now_ms)
}

pub(crate) fn management_token(secret: &TokenId, description: String, now_ms: u64) -> AclToken {
    token(secret, description, Privileges::management(), false, now_ms)
}

fn token(
    secret: &TokenId,
    description: String,
    privileges: Privileges,
    is_local: bool,
    now_ms: u64,
) -> AclToken {
    let details = TokenDetails {
        privileges,
        is_local,
        created_ms: Some(now_ms),
        ..TokenDetails::with_accessor(new_uuid())
    };
    AclToken {
        id: secret.0.clone(),
        name: Text::from(description),
        details: Some(Box::new(details)),
        ..AclToken::default()
    }
}
