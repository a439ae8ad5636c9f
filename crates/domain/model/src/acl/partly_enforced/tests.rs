//! Compares partly enforced rules with a model that tries every subset of the unenforced policies.

use locks::Mutex;
use proptest::prelude::*;
use proptest::sample::select;

use super::*;
use crate::acl::rules::tests::{LEVELS, naive, names, rules};
use crate::{Filter, Grant, Permissions, ServiceTags};

const POLICIES: [&str; 2] = ["p", "q"];

/// Returns the widest access to a name under any subset of the unenforced policies.
fn naive_on_trial(
    enforced: &[Rule],
    unenforced: &[(Rule, Text)],
    default: Access,
    name: &str,
) -> Access {
    let subsets = [&[][..], &POLICIES[..1], &POLICIES[1..], &POLICIES].map(|policies| {
        let chosen = unenforced.iter().filter(|(_, own)| policies.iter().any(|name| *own == *name));
        let rules = enforced.iter().chain(chosen.map(|(rule, _)| rule));
        naive(&Vec::from_iter(rules.cloned()), default, name)
    });
    subsets.into_iter().max().unwrap()
}

/// Returns the widest access to a name if these policies are enforced, with any rules of the others.
fn naive_with(
    policies: &[&str],
    enforced: &[Rule],
    unenforced: &[(Rule, Text)],
    default: Access,
    name: &str,
) -> Access {
    let subsets = (0..1_u32 << unenforced.len()).map(|mask| {
        let chosen = (unenforced.iter().enumerate()).filter(|(at, (_, policy))| {
            mask & (1 << at) != 0 || policies.iter().any(|it| *policy == *it)
        });
        let rules = enforced.iter().chain(chosen.map(|(_, (rule, _))| rule));
        naive(&Vec::from_iter(rules.cloned()), default, name)
    });
    subsets.max().unwrap()
}

/// Returns the result of a check, and the policies that it has reported.
fn observe<T>(
    permissions: &Permissions,
    check: impl FnOnce(&Permissions) -> T,
) -> (T, BTreeSet<Text>) {
    let reported = Arc::new(Mutex::new(BTreeSet::new()));
    let shared = Arc::clone(&reported);
    let result = check(&permissions.observed(Box::new(move |it, _| {
        shared.lock().insert(it.policy.clone());
    })));
    (result, reported.lock().clone())
}

proptest! {
    #[test]
    fn decisions_and_reports_match_the_model(
        (enforced, default) in rules(),
        (others, _) in rules(),
        wanted in select(&LEVELS[1..]),
    ) {
        let enforced = &enforced[..enforced.len() / 2];
        let unenforced = Vec::from_iter(others.into_iter().zip(["p", "q", "p", "q", "p"].map(Text::from)));
        let sent = rmp_serde::to_vec(&Grant::PartlyEnforced(PartlyEnforced::new(enforced, &unenforced, default))).unwrap();
        let grant: Grant = rmp_serde::from_slice(&sent).unwrap();
        let older = grant.clone().without_reports().permissions(true).unwrap();
        let permissions = grant.permissions(true).unwrap();
        let names = names();
        let denied_now = Vec::from_iter(names.iter().filter(|name| naive_on_trial(enforced, &unenforced, default, name) < wanted));
        let denied = [&POLICIES[..1], &POLICIES[1..], &POLICIES].map(|policies| {
            Vec::from_iter(names.iter().filter(|it| naive_with(policies, enforced, &unenforced, default, it) < wanted))
        });
        for name in &names {
            let key = name.as_bytes();
            for is_prefix in [false, true] {
                let covers = |it: &&String| *it == name || (is_prefix && it.starts_with(name));
                let now = !denied_now.iter().any(covers);
                let [with_p, with_q, with_both] = denied.each_ref().map(|it| !it.iter().any(covers));
                let blamed = POLICIES.into_iter().zip([with_p, with_q]).filter(|(_, then)| now && !then);
                let expected = (now, BTreeSet::from_iter(blamed.map(|(policy, _)| Text::from(policy))));
                let allows = if is_prefix { Permissions::allows_prefix } else { Permissions::allows };
                let check = |it: &Permissions| allows(it, Resource::Key, key, wanted);
                prop_assert_eq!(&observe(&permissions, check), &expected, "{:?} {}", name, is_prefix);
                prop_assert_eq!(check(&older), now);
                prop_assert_eq!(check(&permissions.if_enforced().unwrap()), with_both);
                if !is_prefix {
                    let listed = observe(&permissions, |it| it.allows_in_order(Resource::Key, wanted)(key));
                    prop_assert_eq!(listed, expected);
                }
            }
        }
    }
}

fn denying(resource: Resource, default: Access, version_8: bool) -> Permissions {
    let rule = (Rule::prefix(resource, "", Access::Deny), "p".into());
    Permissions::partly_enforced(PartlyEnforced::new(&[], &[rule], default), version_8)
}

#[test]
fn a_policy_on_trial_grants_nothing_that_it_denies() {
    use Access::{Deny, Read, Write};
    use Resource::{Key, Mesh, Operator};
    let trial = [
        Rule::prefix(Key, "shop/", Write),
        Rule::prefix(Key, "shop/payments/", Deny),
        Rule::prefix(Key, "shop/prices/", Read),
        Rule::prefix(Key, "shop/stock/", Write),
        Rule::prefix(Key, "shop/stock/", Deny),
        Rule::prefix(Operator, "", Write),
        Rule::prefix(Mesh, "", Deny),
    ];
    let trial = trial.map(|rule| (rule, Text::from("trial")));
    for (before, resource, name, expected) in [
        (Deny, Key, "shop/cart", Write),
        (Deny, Key, "shop/payments/key", Deny),
        (Read, Key, "shop/payments/key", Read),
        (Write, Key, "shop/payments/key", Write),
        (Deny, Key, "shop/prices/tea", Read),
        (Deny, Key, "shop/stock/tea", Deny),
        (Deny, Mesh, "", Deny),
    ] {
        let partial = PartlyEnforced::new(&[Rule::prefix(Key, "", before)], &trial, Deny);
        let access = partial.policy().access(resource, name.as_bytes());
        assert_eq!(access, expected, "{name} with {before:?} before");
    }
}

#[test]
fn a_denial_alone_grants_nothing() {
    for kind in Resource::ALL {
        assert!(!denying(kind, Access::Deny, true).allows(kind, b"", Access::Read));
    }
    assert!(!denying(Resource::Acl, Access::Write, true).is_management());
}

#[test]
fn rules_for_nodes_are_reported_only_in_version_8() {
    for version_8 in [false, true] {
        let permissions = denying(Resource::Node, Access::Write, version_8);
        let (allowed, reported) =
            observe(&permissions, |it| it.allows(Resource::Node, b"n", Access::Read));
        assert_eq!((allowed, reported.len()), (true, usize::from(version_8)));
    }
}

#[test]
fn a_cached_list_of_services_is_reported_each_time() {
    let list = ServiceTags::from(vec![("web".into(), Vec::new())]);
    let permissions = denying(Resource::Service, Access::Write, true);
    for mut copy in [list.clone(), list] {
        let ((), reported) = observe(&permissions, |it| copy.filter(it));
        assert_eq!((copy.len(), reported.len()), (1, 1));
    }
}
