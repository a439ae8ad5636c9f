//! Random changes of policies, a role and a token, compared with a model that caches nothing.

use model::{AclRole, GLOBAL_MANAGEMENT_ID, NodeIdentity, Rule, ServiceIdentity, Uuid};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::*;

const KINDS: [Resource; 2] = [Resource::Service, Resource::Node];
const NAMES: [&str; 3] = ["", "a", "ab"];

/// The access levels by rising precedence.
const LEVELS: [Access; 3] = [Access::Read, Access::Write, Access::Deny];

struct Model {
    rng: StdRng,
    /// The existing policies, with their rules that apply in dc1.
    policies: Vec<(Uuid, Vec<Rule>)>,
}

impl Model {
    fn pick<T: Copy>(&mut self, values: &[T]) -> T {
        values[self.rng.random_range(0..values.len())]
    }

    /// Creates, replaces or deletes a policy.
    async fn change_policy(&mut self, root: &Caller, name: &str) {
        let (resource, access) = (self.pick(&KINDS), self.pick(&LEVELS));
        let (label, suffix) = (self.pick(&NAMES), self.pick(&["", "_prefix"]));
        let (kind, level) = (resource.as_str(), access.as_str());
        let mut policy =
            policy(name, &format!("{kind}{suffix} {label:?} {{ policy = {level:?} }}"));
        let scope = self.pick(&[None, None, Some("dc1"), Some("dc2")]);
        policy.datacenters.extend(scope.map(Text::from));
        let rule = Rule { resource, name: label.into(), is_prefix: !suffix.is_empty(), access };
        let rules = if scope == Some("dc2") { Vec::new() } else { vec![rule] };
        let at = self.rng.random_range(1..9_usize);
        if at >= self.policies.len() {
            self.policies.push((root.policy(policy).await.id, rules));
        } else if self.rng.random_bool(0.2) {
            root.apply(AclOp::PolicyDelete(self.policies.remove(at).0)).await;
        } else {
            root.apply(AclOp::PolicyUpdate(AclPolicy { id: self.policies[at].0, ..policy })).await;
            self.policies[at].1 = rules;
        }
    }

    fn privileges(&mut self) -> Privileges {
        let linked = self.policies.iter().filter(|_| self.rng.random_bool(0.3));
        let policies = linked.map(|(id, _)| AclLink::by_id(*id)).collect();
        let mut scope = || Text::from(self.pick(&["dc1", "dc2", "dc3"]));
        Privileges {
            policies,
            service_identities: vec![ServiceIdentity {
                name: "a".into(),
                datacenters: vec![scope()],
            }],
            node_identities: vec![NodeIdentity { name: "a".into(), datacenter: scope() }],
            ..Privileges::default()
        }
    }

    fn rules(&self, privileges: &Privileges) -> Vec<Rule> {
        let linked = self.policies.iter().filter(|(id, _)| privileges.has_policy(*id));
        let mut rules: Vec<Rule> = linked.flat_map(|(_, rules)| rules.clone()).collect();
        if privileges.service_identities.iter().any(|it| it.datacenters[0] == "dc1") {
            rules.push(Rule::exact(Resource::Service, "a", Access::Write));
            rules.extend(KINDS.map(|kind| Rule::prefix(kind, "", Access::Read)));
        }
        if privileges.node_identities.iter().any(|it| it.datacenter == "dc1") {
            rules.push(Rule::exact(Resource::Node, "a", Access::Write));
            rules.push(Rule::prefix(Resource::Service, "", Access::Read));
        }
        rules
    }
}

fn expected(rules: &[Rule], kind: Resource, name: &str) -> Access {
    let prefixes = (0..=name.len()).rev().map(|end| (&name[..end], true));
    for (label, is_prefix) in [(name, false)].into_iter().chain(prefixes) {
        for access in LEVELS.into_iter().rev() {
            if rules.contains(&Rule { resource: kind, name: label.into(), is_prefix, access }) {
                return access;
            }
        }
    }
    Access::Deny
}

#[tokio::test(start_paused = true)]
async fn permissions_follow_every_change() {
    let (_server, root) = start(settings()).await;
    let management = KINDS.map(|kind| Rule::prefix(kind, "", Access::Write)).to_vec();
    let mut model =
        Model { rng: StdRng::seed_from_u64(1), policies: vec![(GLOBAL_MANAGEMENT_ID, management)] };
    let role = AclRole { name: "r".into(), ..AclRole::default() };
    let Some(AclWritten::Role(role)) = root.apply(AclOp::RoleCreate(role)).await else {
        panic!("no role")
    };
    let mut role = Arc::unwrap_or_clone(role);
    let mut token = root.token(create(linking(&[]), None)).await;
    for step in 0..1000 {
        match model.rng.random_range(0..4) {
            0 => {
                role.privileges = model.privileges();
                root.apply(AclOp::RoleUpdate(role.clone())).await;
            }
            1 => {
                let roles = vec![AclLink::by_name("R"); model.pick(&[0, 1, 2])];
                token.details.privileges = Privileges { roles, ..model.privileges() };
                root.apply(AclOp::TokenUpdate(token.clone())).await;
            }
            _ => model.change_policy(&root, &format!("p{step}")).await,
        }
        let mut rules = model.rules(&token.details.privileges);
        if !token.details.privileges.roles.is_empty() {
            rules.extend(model.rules(&role.privileges));
        }
        let resolved = root.0.resolve_token(token.secret.0.clone()).await.unwrap();
        let permissions = resolved.grant.permissions(true).unwrap();
        for (kind, name) in
            KINDS.iter().flat_map(|kind| ["a", "ab", "abc", "b"].map(|it| (*kind, it)))
        {
            let granted =
                permissions.policy().map_or(Access::Write, |it| it.access(kind, name.as_bytes()));
            assert_eq!(
                granted,
                expected(&rules, kind, name),
                "step {step}: {kind:?} {name} {rules:?}"
            );
        }
    }
}
