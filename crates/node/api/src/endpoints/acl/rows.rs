//! Tokens, policies and roles as JSON. Empty lists are omitted, as in Consul.

use model::{
    AclLink, AclPolicy, AclRole, AclWritten, Index, NodeIdentity, Privileges, REDACTED_TOKEN,
    ServiceIdentity, TemplatedPolicy, TimeDetail, Token,
};
use sha2::{Digest, Sha256};

use super::time;
use crate::json::{Base64, Encode, Lossy, Object, object};

/// The response of `/v1/acl/bootstrap`, which repeats the secret for clients of the legacy API.
pub(super) struct Bootstrapped<'a>(pub(super) &'a Token);

impl Encode for Bootstrapped<'_> {
    fn encode(&self, out: &mut Vec<u8>) {
        let secret = &self.0.secret.0;
        object(out, |o| token_fields(o.field("ID", secret), self.0, secret));
    }
}

impl Encode for AclWritten {
    fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Self::Token(token) => token.encode(out),
            Self::Policy(policy) => policy.encode(out),
            Self::Role(role) => role.encode(out),
            Self::AuthMethod(method) => method.encode(out),
            Self::BindingRule(rule) => rule.encode(out),
        }
    }
}

impl Encode for Token {
    fn encode(&self, out: &mut Vec<u8>) {
        object(out, |o| write_token(o, self));
    }
}

/// Writes all fields of a token.
pub(super) fn write_token(o: &mut Object<'_>, token: &Token) {
    token_fields(o, token, &token.secret.0);
    if token.legacy_type.is_legacy() {
        o.field("Rules", &token.legacy_rules);
    }
}

/// Encodes a token without its legacy rules.
pub(super) fn encode_listed_token(token: &Token, is_redacted: bool, out: &mut Vec<u8>) {
    let secret = if is_redacted { REDACTED_TOKEN.as_bytes() } else { token.secret.0.as_bytes() };
    object(out, |o| token_fields(o, token, secret));
}

fn token_fields(o: &mut Object<'_>, token: &Token, secret: &[u8]) {
    let details = &token.details;
    let content = |o: &mut Object<'_>| {
        privilege_fields(o.field("Description", &token.description), &details.privileges);
        o.field("Local", &details.is_local);
        if token.legacy_type.is_legacy() {
            o.field("Legacy", &true).field("Type", &model::Text::from(token.legacy_type.name()));
        }
    };
    content(o.field("AccessorID", &details.accessor).field("SecretID", &Lossy(secret)));
    if !details.auth_method.is_empty() {
        o.field("AuthMethod", &details.auth_method);
    }
    if details.expires_ms.is_some() {
        o.field("ExpirationTime", &time::format(details.expires_ms, details.expiry_detail));
    }
    o.field("CreateTime", &time::format(details.created_ms, TimeDetail::default()));
    version_fields(o, content, &token.legacy_rules, [token.create_index, token.modify_index]);
}

impl Encode for AclPolicy {
    fn encode(&self, out: &mut Vec<u8>) {
        object(out, |o| {
            policy_fields(o, self);
            o.field("Rules", &self.rules);
        });
    }
}

/// Encodes a policy without its rules. Here Consul has `null` for all datacenters.
pub(super) fn encode_listed_policy(policy: &AclPolicy, out: &mut Vec<u8>) {
    object(out, |o| {
        policy_fields(o, policy);
        if policy.datacenters.is_empty() {
            o.field("Datacenters", &None::<bool>);
        }
    });
}

fn policy_fields(o: &mut Object<'_>, policy: &AclPolicy) {
    let content = |o: &mut Object<'_>| {
        o.field("Name", &policy.name).field("Description", &policy.description);
        list_field(o, "Datacenters", &policy.datacenters);
        if !policy.is_enforced() {
            o.field("Enforce", &false);
        }
    };
    content(o.field("ID", &policy.id));
    version_fields(o, content, &policy.rules, [policy.create_index, policy.modify_index]);
}

impl Encode for AclRole {
    fn encode(&self, out: &mut Vec<u8>) {
        let content = |o: &mut Object<'_>| {
            o.field("Name", &self.name).field("Description", &self.description);
            privilege_fields(o, &self.privileges);
        };
        object(out, |o| {
            content(o.field("ID", &self.id));
            version_fields(o, content, b"", [self.create_index, self.modify_index]);
        });
    }
}

/// Writes the hash of the editable fields and the rules, and the indexes.
fn version_fields(
    o: &mut Object<'_>,
    content: impl FnOnce(&mut Object<'_>),
    rules: &[u8],
    [created, modified]: [Index; 2],
) {
    let mut bytes = Vec::new();
    object(&mut bytes, content);
    let hash = Sha256::new().chain_update(bytes).chain_update(rules).finalize();
    o.field("Hash", &Base64(&hash)).field("CreateIndex", &created).field("ModifyIndex", &modified);
}

fn privilege_fields(o: &mut Object<'_>, privileges: &Privileges) {
    list_field(o, "Policies", &privileges.policies);
    list_field(o, "Roles", &privileges.roles);
    list_field(o, "ServiceIdentities", &privileges.service_identities);
    list_field(o, "NodeIdentities", &privileges.node_identities);
    list_field(o, "TemplatedPolicies", &privileges.templates);
}

fn list_field(o: &mut Object<'_>, name: &'static str, list: &[impl Encode]) {
    if !list.is_empty() {
        o.field(name, list);
    }
}

impl Encode for AclLink {
    fn encode(&self, out: &mut Vec<u8>) {
        object(out, |o| {
            o.field("ID", &self.id).field("Name", &self.name);
        });
    }
}

impl Encode for ServiceIdentity {
    fn encode(&self, out: &mut Vec<u8>) {
        object(out, |o| {
            list_field(o.field("ServiceName", &self.name), "Datacenters", &self.datacenters)
        });
    }
}

impl Encode for NodeIdentity {
    fn encode(&self, out: &mut Vec<u8>) {
        object(out, |o| {
            o.field("NodeName", &self.name).field("Datacenter", &self.datacenter);
        });
    }
}

impl Encode for TemplatedPolicy {
    fn encode(&self, out: &mut Vec<u8>) {
        object(out, |o| {
            o.field("TemplateID", &self.id).field("TemplateName", &self.template);
            if !self.name.is_empty() {
                o.object("TemplateVariables", |o| {
                    o.field("Name", &self.name);
                });
            }
            list_field(o, "Datacenters", &self.datacenters);
        });
    }
}
