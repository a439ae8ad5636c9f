//! Warnings about switches that are `false` while another setting turns them on.
//!
//! The protection stays on in these cases: following the `false` would open an agent at its upgrade.

use super::values::Values;

/// A switch, and the key that overrules its `false`.
const OVERRULED: [(&str, &str); 9] = [
    ("acl.enabled", "acl_datacenter"),
    ("acl_enforce_version_8", "acl.enabled"),
    ("verify_outgoing", "verify_server_hostname"),
    ("verify_incoming_rpc", "verify_incoming"),
    ("verify_incoming_https", "verify_incoming"),
    ("tls.internal_rpc.verify_incoming", "verify_incoming_rpc"),
    ("tls.https.verify_incoming", "verify_incoming_https"),
    ("tls.defaults.verify_outgoing", "tls.defaults.verify_server_hostname"),
    ("tls.internal_rpc.verify_outgoing", "tls.internal_rpc.verify_server_hostname"),
];

pub(super) fn warn(values: Values<'_>, dev: bool, warnings: &mut Vec<String>) {
    let is_set = |key| values.is_true(key) || values.text(key).is_some();
    let overruled = OVERRULED.into_iter().filter(|(_, other)| is_set(*other));
    for (switch, other) in overruled.chain(dev.then_some(("server", "-dev"))) {
        if values.boolean(switch) == Some(false) {
            warnings.push(format!("{switch} = false has no effect, because {other} is set"));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{decode, keys};

    #[test]
    fn a_false_without_effect_is_reported() {
        assert!(
            OVERRULED.iter().all(|(one, other)| keys::find(one).and(keys::find(other)).is_some())
        );
        let text =
            br#"{"acl": {"enabled": false}, "acl_datacenter": "a", "verify_outgoing": false}"#;
        let mut warnings = Vec::new();
        warn(Values(&decode(text).unwrap()), true, &mut warnings);
        assert_eq!(warnings, ["acl.enabled = false has no effect, because acl_datacenter is set"]);
    }
}
