//! `/v1/acl/token/:accessor?expanded`: a token with all of its roles and policies.

use std::collections::BTreeSet;
use std::sync::Arc;

use http_server::Response;
use model::{AclPolicy, AclRole, Error, PolicyList, RoleList, Token, TokenGet, Uuid};
use rpc::{ReadOptions, WithMeta};
use scheduler::Priority;

use super::requests::missing;
use super::rows::write_token;
use crate::call::{Call, ResponseFuture, json, with_meta};
use crate::error::acl_error;
use crate::json::{Encode, object};
use crate::state::Api;

/// Returns the token. A blocking query waits for any change of the ACLs.
pub(super) fn get(call: &Call<'_>, request: TokenGet) -> Result<ResponseFuture, Response> {
    let (api, options, pretty) = (call.api.clone(), call.read_options()?, call.pretty());
    Ok(ResponseFuture::new(async move {
        let found = api.cluster.read(request, options.clone()).await;
        let WithMeta { response, meta } = found.map_err(|error| acl_error(&error))?;
        let token = response.ok_or_else(|| with_meta(missing("token"), &meta))?;
        let expanded = Box::pin(expand(api, token, ReadOptions { index: 0, ..options })).await;
        let expanded = expanded.map_err(|error| acl_error(&error))?;
        // The rules of a thousand policies take long to hash and encode.
        let response = Box::pin(scheduler::offload(Priority::Low, move || json(&expanded, pretty)));
        Ok(with_meta(response.await, &meta))
    }))
}

struct Expanded {
    api: Arc<Api>,
    token: Arc<Token>,
    roles: Vec<Arc<AclRole>>,
    /// All stored policies.
    policies: Vec<Arc<AclPolicy>>,
}

async fn expand(api: Arc<Api>, token: Arc<Token>, options: ReadOptions) -> Result<Expanded, Error> {
    let linked: BTreeSet<Uuid> = token.details.privileges.roles.iter().map(|it| it.id).collect();
    let mut roles = api.cluster.read(RoleList, options.clone()).await?.response;
    roles.retain(|role| linked.contains(&role.id));
    let policies = api.cluster.read(PolicyList, options).await?.response;
    Ok(Expanded { api, token, roles, policies })
}

impl Encode for Expanded {
    fn encode(&self, out: &mut Vec<u8>) {
        let privileges = &self.token.details.privileges;
        let policies = acl::expanded_policies(privileges, &self.roles, &self.policies);
        let settings = self.api.agent.settings();
        object(out, |o| {
            o.field("ExpandedPolicies", &policies)
                .field("ExpandedRoles", &self.roles)
                .field("NamespaceDefaultPolicyIDs", &None::<bool>)
                .field("NamespaceDefaultRoleIDs", &None::<bool>)
                .field("AgentACLDefaultPolicy", &settings.acl_default_policy)
                .field("AgentACLDownPolicy", &settings.acl_down_policy)
                .field("ResolvedByAgent", self.api.agent.node());
            write_token(o, &self.token);
        });
    }
}
