//! Tokens, policies and roles: the methods of `ACL` since Consul 1.4.

use std::time::Duration;

use model::{
    AclLink, AclPolicy, AclReplicationStatus, AclRole, NodeIdentity, Privileges, ServiceIdentity,
    TemplatedPolicy, Text, Uuid,
};
use rpc::Meta;
use sha2::{Digest as _, Sha256};

use super::{QueryOptions, Time, Value, WriteRequest, encode, non_empty};

records! {
    /// A token. Lists have the same fields, or fewer.
    Token {
        created: Time = "CreateTime",
        expires: Option<Time> = "ExpirationTime",
        ttl: Duration = "ExpirationTTL",
        is_legacy: bool = "Legacy",
        hash: Text = "Hash",
        ..row: model::Token,
    }

    /// A policy. Lists have no rules.
    Policy {
        hash: Text = "Hash",
        ..row: AclPolicy,
    }

    /// A role.
    Role {
        hash: Text = "Hash",
        ..row: AclRole,
    }

    /// A templated policy.
    Templated {
        id: Text = "TemplateID",
        template: Text = "TemplateName",
        variables: Option<Variables> = "TemplateVariables",
        datacenters: Vec<Text> = "Datacenters",
    }

    /// The variables of a templated policy.
    Variables {
        name: Text = "Name",
    }

    /// The request of `ACL.BootstrapTokens`, whose response is a [`Token`].
    BootstrapRequest {
        secret: Text = "BootstrapSecret",
        ..options: WriteRequest,
    }

    /// The request of `ACL.TokenSet` and `ACL.TokenClone`, whose response is a [`Token`].
    TokenSetRequest {
        token: Token = "ACLToken",
        create: bool = "Create",
        ..options: WriteRequest,
    }

    /// The request of `ACL.TokenRead` and `ACL.TokenDelete`. The type of the id is `secret` or `accessor`.
    TokenRequest {
        id: Text = "TokenID",
        id_type: Text = "TokenIDType",
        expanded: bool = "Expanded",
        ..options: QueryOptions,
    }

    /// The response of `ACL.TokenRead`.
    TokenResponse {
        token: Option<Token> = "Token",
        redacted: bool = "Redacted",
        source_datacenter: Text = "SourceDatacenter",
        expanded_policies: Vec<Policy> = "ExpandedPolicies",
        expanded_roles: Vec<Role> = "ExpandedRoles",
        ..meta: Meta,
    }

    /// The request of `ACL.TokenList`.
    TokenListRequest {
        include_local: bool = "IncludeLocal",
        include_global: bool = "IncludeGlobal",
        policy: Uuid = "Policy",
        role: Uuid = "Role",
        auth_method: Text = "AuthMethod",
        service: Text = "ServiceName",
        ..options: QueryOptions,
    }

    /// The request of `ACL.TokenBatchRead`.
    TokenBatchRequest {
        ids: Vec<Uuid> = "AccessorIDs",
        ..options: QueryOptions,
    }

    /// The response of `ACL.TokenList` and `ACL.TokenBatchRead`.
    Tokens {
        tokens: Vec<Token> = "Tokens",
        redacted: bool = "Redacted",
        ..meta: Meta,
    }

    /// The request of `ACL.PolicySet`, whose response is a [`Policy`].
    PolicySetRequest {
        policy: Policy = "Policy",
        ..options: WriteRequest,
    }

    /// The request of `ACL.PolicyRead` and `ACL.PolicyDelete`.
    PolicyRequest {
        id: Uuid = "PolicyID",
        name: Text = "PolicyName",
        ..options: QueryOptions,
    }

    /// The response of `ACL.PolicyRead`.
    PolicyResponse {
        policy: Option<Policy> = "Policy",
        ..meta: Meta,
    }

    /// The request of `ACL.PolicyBatchRead` and `ACL.PolicyResolve`.
    PolicyBatchRequest {
        ids: Vec<Uuid> = "PolicyIDs",
        ..options: QueryOptions,
    }

    /// Their response, and that of `ACL.PolicyList`.
    Policies {
        policies: Vec<Policy> = "Policies",
        ..meta: Meta,
    }

    /// The request of `ACL.RoleSet`, whose response is a [`Role`].
    RoleSetRequest {
        role: Role = "Role",
        ..options: WriteRequest,
    }

    /// The request of `ACL.RoleRead` and `ACL.RoleDelete`.
    RoleRequest {
        id: Uuid = "RoleID",
        name: Text = "RoleName",
        ..options: QueryOptions,
    }

    /// The response of `ACL.RoleRead`.
    RoleResponse {
        role: Option<Role> = "Role",
        ..meta: Meta,
    }

    /// The request of `ACL.RoleList`.
    RoleListRequest {
        policy: Uuid = "Policy",
        ..options: QueryOptions,
    }

    /// The request of `ACL.RoleBatchRead` and `ACL.RoleResolve`.
    RoleBatchRequest {
        ids: Vec<Uuid> = "RoleIDs",
        ..options: QueryOptions,
    }

    /// Their response, and that of `ACL.RoleList`.
    Roles {
        roles: Vec<Role> = "Roles",
        ..meta: Meta,
    }

    /// The response of `ACL.ReplicationStatus`.
    ReplicationStatus {
        kind: Text = "ReplicationType",
        role_index: u64 = "ReplicatedRoleIndex",
        token_index: u64 = "ReplicatedTokenIndex",
        last_success: Time = "LastSuccess",
        last_error: Time = "LastError",
        ..status: AclReplicationStatus,
    }
}

