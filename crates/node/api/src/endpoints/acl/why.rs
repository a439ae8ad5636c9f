//! `/v1/internal/acl/why/`: whether a token may do something, and which rule decides. `consul acl why` shares the code.

use std::collections::BTreeMap;
use std::sync::Arc;

use acl::{Action, Defaults, Question, SourcedRule, TokenRules, Verdict};
use http_server::Response;
use jiff::Timestamp;
use model::{
    ANONYMOUS, AclPolicy, AclRole, Criteria, DefaultPolicy, Error, Grant, PolicyGet, Resource,
    RoleGet, Text, Token, TokenGet, TokenKind, TokenList, TokenSelection, Uuid, operation,
};
use rpc::{OperateOptions, ReadOptions};
use scheduler::Priority;

use super::requests::parse_id;
use crate::call::{Call, ResponseFuture, json};
use crate::error::{acl_error, bad_request, not_found};
use crate::json::Serialized;
use crate::state::Api;

/// Explains the decision for the token with an accessor. The servers require `acl` read for each object.
pub(crate) fn why(call: Call<'_>) -> Result<ResponseFuture, Response> {
    let accessor = parse_id(call.path_param, "token")?;
    let action = action(&call)?;
    let (api, pretty, datacenter) = (call.api.clone(), call.pretty(), call.datacenter_name());
    let options =
        ReadOptions { token: call.token(), datacenter: call.datacenter(), ..Default::default() };
    Ok(ResponseFuture::new(async move {
        let holder = Holder::read(&api, accessor, &datacenter, &options).await;
        let holder = (holder.map_err(|error| acl_error(&error))?)
            .ok_or_else(|| not_found("Requested token does not exist: ACL not found"))?;
        let defaults = defaults(&api).await.map_err(|error| acl_error(&error))?;
        let decide = move || {
            let rules = holder.rules(Question { action: &action, datacenter: &datacenter });
            Serialized(verdict_body(&Verdict::new(&action, rules, defaults)))
        };
        Ok(json(&scheduler::offload(Priority::Low, decide).await, pretty))
    }))
}

fn action(call: &Call<'_>) -> Result<Action, Response> {
    let word =
        |value: Option<&[u8]>| String::from_utf8_lossy(value.unwrap_or_default()).into_owned();
    let resource = Resource::parse(&word(call.query.get("resource")))
        .ok_or_else(|| bad_request("Invalid resource: expected a kind of rule, such as key"))?;
    let name = call.query.get("name").filter(|_| resource.is_named()).unwrap_or_default();
    Action::new(resource, &word(call.query.get("access")), name.into()).ok_or_else(|| {
        bad_request("Invalid access: expected read or write, or list or write-prefix for key")
    })
}

/// Only the default policy of the ACL datacenter counts, and it comes with every resolved token.
async fn defaults(api: &Api) -> Result<Defaults, Error> {
    let settings = api.agent.settings();
    let access = match api.cluster.resolve_token(ANONYMOUS.into()).await?.grant.without_reports() {
        Grant::Rules(policy) => policy.default_access(),
        // The anonymous token manages everything, or is not there yet.
        _ => DefaultPolicy::parse(&settings.acl_default_policy).unwrap_or_default().access(),
    };
    Ok(Defaults { access, version_8: api.enforces_version_8() })
}

/// A token with all that it links.
struct Holder {
    token: Token,
    roles: Vec<Arc<AclRole>>,
    policies: BTreeMap<Uuid, Arc<AclPolicy>>,
    /// Whether the token is local to another datacenter.
    is_foreign: bool,
}

