//! Expands a token into the policies that are shown with it, whatever their datacenters.

use std::collections::BTreeSet;
use std::sync::Arc;

use model::{AclPolicy, AclRole, Privileges, ServiceIdentity, TemplatedPolicy, Text, Uuid};
use sha2::{Digest, Sha256};

use crate::RuleSources;
use crate::templates::{self, Template};

/// Returns the ids of the policies that a token or its roles link.
pub fn linked_policies(token: &Privileges, roles: &[Arc<AclRole>]) -> BTreeSet<Uuid> {
    all_privileges(token, roles).flat_map(|it| &it.policies).map(|link| link.id).collect()
}

/// Returns the linked ones among the `stored` policies, and then the synthetic ones of the roles and of the token.
pub fn expanded_policies(
    token: &Privileges,
    roles: &[Arc<AclRole>],
    stored: &[Arc<AclPolicy>],
) -> Vec<Arc<AclPolicy>> {
    let mut ids = linked_policies(token, roles);
    let mut policies = Vec::from_iter(stored.iter().filter(|it| ids.contains(&it.id)).cloned());
    let synthetic = all_privileges(token, roles).flat_map(synthetic_policies);
    policies.extend(synthetic.filter(|it| ids.insert(it.id)).map(Arc::new));
    policies
}

fn all_privileges<'a>(
    token: &'a Privileges,
    roles: &'a [Arc<AclRole>],
) -> impl Iterator<Item = &'a Privileges> {
    roles.iter().map(|role| &role.privileges).chain([token])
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
            template(Template::SERVICE.name, name, datacenters)
        });
    let nodes = (privileges.node_identities.iter())
        .map(|it| template(Template::NODE.name, &it.name, std::slice::from_ref(&it.datacenter)));
    services
        .chain(nodes)
        .chain(privileges.templates.iter().cloned())
        .map(synthetic_policy)
        .collect()
}

/// Returns the policy that a templated policy stands for. Its id is a hash of its rules and datacenters.
pub fn synthetic_policy(mut source: TemplatedPolicy) -> AclPolicy {
    let datacenters = std::mem::take(&mut source.datacenters);
    let description =
        format!("synthetic policy generated from templated policy: {}", source.template);
    let everywhere = Privileges { templates: vec![source], ..Privileges::default() };
    let rules = templates::to_hcl(RuleSources::identities_of(&everywhere, &Text::default()));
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
