//! The methods of `ACL` before Consul 1.4. The datacenter that manages the ACLs answers them.

use model::{
    Access, AclInfo, AclList, Command, Error, Grant, Policy, RULES_ELSEWHERE, ResolvedToken,
    Resource, Text, TokenId, operation,
};
use rpc::{OperateOptions, WithMeta};

use super::Config;
use super::acl::read_complete;
use super::call::{Call, Reply, id_reply, unexpected};
use crate::codec::acl_legacy::{
    AclIdRequest, AclRequest, Acls, EventRule, NameRule, NodeRule, PrefixRule, ResolvedPolicy,
    Rules,
};
use crate::codec::{QueryOptions, WriteRequest, encode};

pub(super) async fn apply(call: Call<'_>, request: AclRequest) -> Reply {
    let command = match request.verb.as_bytes() {
        b"set" => Command::AclSet(Box::new(request.token)),
        b"delete" => Command::AclDelete(TokenId(request.token.id)),
        _ => return Err(Error::invalid("Invalid ACL Operation")),
    };
    let datacenter = call.config().acl_datacenter.clone();
    call.write(command, WriteRequest { datacenter, ..request.options }).await.map(id_reply)
}

pub(super) async fn get(call: Call<'_>, request: AclIdRequest) -> Reply {
    let options =
        QueryOptions { datacenter: call.config().acl_datacenter.clone(), ..request.options };
    let WithMeta { response, meta } = call.read(AclInfo { id: request.id }, &options).await?;
    Ok(encode(&Acls { tokens: Vec::from_iter(response), meta }))
}

pub(super) async fn list(call: Call<'_>, options: QueryOptions) -> Reply {
    let options = QueryOptions { datacenter: call.config().acl_datacenter.clone(), ..options };
    let WithMeta { response: mut tokens, meta } = read_complete(call, AclList, options).await?;
    call.respond(tokens.len(), move || {
        // A secondary datacenter would copy these without their limits.
        tokens.retain(|token| token.rules != RULES_ELSEWHERE);
        Acls { tokens, meta }
    })
    .await
}

pub(super) async fn resolve(call: Call<'_>, request: AclIdRequest) -> Reply {
    let token = resolve_for_caller(call, request.id).await?;
    let ttl = token.expires_in.map_or(token.ttl, |rest| rest.min(token.ttl));
    let (parent, rules) = match token.grant.without_reports() {
        Grant::Disabled => return Err(Error::AclsDisabled),
        Grant::Unknown => return Err(Error::AclNotFound),
        Grant::Everything => ("manage", Rules::default()),
        Grant::Rules(policy) if policy.default_access() == Access::Deny => ("deny", rules(&policy)),
        Grant::Rules(policy) => ("allow", rules(&policy)),
        Grant::PartlyEnforced(_) => return Err(unexpected()),
    };
    call.respond(rules.keys.len() / 8, move || ResolvedPolicy::new(parent, rules, ttl)).await
}

/// Resolves a token for the caller's datacenter. The request names only the one that manages the ACLs.
async fn resolve_for_caller(call: Call<'_>, token: Text) -> Result<Box<ResolvedToken>, Error> {
    let Config { datacenter: own, acl_datacenter, datacenter_of, .. } = call.config();
    let caller =
        if own == acl_datacenter { datacenter_of(call.caller.address) } else { Some(own.clone()) };
    let is_own = caller.as_ref() == Some(own);
    let datacenter = if is_own { Text::default() } else { own.clone() };
    let is_remote = !datacenter.is_empty();
    let options = OperateOptions { token, datacenter, ..OperateOptions::default() };
    let result = match caller {
        Some(caller) if !is_own => call.operate(operation::ResolveRules(caller), options).await,
        // For a caller of an unknown datacenter, servers resolve only the tokens that are the same in all datacenters.
        _ => call.operate(operation::ResolveToken, options).await,
    };
    match result {
        // After any other error the caller applies its down policy, which may allow everything.
        Err(error) if is_remote && matches!(error.kind(), Error::Invalid(_)) => {
            tracing::debug!("refused a token for {}: {error}", call.caller.address);
            Err(Error::AclNotFound)
        }
        result => result,
    }
}

fn rules(policy: &Policy) -> Rules {
    let mut rules = Rules::default();
    for (resource, prefix, access) in policy.as_prefixes().prefix_rules() {
        let access = Text::from(access.as_str());
        match resource {
            Resource::Key => rules.keys.push(PrefixRule { prefix, access }),
            Resource::Query => rules.queries.push(PrefixRule { prefix, access }),
            Resource::Service => rules.services.push(NameRule { prefix, access }),
            Resource::Node => rules.nodes.push(NameRule { prefix, access }),
            Resource::Session => rules.sessions.push(NodeRule { prefix, access }),
            Resource::Agent => rules.agents.push(NodeRule { prefix, access }),
            Resource::Event => rules.events.push(EventRule { prefix, access }),
            Resource::Keyring => rules.keyring = access,
            Resource::Operator => rules.operator = access,
            Resource::Acl | Resource::Mesh | Resource::Peering => {}
        }
    }
    rules
}
