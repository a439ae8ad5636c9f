//! Resolves a token. HashiCorp's servers return its policies and roles, and leave the rules to the caller.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use acl::RuleSources;
use model::{
    ANONYMOUS, AclPolicy, AclRole, AclToken, DefaultPolicy, Error, Grant, LinkedObjects,
    ReadResponse, ResolvedToken, Text, TokenKind, Uuid,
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

/// How often a token that changes during its lookup is read.
const ATTEMPTS_MAX: usize = 3;

type RolesById = BTreeMap<Uuid, Arc<AclRole>>;
type PoliciesById = BTreeMap<Uuid, Arc<AclPolicy>>;

/// Converts a token to a row, which has either privileges or the rules of a legacy token.
pub(super) fn row(token: Token) -> AclToken {
    hashicorp::acl::token_row(token.into())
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
    let resolved = |grant, expires_in, accessor| {
        Ok(ResolvedToken {
            grant,
            ttl: server.shared.config.token_ttl,
            expires_in,
            accessor,
            server: model::ResolvingServer::default(),
        })
    };
    let Linked { token, roles, policies, .. } = match lookup.run().await {
        Ok(linked) => linked,
        Err(error) => {
            return match errors::kind(&error) {
                Some(Error::AclsDisabled) => resolved(Grant::Disabled, None, None),
                Some(Error::AclNotFound) => resolved(Grant::Unknown, None, None),
                _ => Err(error),
            };
        }
    };
    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    let expires_in = token.expires_ms().map(|ms| Duration::from_millis(ms).saturating_sub(now));
    let sources = token.privileges().map_or_else(RuleSources::default, |privileges| {
        RuleSources::collect(privileges, &datacenter, |id| roles.get(&id), |id| policies.get(&id))
    });
    let accessor = token.details.as_ref().map(|details| details.accessor);
    let default_policy = server.shared.config.default_policy;
    let compile = move || compile(&token, &sources, default_policy);
    let grant = scheduler::offload(Priority::Normal, compile).await;
    resolved(grant.map_err(errors::failed)?, expires_in, accessor)
}

/// Reads the roles and policies of a token, for an agent of another datacenter.
pub(super) async fn links(request: &Read<'_>, secret: Text) -> ReadResult {
    let options = QueryOptions { token: secret, index: 0, ..request.options.clone() };
    let Linked { index, roles, policies, .. } =
        Lookup::new(request.server, options, true).run().await?;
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
) -> Result<Grant, Error> {
    if token.kind == TokenKind::Management {
        return Ok(Grant::Everything);
    }
    if token.privileges().is_none() {
        let compiled = acl::legacy::compile(&token.rules, default_policy);
        return compiled.map(Grant::Rules).map_err(|error| Error::Invalid(error.to_string()));
    }
    let permissions = acl::compile(sources, default_policy, true, |_, _| {});
    let permissions = permissions.map_err(|error| Error::Invalid(error.to_string()))?;
    Ok(permissions.policy().cloned().map_or(Grant::Everything, Grant::Rules))
}

/// A token with what it links.
struct Linked {
    token: AclToken,
    /// The index of all tokens.
    index: u64,
    roles: RolesById,
    policies: PoliciesById,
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

    /// Fails with [`Error::AclNotFound`] if the token doesn't exist, or isn't valid where it is used.
    async fn run(&self) -> Result<Linked, CallError> {
        for _ in 0..ATTEMPTS_MAX {
            if let Some(linked) = self.attempt().await? {
                return Ok(linked);
            }
        }
        Err(errors::failed(Error::invalid("the token or its roles keep changing")))
    }

    /// Returns `None` if the links have changed between two calls. The server denies a call that names an outdated one.
    async fn attempt(&self) -> Result<Option<Linked>, CallError> {
        let (token, index) = self.token().await?;
        let Some(roles) = self.roles(&token).await? else { return Ok(None) };
        let privileges =
            token.privileges().into_iter().chain(roles.values().map(|it| &it.privileges));
        let ids = privileges.flat_map(|it| &it.policies).map(|link| link.id);
        let ids = Vec::from_iter(BTreeSet::from_iter(ids));
        let policies = if self.is_foreign {
            self.all_policies(ids).await?
        } else if let Some(policies) = self.resolve(ids.clone()).await? {
            policies
        } else {
            let policies = self.applying_policies(ids).await?;
            // Otherwise a policy that denies something may be missing, and its replacement too.
            if self.token().await?.0 != token || self.roles(&token).await?.as_ref() != Some(&roles)
            {
                return Ok(None);
            }
            policies
        };
        Ok(Some(Linked { token, index, roles, policies }))
    }

    async fn token(&self) -> Result<(AclToken, u64), CallError> {
        let found = read(self.server, &self.options.token, &self.options).await;
        let (token, index) = found.map_err(errors::without_verdict)?;
        let token = token.filter(|it| !(it.is_local() && self.is_foreign));
        Ok((token.ok_or_else(|| errors::failed(Error::AclNotFound))?, index))
    }

    /// Reads the roles of a token; `None` if that is denied.
    async fn roles(&self, token: &AclToken) -> Result<Option<RolesById>, CallError> {
        let links = token.privileges().into_iter().flat_map(|it| &it.roles);
        let ids = Vec::from_iter(links.map(|link| link.id));
        if ids.is_empty() {
            return Ok(Some(BTreeMap::new()));
        }
        let request = RoleBatchRequest { ids, options: self.options.clone() };
        let found = unless_denied(self.server.call::<Roles>("ACL.RoleResolve", &request).await)?;
        Ok(found.map(|it| it.roles.into_iter().map(|it| (it.row.id, Arc::new(it.row))).collect()))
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
        let found = unless_denied(self.server.call::<Policies>(method, &request).await)?;
        Ok(found
            .map(|it| it.policies.into_iter().map(|it| (it.row.id, Arc::new(it.row))).collect()))
    }

    async fn resolve(&self, ids: Vec<Uuid>) -> Result<Option<PoliciesById>, CallError> {
        self.fetch("ACL.PolicyResolve", self.options.token.clone(), ids).await
    }

    /// Returns the policies that apply in the server's datacenter. It denies a call that names another policy of a role.
    async fn applying_policies(&self, ids: Vec<Uuid>) -> Result<PoliciesById, CallError> {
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

fn unless_denied<T>(result: Result<T, CallError>) -> Result<Option<T>, CallError> {
    result.map(Some).or_else(|error| match errors::kind(&error) {
        Some(Error::PermissionDenied | Error::PermissionDeniedBecause(_)) => Ok(None),
        _ => Err(errors::without_verdict(error)),
    })
}
