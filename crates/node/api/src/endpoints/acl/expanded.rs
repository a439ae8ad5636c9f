//! `/v1/acl/token/:accessor?expanded`: a token with all of its roles and policies.

use std::collections::BTreeSet;
use std::sync::Arc;

use acl::RuleSources;
use http_server::Response;
use model::{
    AclPolicy, AclRole, Error, PolicyList, Privileges, RoleList, ServiceIdentity, TemplatedPolicy,
    Text, Token, TokenGet, Uuid,
};
use rpc::{ReadOptions, WithMeta};
use scheduler::Priority;
use sha2::{Digest, Sha256};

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
        let of_roles = self.roles.iter().map(|role| &role.privileges);
        let all = of_roles.chain([&self.token.details.privileges]);
        let mut linked: BTreeSet<Uuid> =
            all.clone().flat_map(|it| &it.policies).map(|it| it.id).collect();
        let mut policies = self.policies.clone();
        policies.retain(|policy| linked.contains(&policy.id));
        policies.extend(
            all.flat_map(synthetic_policies).filter(|it| linked.insert(it.id)).map(Arc::new),
        );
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

/// Returns a policy for each identity and templated policy.
fn synthetic_policies(privileges: &Privileges) -> Vec<AclPolicy> {
    let template = |template: &str, name: &Text, datacenters: &[Text]| TemplatedPolicy {
        template: template.into(),
        name: name.clone(),
        datacenters: datacenters.to_vec(),
        ..TemplatedPolicy::default()
    };
    let services =
        (privileges.service_identities.iter()).map(|ServiceIdentity { name, datacenters }| {
            template("builtin/service", name, datacenters)
        });
    let nodes = (privileges.node_identities.iter())
        .map(|it| template("builtin/node", &it.name, std::slice::from_ref(&it.datacenter)));
    services
        .chain(nodes)
        .chain(privileges.templates.iter().cloned())
        .map(synthetic_policy)
        .collect()
}

pub(super) fn synthetic_policy(mut source: TemplatedPolicy) -> AclPolicy {
    let datacenters = std::mem::take(&mut source.datacenters);
    let description =
        format!("synthetic policy generated from templated policy: {}", source.template);
    let everywhere = Privileges { templates: vec![source], ..Privileges::default() };
    let rules = acl::templates::to_hcl(RuleSources::identities_of(&everywhere, &Text::default()));
    let hash = Sha256::digest(format!("{rules}{datacenters:?}"));
    let id = Uuid::from_slice(&hash[..16]).unwrap_or_default();
    AclPolicy {
        id,
        name: format!("synthetic-policy-{}", id.simple()).into(),
        description: description.into(),
        rules: rules.into(),
        datacenters,
        ..AclPolicy::default()
    }
}
