//! Tokens, policies and roles as JSON. Empty lists are omitted, as in Consul.

use acl::templates::Template;
use model::{
    AclLink, AclPolicy, AclRole, AclWritten, Index, NodeIdentity, Privileges, REDACTED_TOKEN,
    ServiceIdentity, TemplatedPolicy, Text, TimeDetail, Token, TokenKind,
};
use sha2::{Digest, Sha256};

use super::body::{read_objects, read_variables};
use super::time;
use crate::endpoints::catalog::fields::{refuse_unknown, skip_listed, skip_only_listed};
use crate::json::{
    Base64, DecodeError, Encode, EncodeFields, Lossy, Object, Reader, ignore, object, omit,
    omit_empty, table,
};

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
        details.privileges.encode_fields(o.field("Description", &token.description));
        o.field("Local", &details.is_local);
        if token.legacy_type.is_legacy() {
            o.field("Legacy", &true).field("Type", &token.legacy_type);
        }
    };
    content(o.field("AccessorID", &details.spelled_accessor()).field("SecretID", &Lossy(secret)));
    if !details.auth_method.is_empty() {
        o.field("AuthMethod", &details.auth_method);
    }
    if details.expires_ms.is_some() {
        o.field("ExpirationTime", &time::format(details.expires_ms, details.expiry_detail));
    }
    o.field("CreateTime", &time::format(details.created_ms, TimeDetail::default()));
    version_fields(o, content, &token.legacy_rules, [token.create_index, token.modify_index]);
}

impl Encode for TokenKind {
    fn encode(&self, out: &mut Vec<u8>) {
        Text::from(self.name()).encode(out);
    }
}

// The tables of policies and roles write the fields that `version_fields` hashes.
table!(EncodeFields, Decode for AclPolicy {
    id = "ID" write(omit),
    name = "Name",
    description = "Description",
    datacenters = "Datacenters" write(omit_empty),
    enforce = "Enforce" write(omit_unless_false),
    rules = "Rules" write(omit),
    _ => skip_in_policy,
});

fn skip_in_policy(reader: &mut Reader<'_>, name: &[u8]) -> Result<(), DecodeError> {
    skip_only_listed(reader, name, "")
}

fn omit_unless_false(o: &mut Object<'_>, key: &'static str, flag: &Option<bool>) {
    if *flag == Some(false) {
        o.field(key, flag);
    }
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
    let content = |o: &mut Object<'_>| policy.encode_fields(o);
    content(o.field("ID", &policy.id));
    version_fields(o, content, &policy.rules, [policy.create_index, policy.modify_index]);
}

table!(EncodeFields, Decode for AclRole {
    id = "ID" write(omit),
    name = "Name",
    description = "Description",
    ..privileges,
});

impl Encode for AclRole {
    fn encode(&self, out: &mut Vec<u8>) {
        let content = |o: &mut Object<'_>| self.encode_fields(o);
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

table!(EncodeFields, Decode for Privileges {
    policies = "Policies" read(read_objects) write(omit_empty),
    roles = "Roles" read(read_objects) write(omit_empty),
    service_identities = "ServiceIdentities" read(read_objects) write(omit_empty),
    node_identities = "NodeIdentities" read(read_objects) write(omit_empty),
    templates = "TemplatedPolicies" read(read_templates) write(omit_empty),
    _ => skip_in_token_or_role,
});

fn skip_in_token_or_role(reader: &mut Reader<'_>, name: &[u8]) -> Result<(), DecodeError> {
    skip_listed(reader, name, "id name createtime legacy authmethodnamespace")
}

table!(Encode, Decode for AclLink {
    id = "ID",
    name = "Name",
    _ => refuse_unknown,
});

table!(Encode, Decode for ServiceIdentity {
    name = "ServiceName",
    datacenters = "Datacenters" write(omit_empty),
    _ => refuse_unknown,
});

table!(Encode, Decode for NodeIdentity {
    name = "NodeName",
    datacenter = "Datacenter",
    _ => refuse_unknown,
});

table!(Encode, Decode for TemplatedPolicy {
    id = "TemplateID" read(ignore),
    template = "TemplateName",
    name = "TemplateVariables" read(read_variables) write(write_variables),
    datacenters = "Datacenters" write(omit_empty),
    _ => refuse_unknown,
});

/// Decodes templated policies, and gives each the id of its template.
fn read_templates(reader: &mut Reader<'_>) -> Result<Vec<TemplatedPolicy>, DecodeError> {
    let mut policies: Vec<TemplatedPolicy> = read_objects(reader)?;
    for policy in &mut policies {
        policy.id = Template::find(&policy.template).map_or("", |it| it.id).into();
    }
    Ok(policies)
}

/// Writes the only variable of a template, if it is set.
pub(super) fn write_variables(o: &mut Object<'_>, key: &'static str, name: &Text) {
    if !name.is_empty() {
        o.object(key, |o| {
            o.field("Name", name);
        });
    }
}