fields!(model::Token {
    details.accessor = "AccessorID",
    secret = "SecretID",
    description = "Description",
    details.privileges.roles = "Roles",
    details.is_local = "Local",
    details.auth_method = "AuthMethod",
    legacy_type = "Type",
    legacy_rules = "Rules",
    create_index = "CreateIndex",
    modify_index = "ModifyIndex",
    ..details.privileges,
});

fields!(AclPolicy {
    id = "ID",
    name = "Name",
    description = "Description",
    rules = "Rules",
    datacenters = "Datacenters",
    create_index = "CreateIndex",
    modify_index = "ModifyIndex",
});

fields!(AclRole {
    id = "ID",
    name = "Name",
    description = "Description",
    create_index = "CreateIndex",
    modify_index = "ModifyIndex",
    ..privileges,
});

fields!(Privileges {
    policies = "Policies",
    service_identities = "ServiceIdentities",
    node_identities = "NodeIdentities",
    templates = "TemplatedPolicies",
});

fields!(AclReplicationStatus {
    enabled = "Enabled",
    running = "Running",
    source_datacenter = "SourceDatacenter",
    replicated_index = "ReplicatedIndex",
    last_error_message = "LastErrorMessage",
});

objects! {
    AclLink { id = "ID", name = "Name", }
    ServiceIdentity { name = "ServiceName", datacenters = "Datacenters", }
    NodeIdentity { name = "NodeName", datacenter = "Datacenter", }
}

converted! {
    TemplatedPolicy => Templated,
}

/// Returns a value for `Hash`. Their agents only compare these, so any hash of the content will do.
pub(super) fn hash(content: &impl Value) -> Text {
    Sha256::digest(encode(content))[..].into()
}

impl From<&model::Token> for Token {
    fn from(row: &model::Token) -> Self {
        let details = &row.details;
        let mut token = Self {
            created: details.created_ms.into(),
            expires: details
                .expires_ms
                .map(|ms| Time { ms: Some(ms), detail: details.expiry_detail }),
            is_legacy: !row.legacy_rules.is_empty(),
            // The hash is the same for a caller that may not see the secret.
            row: model::Token {
                secret: Default::default(),
                create_index: 0,
                modify_index: 0,
                ..row.clone()
            },
            ..Self::default()
        };
        token.hash = hash(&token);
        token.row.secret = row.secret.clone();
        (token.row.create_index, token.row.modify_index) = (row.create_index, row.modify_index);
        token
    }
}

impl From<Token> for model::Token {
    fn from(Token { mut row, created, expires, .. }: Token) -> Self {
        let expires = expires.unwrap_or_default();
        row.details.created_ms = created.ms;
        (row.details.expires_ms, row.details.expiry_detail) = (expires.ms, expires.detail);
        row
    }
}

impl From<&AclPolicy> for Policy {
    fn from(row: &AclPolicy) -> Self {
        let content = AclPolicy { create_index: 0, modify_index: 0, ..row.clone() };
        Self { hash: hash(&Self { hash: Text::default(), row: content }), row: row.clone() }
    }
}

impl From<&AclRole> for Role {
    fn from(row: &AclRole) -> Self {
        let content = AclRole { create_index: 0, modify_index: 0, ..row.clone() };
        Self { hash: hash(&Self { hash: Text::default(), row: content }), row: row.clone() }
    }
}

impl From<&TemplatedPolicy> for Templated {
    fn from(policy: &TemplatedPolicy) -> Self {
        let TemplatedPolicy { id, template, name, datacenters } = policy.clone();
        Self { id, template, variables: non_empty(Variables { name }), datacenters }
    }
}

impl From<Templated> for TemplatedPolicy {
    fn from(Templated { id, template, variables, datacenters }: Templated) -> Self {
        Self { id, template, name: variables.unwrap_or_default().name, datacenters }
    }
}

impl From<AclReplicationStatus> for ReplicationStatus {
    fn from(status: AclReplicationStatus) -> Self {
        Self {
            kind: if status.enabled { "tokens" } else { "" }.into(),
            role_index: status.replicated_index,
            token_index: status.replicated_index,
            last_success: status.last_success_ms.into(),
            last_error: status.last_error_ms.into(),
            status,
        }
    }
}

impl From<ReplicationStatus> for AclReplicationStatus {
    fn from(it: ReplicationStatus) -> Self {
        Self { last_success_ms: it.last_success.ms, last_error_ms: it.last_error.ms, ..it.status }
    }
}
