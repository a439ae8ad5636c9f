//! The selectors of `?filter` for tokens, policies and roles.
//!
//! A secret is never a selector: expressions are part of URLs, which end up in logs.

use filter::values::{boolean, formatted, objects, text, texts, uuid};
use filter::{Compiled, Condition, fields};
use model::{
    AclLink, AclPolicy, AclRole, AclToken, NodeIdentity, ServiceIdentity, TemplatedPolicy,
    TimeDetail, Token, TokenDetails,
};

use super::time;

/// A token of `/v1/acl/list`, whose `ID` is its secret.
pub(super) fn legacy_token(condition: Condition<'_>) -> Compiled<AclToken> {
    fields!(condition, |token: &AclToken| {
        "Name" => field(text, &token.name),
        "Type" => field(text, token.kind.name()),
        "Rules" => field(text, &token.rules),
    })
}

fn accessor(condition: Condition<'_>) -> Compiled<model::TokenDetails> {
    formatted(condition, model::TokenDetails::spelled_accessor)
}

pub(super) fn token(condition: Condition<'_>) -> Compiled<Token> {
    fields!(condition, |token: &Token| {
        "AccessorID" => field(accessor, &token.details),
        "Description" => field(text, &token.description),
        "Policies" => field(links, &token.details.privileges.policies),
        "Roles" => field(links, &token.details.privileges.roles),
        "ServiceIdentities" => field(services, &token.details.privileges.service_identities),
        "NodeIdentities" => field(nodes, &token.details.privileges.node_identities),
        "TemplatedPolicies" => field(templates, &token.details.privileges.templates),
        "Local" => field(boolean, &token.details.is_local),
        "Legacy" => computed(boolean, token.legacy_type.is_legacy()),
        "Type" => field(text, token.legacy_type.name()),
        "AuthMethod" => field(text, &token.details.auth_method),
        "ExpirationTime" => field(expiry, &token.details),
        "CreateTime" => field(creation, &token.details.created_ms),
    })
}

pub(super) fn policy(condition: Condition<'_>) -> Compiled<AclPolicy> {
    fields!(condition, |policy: &AclPolicy| {
        "ID" => field(uuid, &policy.id),
        "Name" => field(text, &policy.name),
        "Description" => field(text, &policy.description),
        "Datacenters" => field(texts, &policy.datacenters),
        "Enforce" => computed(boolean, policy.is_enforced()),
    })
}

pub(super) fn role(condition: Condition<'_>) -> Compiled<AclRole> {
    fields!(condition, |role: &AclRole| {
        "ID" => field(uuid, &role.id),
        "Name" => field(text, &role.name),
        "Description" => field(text, &role.description),
        "Policies" => field(links, &role.privileges.policies),
        "ServiceIdentities" => field(services, &role.privileges.service_identities),
        "NodeIdentities" => field(nodes, &role.privileges.node_identities),
        "TemplatedPolicies" => field(templates, &role.privileges.templates),
    })
}

fn creation(condition: Condition<'_>) -> Compiled<Option<u64>> {
    formatted(condition, |ms: &Option<u64>| time::format(*ms, TimeDetail::default()))
}

fn expiry(condition: Condition<'_>) -> Compiled<TokenDetails> {
    formatted(condition, |it: &TokenDetails| {
        it.expires_ms.map(|ms| time::format(Some(ms), it.expiry_detail)).unwrap_or_default()
    })
}

fn links(condition: Condition<'_>) -> Compiled<[AclLink]> {
    objects(condition, |condition| {
        fields!(condition, |link: &AclLink| {
            "ID" => field(uuid, &link.id),
            "Name" => field(text, &link.name),
        })
    })
}

fn services(condition: Condition<'_>) -> Compiled<[ServiceIdentity]> {
    objects(condition, |condition| {
        fields!(condition, |identity: &ServiceIdentity| {
            "ServiceName" => field(text, &identity.name),
            "Datacenters" => field(texts, &identity.datacenters),
        })
    })
}

fn nodes(condition: Condition<'_>) -> Compiled<[NodeIdentity]> {
    objects(condition, |condition| {
        fields!(condition, |identity: &NodeIdentity| {
            "NodeName" => field(text, &identity.name),
            "Datacenter" => field(text, &identity.datacenter),
        })
    })
}

fn templates(condition: Condition<'_>) -> Compiled<[TemplatedPolicy]> {
    objects(condition, |condition| {
        fields!(condition, |policy: &TemplatedPolicy| {
            "TemplateID" => field(text, &policy.id),
            "TemplateName" => field(text, &policy.template),
            "TemplateVariables" => field(variables, policy),
            "Datacenters" => field(texts, &policy.datacenters),
        })
    })
}

fn variables(condition: Condition<'_>) -> Compiled<TemplatedPolicy> {
    fields!(condition, |policy: &TemplatedPolicy| {
        "Name" => field(text, &policy.name),
    })
}
