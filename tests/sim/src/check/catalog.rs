//! Checks that a node's catalog entry matches its agent's local state exactly.

use std::collections::BTreeMap;
use std::sync::Arc;

use model::{Check, NodeServices, SERF_HEALTH, Service, Text, TextMap};

/// The expected catalog entry of a node.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Expected {
    /// The node's address.
    pub address: Text,
    /// Its addresses by kind.
    pub tagged_addresses: Option<TextMap>,
    /// Its metadata.
    pub meta: TextMap,
    /// Its services by id.
    pub services: BTreeMap<Text, Service>,
    /// Its checks by id, without `serfHealth`.
    pub checks: BTreeMap<Text, Check>,
    /// Whether check outputs must match. They need not while their sync may be deferred.
    pub compares_outputs: bool,
    /// Whether the node must have a passing `serfHealth` check.
    pub has_serf_health: bool,
}

/// Describes the first mismatch. `expected` is `None` for a node that has left.
pub fn difference(
    expected: Option<&Expected>,
    node: Option<&NodeServices>,
    checks: &[Arc<Check>],
) -> Option<String> {
    let Some(expected) = expected else {
        let is_gone = node.is_none() && checks.is_empty();
        return (!is_gone)
            .then(|| format!("the node has left, but the catalog has: {node:?} {checks:?}"));
    };
    let Some(found) = node else {
        return Some("the node is missing from the catalog".to_owned());
    };
    let actual = (&found.node.address, &found.node.tagged_addresses, &found.node.meta);
    let wanted = (&expected.address, &expected.tagged_addresses, &expected.meta);
    if actual != wanted {
        return Some(format!("the node is {wanted:?}, but the catalog has {actual:?}"));
    }
    let services = found.services.iter().map(|service| {
        let mut service = Service::clone(service);
        (service.create_index, service.modify_index) = (0, 0);
        (service.id.clone(), service)
    });
    let mut others = BTreeMap::new();
    others.extend(services);
    if let Some(what) = unequal("service", &expected.services, &others) {
        return Some(what);
    }
    let mut others = BTreeMap::new();
    for check in checks {
        let mut check = Check::clone(check);
        (check.create_index, check.modify_index) = (0, 0);
        // The oracle does not predict the type and the service tags, which are derived.
        check.details = None;
        if let Some(wanted) = expected.checks.get(&check.check_id)
            && !expected.compares_outputs
        {
            check.output = wanted.output.clone();
        }
        others.insert(check.check_id.clone(), check);
    }
    let serf_health = others.remove(&Text::from(SERF_HEALTH));
    let is_passing = serf_health.as_ref().map(Check::is_passing);
    if expected.has_serf_health && is_passing != Some(true) {
        return Some(format!("the node is alive, but the catalog has {serf_health:?}"));
    }
    unequal("check", &expected.checks, &others)
}

fn unequal<T: PartialEq + std::fmt::Debug>(
    what: &str,
    wanted: &BTreeMap<Text, T>,
    actual: &BTreeMap<Text, T>,
) -> Option<String> {
    for (id, one) in wanted {
        let other = actual.get(id);
        if other != Some(one) {
            return Some(format!("{what} {id} is {one:?}, but the catalog has {other:?}"));
        }
    }
    let stray = actual.iter().find(|(id, _)| !wanted.contains_key(*id));
    stray.map(|(id, other)| format!("{what} {id} does not exist, but the catalog has {other:?}"))
}

#[cfg(test)]
mod tests {
    use model::Node;

    use super::*;

    fn service(id: &str, port: i64) -> Service {
        Service { id: Text::from(id), port, ..Service::default() }
    }

    fn check(id: &str, status: &str, output: &str) -> Check {
        Check {
            check_id: Text::from(id),
            status: Text::from(status),
            output: Text::from(output),
            ..Check::default()
        }
    }

    fn expected() -> Expected {
        Expected {
            services: [(Text::from("a"), service("a", 1))].into(),
            checks: [(Text::from("c"), check("c", "passing", "x"))].into(),
            compares_outputs: true,
            ..Expected::default()
        }
    }

    fn judge(expected: Option<&Expected>, services: &[Service], checks: &[Check]) -> bool {
        let found = NodeServices {
            node: Arc::new(Node::default()),
            services: services.iter().cloned().map(Arc::new).collect(),
        };
        let checks: Vec<_> = checks.iter().cloned().map(Arc::new).collect();
        difference(expected, Some(&found), &checks).is_none()
    }

    #[test]
    fn the_entry_must_match_exactly() {
        let wanted = expected();
        let (a, c) = ([service("a", 1)], [check("c", "passing", "x")]);
        let matches =
            |services: &[Service], checks: &[Check]| judge(Some(&wanted), services, checks);
        assert!(matches(&a, &c));
        assert!(!matches(&[], &c), "a service is missing");
        assert!(!matches(&[service("a", 2)], &c), "the port differs");
        assert!(!matches(&[a[0].clone(), service("b", 1)], &c), "one too many");
        assert!(!matches(&a, &[]), "a check is missing");
        assert!(!matches(&a, &[check("c", "critical", "x")]));
        assert!(!matches(&a, &[check("c", "passing", "y")]));
        let serf_health = check(SERF_HEALTH, "critical", "");
        assert!(matches(&a, &[c[0].clone(), serf_health.clone()]));
        assert!(difference(Some(&wanted), None, &[]).is_some());

        let later = Expected { compares_outputs: false, ..wanted.clone() };
        assert!(judge(Some(&later), &a, &[check("c", "passing", "y")]));
        let watched = Expected { has_serf_health: true, ..wanted.clone() };
        assert!(!judge(Some(&watched), &a, &c));
        assert!(!judge(Some(&watched), &a, &[c[0].clone(), serf_health]));
        let passing = check(SERF_HEALTH, "passing", "");
        assert!(judge(Some(&watched), &a, &[c[0].clone(), passing]));
    }

    #[test]
    fn a_node_that_left_must_be_absent() {
        assert!(difference(None, None, &[]).is_none());
        assert!(!judge(None, &[], &[]));
    }
}
