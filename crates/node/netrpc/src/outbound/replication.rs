//! The ACLs of a primary datacenter of HashiCorp's servers, for the replica of ours.
//!
//! The replica deletes what a response lacks. So a response is complete, or else an error.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use model::{
    ANONYMOUS, AclObject, AclVersion, Error, GLOBAL_MANAGEMENT_ID, ReadResponse, Text, Uuid,
};
use rpc::{CallError, Meta, WithMeta};
use tokio::time::Instant;

use super::server::{Read, ReadResult, Server};
use super::{errors, tokens};
use crate::codec::QueryOptions;
use crate::codec::acl::{
    Policies, PolicyBatchRequest, ReplicationStatus, RoleBatchRequest, Roles, TokenBatchRequest,
    TokenListRequest, Tokens,
};
use crate::codec::acl_legacy::Acls;

/// How long a request for the next version waits.
const VERSION_WAIT: Duration = Duration::from_secs(5);

/// The time between two looks at the version. A blocking query would return all objects after each timeout.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The number of objects that one call reads.
pub(super) const BATCH_MAX: usize = 1024;

/// The secret of a token that the caller may read but not use.
const HIDDEN: &str = "<hidden>";

fn incomplete(what: &str) -> CallError {
    errors::failed(Error::Unavailable(format!("the primary datacenter has not returned {what}")))
}

