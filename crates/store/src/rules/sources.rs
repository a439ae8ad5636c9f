//! Expands the privileges of a token into the rules that apply in one datacenter.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use model::{
    Access, AclKey, AclPolicy, Privileges, Resource, Retention, Rule, TemplatedPolicy, Text, Uuid,
};

use crate::View;

/// The templated policies that grant something.
pub(crate) const SUPPORTED_TEMPLATES: [&str; 3] =
    ["builtin/service", "builtin/node", "builtin/dns"];

/// The size of an identity's rule in bytes of rule text.
const RULE_SIZE: usize = 64;

/// The policies of a token and of its roles, and the rules of their identities.
#[derive(Debug, Clone, Default)]
pub struct RuleSources {
    /// The policies, by id.
    pub policies: BTreeMap<Uuid, Arc<AclPolicy>>,
    /// The rules of identities and templated policies.
    pub identities: BTreeSet<Rule>,
    /// Whether a policy or identity names datacenters.
    pub depends_on_datacenter: bool,
}

fn is_active(view: &View, key: &AclKey) -> bool {
    view.acl_replica().retention(key) != Some(Retention::Inactive)
}

impl RuleSources {
    /// Collects what applies in `datacenter`. Links to deleted objects are ignored.
    pub fn collect(view: &View, privileges: &Privileges, datacenter: &Text) -> Self {
        let mut sources = Self::default();
        sources.add(view, privileges, datacenter);
        let roles = privileges.roles.iter().filter_map(|link| view.acl_definitions().role(link.id));
        for role in roles.filter(|role| is_active(view, &AclKey::Role(role.id))) {
            sources.add(view, &role.privileges, datacenter);
        }
        sources
    }

    fn add(&mut self, view: &View, privileges: &Privileges, datacenter: &Text) {
        let mut is_scoped = !privileges.node_identities.is_empty();
        let mut applies = |scope: &[Text]| {
            is_scoped |= !scope.is_empty();
            scope.is_empty() || scope.contains(datacenter)
        };
        for id in privileges.policies.iter().map(|link| link.id) {
            // The stored text of a built-in policy may be that of another release.
            let policy = AclPolicy::find_built_in(id).or_else(|| {
                view.acl_definitions().policy(id).filter(|_| is_active(view, &AclKey::Policy(id)))
            });
            if let Some(policy) = policy.filter(|policy| applies(&policy.datacenters)) {
                self.policies.insert(id, Arc::clone(policy));
            }
        }
        for service in privileges.service_identities.iter().filter(|it| applies(&it.datacenters)) {
            self.add_service(&service.name);
        }
        for node in privileges.node_identities.iter().filter(|it| it.datacenter == *datacenter) {
            self.add_node(&node.name);
        }
        for template in privileges.templates.iter().filter(|it| applies(&it.datacenters)) {
            self.add_template(template);
        }
        self.depends_on_datacenter |= is_scoped;
    }

    fn add_service(&mut self, name: &Text) {
        for name in [name.clone(), Text::from([name, &b"-sidecar-proxy"[..]].concat())] {
            self.identities.insert(Rule::exact(Resource::Service, name, Access::Write));
        }
        self.add_readable(&[Resource::Service, Resource::Node]);
    }

    fn add_node(&mut self, name: &Text) {
        self.identities.insert(Rule::exact(Resource::Node, name.clone(), Access::Write));
        self.add_readable(&[Resource::Service]);
    }

    fn add_template(&mut self, policy: &TemplatedPolicy) {
        match policy.template.as_bytes() {
            b"builtin/service" => self.add_service(&policy.name),
            b"builtin/node" => self.add_node(&policy.name),
            b"builtin/dns" => {
                self.add_readable(&[Resource::Service, Resource::Node, Resource::Query]);
            }
            _ => {}
        }
    }

    fn add_readable(&mut self, resources: &[Resource]) {
        self.identities.extend(resources.iter().map(|it| Rule::prefix(*it, "", Access::Read)));
    }

    /// Returns the approximate size in bytes of rule text.
    pub fn size(&self) -> usize {
        let texts = self.policies.values().map(|policy| policy.rules.len() + RULE_SIZE);
        texts.sum::<usize>() + self.identities.len() * RULE_SIZE
    }
}
