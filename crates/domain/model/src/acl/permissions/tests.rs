use super::*;
use crate::Text;

fn policy(rules: &[(&str, Access)], default_access: Access) -> Policy {
    let rules = rules.iter().map(|(name, access)| (Resource::Key, Text::from(*name), *access));
    Policy::new(rules, default_access)
}

#[test]
fn longest_prefix_decides() {
    use Access::{Deny, Read, Write};
    let rules =
        [("", Read), ("a", Deny), ("a/b", Write), ("a/b/c", Deny), ("ab", Write), ("b", Write)];
    let policy = policy(&rules, Deny);
    for (name, expected) in [
        ("", Read),
        ("x", Read),
        ("a", Deny),
        ("a/", Deny),
        ("a/b", Write),
        ("a/b/", Write),
        ("a/b/c/d", Deny),
        ("a/b/d", Write),
        ("a/c", Deny),
        ("abc", Write),
        ("ac", Deny),
        ("b/x", Write),
        ("c", Read),
    ] {
        assert_eq!(policy.access(Resource::Key, name.as_bytes()), expected, "{name}");
    }
    // Names in any order give the same result.
    let permissions = Permissions::limited(policy.clone(), false);
    let names = ["", "a", "a/", "a/b", "a/b/c/d", "a/c", "ab", "abc", "b", "c", "a/b/d", "", "zz"];
    for access in [Deny, Read, Write] {
        let mut allows = permissions.allows_in_order(Resource::Key, access);
        for name in names.map(str::as_bytes) {
            assert_eq!(allows(name), permissions.allows(Resource::Key, name, access));
        }
        let mut allows = permissions.allows_in_order(Resource::Node, access);
        assert!(allows(b"n"), "nodes are unrestricted before version 8");
        let everything = Permissions::unlimited();
        assert!(everything.allows_in_order(Resource::Key, access)(b"a"));
    }
    assert_eq!(policy.access(Resource::Service, b"a/b"), Deny);
    for (prefix, expected) in
        [("", false), ("a/b", false), ("a/b/d", true), ("ab", true), ("b", true), ("a", false)]
    {
        assert_eq!(
            policy.allows_prefix(Resource::Key, prefix.as_bytes(), Write),
            expected,
            "{prefix}"
        );
    }
}

#[test]
fn version_8_rules_are_ignored_before_version_8() {
    let deny = || Policy::new([], Access::Deny);
    let before = Permissions::limited(deny(), false);
    assert!(before.allows(Resource::Node, b"n", Access::Write));
    assert!(!before.allows(Resource::Key, b"k", Access::Read));
    let after = Permissions::limited(deny(), true);
    assert!(!after.allows(Resource::Node, b"n", Access::Write));
    let error = after.require(Resource::Key, b"a\"b", Access::Write).unwrap_err();
    assert_eq!(error.to_string(), "Permission denied: requires write on key \"a\\\"b\"");
    assert!(Permissions::unlimited().require_management().is_ok());
    assert!(after.require_management().is_err());
}