impl Holder {
    async fn read(
        api: &Api,
        accessor: Uuid,
        datacenter: &Text,
        options: &ReadOptions,
    ) -> Result<Option<Self>, Error> {
        let cluster = &api.cluster;
        let Some(token) = cluster.read(TokenGet(accessor), options.clone()).await?.response else {
            return Ok(None);
        };
        let mut roles = Vec::new();
        for link in &token.details.privileges.roles {
            roles.extend(cluster.read(RoleGet(link.clone()), options.clone()).await?.response);
        }
        let mut links = token.details.privileges.policies.clone();
        links.extend(roles.iter().flat_map(|role| &role.privileges.policies).cloned());
        let mut policies = BTreeMap::new();
        for link in links {
            if !policies.contains_key(&link.id) {
                let found = cluster.read(PolicyGet(link), options.clone()).await?.response;
                policies.extend(found.map(|policy| (policy.id, policy)));
            }
        }
        let is_foreign = token.details.is_local
            && *datacenter != api.config.acl_datacenter
            && !is_listed(api, accessor, options).await?;
        Ok(Some(Self { token: Token::clone(&token), roles, policies, is_foreign }))
    }

    fn rules(&self, question: Question<'_>) -> TokenRules {
        let Self { token, roles, policies, is_foreign } = self;
        let mut rules = TokenRules::default();
        let expiry = token.details.expires_ms.and_then(|ms| i64::try_from(ms).ok());
        let expiry = expiry.and_then(|ms| Timestamp::from_millisecond(ms).ok());
        if let Some(time) = expiry.filter(|time| *time <= Timestamp::now()) {
            rules.rejection = Some(format!("the token expired at {time}"));
        }
        if token.legacy_type.is_legacy() && token.legacy_type != TokenKind::Management {
            question.add_legacy(&token.legacy_rules, &mut rules);
        }
        let policies: BTreeMap<_, _> =
            policies.iter().map(|(id, policy)| (id, question.policy(policy))).collect();
        let of_roles = roles.iter().map(|role| (&role.privileges, Some(&role.name)));
        for (privileges, role) in [(&token.details.privileges, None)].into_iter().chain(of_roles) {
            for policy in privileges.policies.iter().filter_map(|link| policies.get(&link.id)) {
                policy.add(role, &mut rules);
            }
            question.add_identities(privileges, role, &mut rules);
        }
        if *is_foreign {
            rules.rejection = Some("the token is local to another datacenter".to_owned());
        }
        rules
    }
}

/// Returns whether a datacenter stores a token itself. It passes the read of any other on to the ACL datacenter.
async fn is_listed(api: &Api, accessor: Uuid, options: &ReadOptions) -> Result<bool, Error> {
    let (token, datacenter) = (options.token.clone(), options.datacenter.clone());
    let at_leader = OperateOptions { token, datacenter, stale: false };
    let status = api.cluster.operate(operation::AclReplication, at_leader).await?;
    if status.replicated_index == 0 {
        return Ok(false);
    }
    let selection = TokenSelection {
        includes_local: true,
        includes_global: true,
        policy: None,
        role: None,
        service: None,
        auth_method: None,
        accessor_prefix: Some(accessor.to_string().into()),
    };
    let criteria = Some(Arc::new(Criteria { tokens: Some(selection), ..Criteria::default() }));
    let tokens =
        api.cluster.read(TokenList, ReadOptions { criteria, ..options.clone() }).await?.response;
    Ok(tokens.iter().any(|token| token.details.accessor == accessor))
}

/// Returns a verdict in the form of its JSON.
pub fn verdict_body(verdict: &Verdict) -> bodies::acl::Verdict {
    let rule = |sourced: &SourcedRule| bodies::acl::SourcedRule {
        rule: sourced.rule.to_string(),
        source: sourced.source.clone(),
    };
    let rules = |rules: &[SourcedRule]| rules.iter().map(rule).collect();
    bodies::acl::Verdict {
        allowed: verdict.allowed,
        reason: verdict.reason.clone(),
        overridden: rules(&verdict.overridden),
        would_deny: rules(&verdict.would_deny),
        other_datacenters: rules(&verdict.other_datacenters),
        conflicts: rules(&verdict.conflicts),
        proposed_policy: verdict.proposed_policy.clone(),
    }
}
