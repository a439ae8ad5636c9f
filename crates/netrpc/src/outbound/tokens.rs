//! Resolves a token. HashiCorp's servers return its policies and roles, and leave the rules to the caller.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use acl::RuleSources;
use model::{
    ANONYMOUS, AclPolicy, AclRole, AclToken, DefaultPolicy, Error, Grant, LinkedObjects,
    Privileges, ReadResponse, ResolvedToken, Text, TokenDetails, TokenKind, Uuid,
};
use rpc::{CallError, Meta, WithMeta};
use scheduler::Priority;

use super::server::{Read, ReadResult, Server};
use super::{acl::by_secret, errors};
use crate::codec::QueryOptions;
use crate::codec::acl::{
    Policies, PolicyBatchRequest, RoleBatchRequest, Roles, Token, TokenResponse,
};
use crate::codec::acl_legacy::{AclIdRequest, Acls};

type RolesById = BTreeMap<Uuid, Arc<AclRole>>;
type PoliciesById = BTreeMap<Uuid, Arc<AclPolicy>>;

/// Converts a token to a row, which has either privileges or the rules of a legacy token.
pub(super) fn row(token: Token) -> AclToken {
    let token = model::Token::from(token);
    let (kind, rules) = match token.legacy_type {
        _ if !token.details.privileges.is_empty() => (TokenKind::Privileged, Text::default()),
        TokenKind::Management => (TokenKind::Management, token.legacy_rules),
        _ if !token.legacy_rules.is_empty() => (TokenKind::Client, token.legacy_rules),
        kind => (kind, Text::default()),
    };
    AclToken {
        id: token.secret.0,
        name: token.description,
        kind,
        rules,
        create_index: token.create_index,
        modify_index: token.modify_index,
        details: (token.details != TokenDetails::default()).then(|| Box::new(token.details)),
    }
}

/// Reads the token with this secret, and the index of all tokens. It needs no permission.
pub(super) async fn read(
    server: &Server,
    secret: &Text,
    options: &QueryOptions,
) -> Result<(Option<AclToken>, u64), CallError> {
    let request = by_secret(secret, options.clone());
    match server.call::<TokenResponse>("ACL.TokenRead", &request).await {
        Ok(found) => Ok((found.token.map(row), found.meta.index)),
        Err(error) if errors::is_unsupported(&error) => {
            let request =
                AclIdRequest { id: request.id, options: request.options, etag: "".into() };
            let mut found: Acls = server.call("ACL.Get", &request).await?;
            Ok((found.tokens.pop().map(Arc::unwrap_or_clone), found.meta.index))
        }
        Err(error) => Err(error),
    }
}

/// Resolves the token of the options for requests in `datacenter`; if that is empty, in the server's.
pub(super) async fn resolve(
    server: &Server,
    datacenter: Text,
    options: QueryOptions,
) -> Result<ResolvedToken, CallError> {
    let datacenter = if datacenter.is_empty() { options.datacenter.clone() } else { datacenter };
    let is_foreign = datacenter != options.datacenter;
    let lookup = Lookup::new(server, options, is_foreign);
    let resolved = |grant, expires_in| {
        Ok(ResolvedToken { grant, ttl: server.shared.config.token_ttl, expires_in })
    };
    let token = match read(server, &lookup.options.token, &lookup.options).await {
        Ok((Some(token), _)) if !(token.is_local() && lookup.is_foreign) => token,
        Ok(_) => return resolved(Grant::Unknown, None),
        Err(error) => {
            return match errors::kind(&error) {
                Some(Error::AclsDisabled) => resolved(Grant::Disabled, None),
                Some(Error::AclNotFound) => resolved(Grant::Unknown, None),
                _ => Err(errors::without_verdict(error)),
            };
        }
    };
    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    let expires_in = token.expires_ms().map(|ms| Duration::from_millis(ms).saturating_sub(now));
    let sources = match lookup.sources(&token, &datacenter).await {
        // It was deleted meanwhile.
        Err(error) if errors::kind(&error) == Some(&Error::AclNotFound) => {
            return resolved(Grant::Unknown, None);
        }
        sources => sources?,
    };
    let default_policy = server.shared.config.default_policy;
    let compile = move || compile(&token, &sources, default_policy);
    let grant = scheduler::offload(Priority::Normal, compile).await;
    resolved(grant.map_err(|text| errors::failed(Error::Invalid(text)))?, expires_in)
}

/// Reads the roles and policies of a token, for an agent of another datacenter.
pub(super) async fn links(request: &Read<'_>, secret: Text) -> ReadResult {
    let options = QueryOptions { token: secret, index: 0, ..request.options.clone() };
    let lookup = Lookup::new(request.server, options, true);
    let (token, index) = read(lookup.server, &lookup.options.token, &lookup.options).await?;
    let token = token.filter(|it| !it.is_local());
    let token = token.ok_or_else(|| errors::failed(Error::AclNotFound))?;
    let (roles, policies) =
        lookup.linked(token.privileges().unwrap_or(&Privileges::default())).await?;
    let found = LinkedObjects {
        roles: roles.into_values().collect(),
        policies: policies.into_values().collect(),
    };
    let meta = Meta { index, known_leader: true, ..Meta::default() };
    Ok(WithMeta { response: ReadResponse::TokenLinks(Some(found)), meta })
}

