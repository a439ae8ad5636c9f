//! Entry points for the fuzz targets.

use model::{Access, Policy};

use crate::{legacy, policy};

/// Parses rules in HCL or JSON, as those of a legacy token and as those of a policy.
///
/// # Panics
/// If a compiled policy disagrees with its rules.
pub fn read_rules(text: &[u8]) {
    legacy_rules(text);
    assert!(wire::hcl::check_line_ends(text).is_ok() || text.contains(&b'\r'));
    if let Ok(parsed) = policy::parse(text) {
        let policy = Policy::merge(parsed.rules.clone(), Access::Write);
        let older = policy.as_prefixes();
        for rule in parsed.rules.iter().filter(|rule| rule.resource.is_named()) {
            assert!(
                older.access(rule.resource, &rule.name) <= policy.access(rule.resource, &rule.name)
            );
        }
    }
}

/// Parses rules and compares the compiled policy with a linear scan of them.
fn legacy_rules(text: &[u8]) {
    let Ok(rules) = legacy::read(text) else {
        return;
    };
    // The comparison is expensive, and more rules would find no more bugs.
    let rules = &rules[..rules.len().min(64)];
    let otherwise = Access::Deny;
    let policy = Policy::new(rules.iter().cloned(), otherwise);
    let of_kind = |kind| rules.iter().filter(move |rule| rule.0 == kind);
    for (kind, name, _) in rules {
        let longer = [name, &b"x"[..]].concat();
        let shorter = &name[..name.len() / 2];
        for name in [name, &longer[..], shorter] {
            // Among equally long prefixes the last wins, as it does in `max_by_key`.
            let longest = of_kind(*kind)
                .filter(|rule| name.starts_with(&rule.1))
                .max_by_key(|rule| rule.1.len());
            let access = longest.map_or(otherwise, |rule| rule.2);
            assert_eq!(policy.access(*kind, name), access);
            for wanted in [Access::Read, Access::Write] {
                let covers = access >= wanted
                    && of_kind(*kind)
                        .filter(|rule| rule.1.starts_with(name))
                        .all(|rule| policy.access(*kind, &rule.1) >= wanted);
                assert_eq!(policy.allows_prefix(*kind, name, wanted), covers);
            }
        }
    }
}
