//! Expands the privileges of a token into the rules that apply in one datacenter.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use model::{
    Access, AclKey, AclPolicy, DefaultPolicy, Error, GLOBAL_MANAGEMENT_ID, Permissions, Policy,
    Privileges, Resource, Retention, Rule, TemplatedPolicy, Text, Uuid,
};
use store::View;

use super::policy_rules;

/// The size of an identity's rule in bytes of rule text.
const RULE_SIZE: usize = 64;

/// The policies of a token and of its roles, and the rules of their identities.
#[derive(Clone, Default)]
pub(crate) struct RuleSources {
    pub(crate) policies: BTreeMap<Uuid, Arc<AclPolicy>>,
    pub(super) identities: BTreeSet<Rule>,
}

fn is_active(view: &View, key: &AclKey) -> bool {
    view.acl_replica().retention(key) != Some(Retention::Inactive)
}

impl RuleSources {
    /// Collects what applies in `datacenter`. Links to deleted objects are ignored.
    pub(crate) fn collect(view: &View, privileges: &Privileges, datacenter: &Text) -> Self {
        let mut sources = Self::default();
        sources.add(view, privileges, datacenter);
        let roles = privileges.roles.iter().filter_map(|link| view.acl_definitions().role(link.id));
        for role in roles.filter(|role| is_active(view, &AclKey::Role(role.id))) {
            sources.add(view, &role.privileges, datacenter);
        }
        sources
    }

    fn add(&mut self, view: &View, privileges: &Privileges, datacenter: &Text) {
        let applies = |scope: &[Text]| scope.is_empty() || scope.contains(datacenter);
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
    pub(super) fn size(&self) -> usize {
        let texts = self.policies.values().map(|policy| policy.rules.len() + RULE_SIZE);
        texts.sum::<usize>() + self.identities.len() * RULE_SIZE
    }

    /// Merges all rules. Fails if a policy can't be parsed, since it may have been meant to deny something.
    pub(super) fn compile(
        &self,
        default_policy: DefaultPolicy,
        version_8: bool,
    ) -> Result<Permissions, Error> {
        let mut rules: Vec<Rule> = self.identities.iter().cloned().collect();
        for AclPolicy { name, rules: text, .. } in self.policies.values().map(Arc::as_ref) {
            let parsed = policy_rules::parse(text).map_err(|cause| {
                let text = format!("the rules of policy {name:?} can't be compiled: {cause}");
                tracing::error!("{text}; its tokens are rejected until it is updated");
                // Agents would apply their down policy to an internal error.
                Error::Invalid(text)
            })?;
            if let Some(cause) = parsed.unknown {
                tracing::warn!("a rule of policy {name:?} has no effect: {cause}");
            }
            rules.extend(parsed.rules);
        }
        let policy = Policy::merge(rules, default_policy.access());
        let is_writable = |resource| policy.allows_prefix(resource, b"", Access::Write);
        if self.policies.contains_key(&GLOBAL_MANAGEMENT_ID)
            && Resource::ALL.into_iter().all(is_writable)
        {
            return Ok(Permissions::unlimited());
        }
        Ok(Permissions::limited(policy, version_8))
    }
}
