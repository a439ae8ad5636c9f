//! Warnings about switches that are `false` while another setting turns them on.
//!
//! The protection stays on in these cases: following the `false` would open an agent at its upgrade.

use crate::field::Bool;
use crate::keys::Values;

pub(super) fn warn(values: &Values<'_>, dev: bool, warnings: &mut Vec<String>) {
    for (switch, other) in switches(values, dev) {
        warnings.push(format!("{switch} = false has no effect, because {other} is set"));
    }
}

/// Returns each switch whose `false` has no effect, and the setting that overrules it.
pub(crate) fn switches(values: &Values<'_>, dev: bool) -> Vec<(&'static str, &'static str)> {
    let on = |other: Bool<'_>| other.get().then_some(other.path);
    // Each switch, and what overrules its `false`.
    let switches = [
        (values.acl_enabled, values.acl_datacenter.given().map(|_| values.acl_datacenter.path)),
        (values.acl_enforce_version_8, on(values.acl_enabled)),
        (values.verify_outgoing, on(values.verify_server_hostname)),
        (values.tls_defaults_verify_outgoing, on(values.tls_defaults_verify_server_hostname)),
        (
            values.tls_internal_rpc_verify_outgoing,
            on(values.tls_internal_rpc_verify_server_hostname),
        ),
        (values.server, dev.then_some("-dev")),
    ];
    let overruled = switches.into_iter().filter(|(switch, _)| switch.given() == Some(false));
    overruled.filter_map(|(switch, other)| Some((switch.path, other?))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::decode;

    #[test]
    fn a_false_without_effect_is_reported() {
        let text =
            br#"{"acl": {"enabled": false}, "acl_datacenter": "a", "verify_outgoing": false}"#;
        let mut warnings = Vec::new();
        warn(&Values::new(&[&decode(text).unwrap()]), true, &mut warnings);
        assert_eq!(warnings, ["acl.enabled = false has no effect, because acl_datacenter is set"]);
    }
}
