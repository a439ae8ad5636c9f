//! Expands the privileges of a token into the rules that apply in one datacenter.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use model::{AclPolicy, AclRole, Privileges, Rule, Text, Uuid};

use crate::templates::Template;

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

impl RuleSources {
    /// Collects what applies in `datacenter`. Links for which `find_role` or `find_policy` returns `None` are ignored.
    pub fn collect<'a>(
        privileges: &Privileges,
        datacenter: &Text,
        find_role: impl Fn(Uuid) -> Option<&'a Arc<AclRole>>,
        find_policy: impl Fn(Uuid) -> Option<&'a Arc<AclPolicy>>,
    ) -> Self {
        let mut sources = Self::default();
        sources.add(privileges, datacenter, &find_policy);
        for role in privileges.roles.iter().filter_map(|link| find_role(link.id)) {
            sources.add(&role.privileges, datacenter, &find_policy);
        }
        sources
    }

    /// Returns the rules of the identities and templated policies that apply in `datacenter`.
    pub fn identities_of(privileges: &Privileges, datacenter: &Text) -> BTreeSet<Rule> {
        Self::collect(privileges, datacenter, |_| None, |_| None).identities
    }

    fn add<'a>(
        &mut self,
        privileges: &Privileges,
        datacenter: &Text,
        find_policy: impl Fn(Uuid) -> Option<&'a Arc<AclPolicy>>,
    ) {
        let mut is_scoped = !privileges.node_identities.is_empty();
        let mut applies = |scope: &[Text]| {
            is_scoped |= !scope.is_empty();
            scope.is_empty() || scope.contains(datacenter)
        };
        for id in privileges.policies.iter().map(|link| link.id) {
            // The stored text of a built-in policy may be that of another release.
            let policy = AclPolicy::find_built_in(id).or_else(|| find_policy(id));
            if let Some(policy) = policy.filter(|policy| applies(&policy.datacenters)) {
                self.policies.insert(id, Arc::clone(policy));
            }
        }
        for service in privileges.service_identities.iter().filter(|it| applies(&it.datacenters)) {
            self.identities.extend(Template::SERVICE.rules(&service.name));
        }
        for node in privileges.node_identities.iter().filter(|it| it.datacenter == *datacenter) {
            self.identities.extend(Template::NODE.rules(&node.name));
        }
        for template in privileges.templates.iter().filter(|it| applies(&it.datacenters)) {
            let found = Template::find(&template.template);
            self.identities.extend(found.into_iter().flat_map(|it| it.rules(&template.name)));
        }
        self.depends_on_datacenter |= is_scoped;
    }

    /// Returns an estimate of the memory that it takes, with the policies that it may keep alive.
    pub fn memory_bytes(&self) -> usize {
        // A node of these B-trees has room for 11 entries of up to 32 bytes, and holds 6 after a split.
        let nodes = self.policies.len().div_ceil(6) + self.identities.len().div_ceil(6);
        let texts = self.policies.values().map(|policy| policy.rules.heap_bytes());
        let names = self.identities.iter().map(|rule| rule.name.heap_bytes());
        nodes * 384 + texts.chain(names).sum::<usize>()
    }

    /// Returns the approximate size in bytes of rule text.
    pub fn size(&self) -> usize {
        let texts = self.policies.values().map(|policy| policy.rules.len() + RULE_SIZE);
        texts.sum::<usize>() + self.identities.len() * RULE_SIZE
    }
}