/// Returns the version of the ACLs once it differs from `known`, or after [`VERSION_WAIT`].
pub(super) async fn next_version(
    server: &Server,
    known: Option<&AclVersion>,
    options: QueryOptions,
) -> Result<AclVersion, CallError> {
    let status: ReplicationStatus = server.call("ACL.ReplicationStatus", &options).await?;
    if status.status.enabled {
        let datacenter = &options.datacenter;
        return Err(errors::failed(Error::Unavailable(format!(
            "{datacenter} does not manage tokens: it replicates those of {:?}",
            status.status.source_datacenter
        ))));
    }
    let deadline = Instant::now() + VERSION_WAIT;
    loop {
        let version = version(server, &options).await.map_err(errors::without_verdict)?;
        if known != Some(&version) || Instant::now() >= deadline {
            return Ok(version);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Reads the indexes of the three tables, with calls that need no permission.
async fn version(server: &Server, options: &QueryOptions) -> Result<AclVersion, CallError> {
    let (anonymous, mut index) = tokens::read(server, &Text::default(), options).await?;
    let anonymous = anonymous.ok_or_else(|| incomplete("its anonymous token"))?;
    if anonymous.details.is_some() {
        let request = PolicyBatchRequest { ids: Vec::new(), options: options.clone() };
        let policies: Policies = server.call("ACL.PolicyBatchRead", &request).await?;
        let request = RoleBatchRequest { ids: Vec::new(), options: options.clone() };
        let roles: Roles = server.call("ACL.RoleBatchRead", &request).await?;
        index = index.max(policies.meta.index).max(roles.meta.index);
    }
    // A cluster that starts empty creates another anonymous token.
    let created = anonymous.details.and_then(|it| it.created_ms).unwrap_or(anonymous.create_index);
    Ok(AclVersion {
        datacenter: options.datacenter.to_string(),
        servers: vec![created],
        index,
        restore_index: 0,
        default_policy: server.shared.config.default_policy,
    })
}

/// Reads all global tokens, roles and policies.
pub(super) async fn objects(read: &Read<'_>) -> ReadResult {
    let options = QueryOptions {
        index: 0,
        allow_stale: false,
        require_consistent: true,
        ..read.options.clone()
    };
    let source = Source { server: read.server, options };
    let objects = source.all().await.map_err(|error| match errors::kind(&error) {
        Some(Error::PermissionDenied) => denied(),
        _ => errors::without_verdict(error),
    })?;
    let has = |wanted: fn(&AclObject) -> bool| objects.iter().any(wanted);
    // This comes first, since the secret of the anonymous token is hidden too.
    if has(|it| matches!(it, AclObject::Token(token) if token.id == HIDDEN || token.id.is_empty()))
    {
        return Err(denied());
    }
    if !has(|it| matches!(it, AclObject::Token(token) if token.id == ANONYMOUS)) {
        return Err(incomplete("its anonymous token"));
    }
    Ok(WithMeta { response: ReadResponse::AclObjects(objects), meta: Meta::default() })
}

fn denied() -> CallError {
    errors::failed(Error::PermissionDeniedBecause(
        "the token lacks write access to ACLs".to_owned(),
    ))
}

/// The objects whose lists have only a part of each.
#[derive(Clone, Copy)]
enum Kind {
    Token,
    Policy,
}

struct Source<'a> {
    server: &'a Server,
    options: QueryOptions,
}

impl Source<'_> {
    /// Reads each kind before those that it links, so that no link is newer than its target.
    async fn all(&self) -> Result<Vec<AclObject>, CallError> {
        let mut objects = match self.all_of(Kind::Token).await {
            Err(error) if errors::is_unsupported(&error) => {
                let found: Acls = self.server.call("ACL.List", &self.options).await?;
                return Ok(found.tokens.into_iter().map(AclObject::Token).collect());
            }
            tokens => tokens?,
        };
        let roles: Roles = self.server.call("ACL.RoleList", &self.options).await?;
        unfiltered(roles.meta)?;
        objects.extend(roles.roles.into_iter().map(|it| AclObject::Role(Arc::new(it.row))));
        objects.extend(self.all_of(Kind::Policy).await?);
        // The replica is written in this order, in which no token lacks a policy that denies something.
        objects.reverse();
        Ok(objects)
    }

    async fn all_of(&self, kind: Kind) -> Result<Vec<AclObject>, CallError> {
        let mut missing = self.list(kind).await?;
        let mut objects = Vec::new();
        for ids in
            Vec::from_iter(missing.iter().copied().filter(|id| !id.is_nil())).chunks(BATCH_MAX)
        {
            for (id, object) in self.read(kind, ids.to_vec()).await? {
                objects.extend(missing.remove(&id).then_some(object));
            }
        }
        // Those that were deleted meanwhile are in no later list.
        if !missing.is_empty() && !self.list(kind).await?.is_disjoint(&missing) {
            return Err(incomplete("all tokens and policies that it lists"));
        }
        Ok(objects)
    }

    async fn list(&self, kind: Kind) -> Result<BTreeSet<Uuid>, CallError> {
        match kind {
            Kind::Token => {
                let options = self.options.clone();
                let request =
                    TokenListRequest { include_global: true, options, ..Default::default() };
                let found: Tokens = self.server.call("ACL.TokenList", &request).await?;
                unfiltered(found.meta)?;
                Ok(found.tokens.iter().map(|it| it.row.details.accessor).collect())
            }
            Kind::Policy => {
                let found: Policies = self.server.call("ACL.PolicyList", &self.options).await?;
                unfiltered(found.meta)?;
                let ids: BTreeSet<_> = found.policies.iter().map(|it| it.row.id).collect();
                let is_complete = ids.contains(&GLOBAL_MANAGEMENT_ID);
                is_complete.then_some(ids).ok_or_else(|| incomplete("the policy global-management"))
            }
        }
    }

    async fn read(&self, kind: Kind, ids: Vec<Uuid>) -> Result<Vec<(Uuid, AclObject)>, CallError> {
        let options = self.options.clone();
        Ok(match kind {
            Kind::Token => {
                let request = TokenBatchRequest { ids, options };
                let found: Tokens = self.server.call("ACL.TokenBatchRead", &request).await?;
                let rows = found.tokens.into_iter();
                rows.map(|it| {
                    (it.row.details.accessor, AclObject::Token(Arc::new(tokens::row(it))))
                })
                .collect()
            }
            Kind::Policy => {
                let request = PolicyBatchRequest { ids, options };
                let found: Policies = self.server.call("ACL.PolicyBatchRead", &request).await?;
                let rows = found.policies.into_iter();
                rows.map(|it| (it.row.id, AclObject::Policy(Arc::new(it.row)))).collect()
            }
        })
    }
}

fn unfiltered(meta: Meta) -> Result<(), CallError> {
    if meta.is_filtered { Err(denied()) } else { Ok(()) }
}