fn compile(
    token: &AclToken,
    sources: &RuleSources,
    default_policy: DefaultPolicy,
) -> Result<Grant, String> {
    if token.kind == TokenKind::Management {
        return Ok(Grant::Everything);
    }
    if token.privileges().is_none() {
        let compiled = acl::legacy::compile(&token.rules, default_policy);
        return compiled.map(Grant::Rules).map_err(|error| error.to_string());
    }
    let permissions = acl::compile(sources, default_policy, true, |_, _| {});
    let permissions = permissions.map_err(|error| error.to_string())?;
    Ok(permissions.policy().cloned().map_or(Grant::Everything, Grant::Rules))
}

/// The calls that a token makes for its own roles and policies.
struct Lookup<'a> {
    server: &'a Server,
    options: QueryOptions,
    /// Whether the token is used in another datacenter than the server's.
    is_foreign: bool,
}

impl<'a> Lookup<'a> {
    fn new(server: &'a Server, mut options: QueryOptions, is_foreign: bool) -> Self {
        // The calls for policies and roles don't take an empty token for the anonymous one.
        if options.token.is_empty() {
            options.token = ANONYMOUS.into();
        }
        Self { server, options, is_foreign }
    }

    async fn sources(&self, token: &AclToken, datacenter: &Text) -> Result<RuleSources, CallError> {
        let Some(privileges) = token.privileges() else { return Ok(RuleSources::default()) };
        let (roles, policies) = self.linked(privileges).await?;
        Ok(RuleSources::collect(
            privileges,
            datacenter,
            |id| roles.get(&id),
            |id| policies.get(&id),
        ))
    }

    async fn linked(
        &self,
        privileges: &Privileges,
    ) -> Result<(RolesById, PoliciesById), CallError> {
        let roles = self.roles(privileges.roles.iter().map(|link| link.id).collect()).await?;
        let of_roles = roles.values().flat_map(|role| &role.privileges.policies);
        let ids = privileges.policies.iter().chain(of_roles).map(|link| link.id);
        let ids = Vec::from_iter(BTreeSet::from_iter(ids));
        let policies =
            if self.is_foreign { self.all_policies(ids).await } else { self.policies(ids).await }?;
        Ok((roles, policies))
    }

    async fn roles(&self, ids: Vec<Uuid>) -> Result<RolesById, CallError> {
        if ids.is_empty() {
            return Ok(BTreeMap::new());
        }
        let request = RoleBatchRequest { ids, options: self.options.clone() };
        let found = self.server.call::<Roles>("ACL.RoleResolve", &request).await;
        let roles = found.map_err(errors::without_verdict)?.roles.into_iter();
        Ok(roles.map(|role| (role.row.id, Arc::new(role.row))).collect())
    }

    /// Makes one call for policies; `None` if it is denied.
    async fn fetch(
        &self,
        method: &'static str,
        token: Text,
        ids: Vec<Uuid>,
    ) -> Result<Option<PoliciesById>, CallError> {
        if ids.is_empty() {
            return Ok(Some(BTreeMap::new()));
        }
        let request =
            PolicyBatchRequest { ids, options: QueryOptions { token, ..self.options.clone() } };
        match self.server.call::<Policies>(method, &request).await {
            Ok(it) => {
                Ok(Some(it.policies.into_iter().map(|it| (it.row.id, Arc::new(it.row))).collect()))
            }
            Err(error) => match errors::kind(&error) {
                Some(Error::PermissionDenied | Error::PermissionDeniedBecause(_)) => Ok(None),
                _ => Err(errors::without_verdict(error)),
            },
        }
    }

    async fn resolve(&self, ids: Vec<Uuid>) -> Result<Option<PoliciesById>, CallError> {
        self.fetch("ACL.PolicyResolve", self.options.token.clone(), ids).await
    }

    /// Returns the policies that apply in the server's datacenter. It denies a call that names another policy of a role.
    async fn policies(&self, ids: Vec<Uuid>) -> Result<PoliciesById, CallError> {
        if let Some(policies) = self.resolve(ids.clone()).await? {
            return Ok(policies);
        }
        let mut policies = BTreeMap::new();
        for id in ids {
            policies.extend(self.resolve(vec![id]).await?.unwrap_or_default());
        }
        Ok(policies)
    }

    /// Returns every one of the policies, since one that the server withholds may deny something here.
    async fn all_policies(&self, ids: Vec<Uuid>) -> Result<PoliciesById, CallError> {
        let is_complete = |found: &PoliciesById| ids.iter().all(|id| found.contains_key(id));
        if let Some(policies) = self.resolve(ids.clone()).await?.filter(is_complete) {
            return Ok(policies);
        }
        let token = (self.server.shared.config.replication_token)();
        let found = match self.fetch("ACL.PolicyBatchRead", token, ids.clone()).await {
            Err(error) if errors::kind(&error) == Some(&Error::AclNotFound) => None,
            found => found?,
        };
        found.filter(is_complete).ok_or_else(|| {
            errors::failed(Error::invalid(
                "a policy of this token doesn't apply in the primary datacenter, whose HashiCorp servers show it only to a valid replication token",
            ))
        })
    }
}
