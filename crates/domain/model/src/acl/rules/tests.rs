//! Compares policies with a linear scan of their rules.

use proptest::prelude::*;
use proptest::sample::select;

use super::*;
use crate::{KvSource, Permissions};

pub(crate) const LEVELS: &[Access] = &[Access::Deny, Access::Read, Access::List, Access::Write];

/// All names of up to three letters. Rules have at most two, and no `c`.
pub(crate) fn names() -> Vec<String> {
    let mut names = vec![String::new()];
    for at in 0..13 {
        names.extend(["a", "b", "c"].map(|letter| format!("{}{letter}", names[at])));
    }
    names
}

pub(crate) fn rules() -> impl Strategy<Value = (Vec<Rule>, Access)> {
    let rule =
        ("[ab]{0,2}", any::<bool>(), select(LEVELS)).prop_map(|(name, is_prefix, access)| Rule {
            resource: Resource::Key,
            name: name.into(),
            is_prefix,
            access,
        });
    (prop::collection::vec(rule, 0..10), select(&[Access::Deny, Access::Write][..]))
}

pub(crate) fn naive(rules: &[Rule], default: Access, name: &str) -> Access {
    let matching = rules.iter().filter(|rule| {
        rule.name == name || (rule.is_prefix && name.as_bytes().starts_with(&rule.name))
    });
    let order = [Access::Read, Access::List, Access::Write, Access::Deny];
    let strength = |rule: &Rule| order.iter().position(|access| *access == rule.access);
    let best = matching.max_by_key(|rule| (!rule.is_prefix, rule.name.len(), strength(rule)));
    best.map_or(default, |rule| rule.access)
}

proptest! {
    #[test]
    fn decisions_match_a_linear_scan((rules, default) in rules(), wanted in select(LEVELS)) {
        let sent = rmp_serde::to_vec(&Policy::merge(rules.clone(), default)).unwrap();
        let permissions = Permissions::limited(rmp_serde::from_slice(&sent).unwrap(), true);
        let mut in_order = permissions.allows_in_order(Resource::Key, wanted);
        let expected: Vec<_> = names().into_iter().map(|it| (naive(&rules, default, &it), it)).collect();
        for (access, name) in &expected {
            prop_assert_eq!(permissions.allows(Resource::Key, name.as_bytes(), wanted), *access >= wanted);
            prop_assert_eq!(in_order(name.as_bytes()), *access >= wanted);
            let below = expected.iter().filter(|(_, other)| other.starts_with(name));
            let least = below.map(|(access, _)| *access).min().unwrap();
            prop_assert_eq!(permissions.allows_prefix(Resource::Key, name.as_bytes(), wanted), least >= wanted);
            let source = KvSource { prefix: name.as_str().into(), ..KvSource::default() };
            prop_assert_eq!(source.authorize(&permissions).is_ok(), least >= Access::Read);
        }
    }

    #[test]
    fn older_members_never_get_more((mut rules, default) in rules()) {
        let expected: Vec<_> = names().into_iter().map(|it| (naive(&rules, default, &it), it)).collect();
        let has_only_prefixes = rules.iter().all(|rule| rule.is_prefix);
        rules.extend([Resource::Acl, Resource::Mesh, Resource::Peering].map(|it| Rule::prefix(it, "", Access::Write)));
        let sent = rmp_serde::to_vec(&Policy::merge(rules, default).as_prefixes()).unwrap();
        let (old, old_default): (Vec<(Resource, Text, Access)>, Access) = rmp_serde::from_slice(&sent).unwrap();
        prop_assert!(old.iter().all(|rule| rule.0 == Resource::Key && rule.2 != Access::List));
        let old: Vec<_> = old.into_iter().map(|(kind, name, access)| Rule::prefix(kind, name, access)).collect();
        for (access, name) in expected {
            let granted = naive(&old, old_default, &name);
            prop_assert!(granted <= access);
            if has_only_prefixes {
                prop_assert_eq!(granted, if access == Access::List { Access::Read } else { access });
            }
        }
    }
}

#[test]
fn acl_ignores_the_default_and_mesh_follows_operator() {
    let rules = [(Resource::Operator, Access::Read), (Resource::Peering, Access::Deny)];
    let policy = Policy::merge(rules.map(|(kind, it)| Rule::prefix(kind, "", it)), Access::Write);
    let kinds = [Resource::Acl, Resource::Mesh, Resource::Peering, Resource::Keyring];
    let expected = [Access::Deny, Access::Read, Access::Deny, Access::Write];
    assert_eq!(kinds.map(|kind| policy.access(kind, b"")), expected);
}
