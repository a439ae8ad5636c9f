//! What differs from a current Consul although no key asks for it.
//!
//! The values of that Consul are those of `agent/config/default.go` in release 1.21.4.

use crate::keys::known;
use crate::{Document, Settings};

/// The agents to which a difference matters.
#[derive(Debug, Clone, Copy)]
pub(super) enum Scope {
    All,
    Servers,
    /// Servers outside of the ACL datacenter.
    SecondaryServers,
}

/// The defaults that differ on purpose. `docs/coming-from-consul/differences.md` has the reasons.
pub(super) const DELIBERATE: &[(&str, Scope, &str)] = &[
    (known("follow_redirects"), Scope::All, "HTTP checks follow no redirect to another host"),
    (
        known("enable_link_local_checks"),
        Scope::All,
        "HTTP checks don't connect to link-local addresses or metadata services",
    ),
    (
        known("http_config.max_header_bytes"),
        Scope::All,
        "the head of a request may have 64 KiB instead of 1 MiB",
    ),
    (known("disable_kv_key_validation"), Scope::All, "keys are not validated as in Consul 1.22"),
    (
        known("disable_http_unprintable_char_filter"),
        Scope::All,
        "paths may have unprintable characters",
    ),
    (
        known("gossip_lan.probe_interval"),
        Scope::All,
        "with fewer than 16 members, probes run at double speed",
    ),
    (
        known("telemetry.disable_hostname"),
        Scope::All,
        "gauges in /v1/agent/metrics have no host name in their names",
    ),
    (
        known("server_rejoin_age_max"),
        Scope::Servers,
        "a server may return after any time, instead of 7 days",
    ),
    (
        known("limits.rpc_max_conns_per_client"),
        Scope::Servers,
        "connections to a server are not limited to 100 for each address",
    ),
    (
        known("acl.enable_token_replication"),
        Scope::SecondaryServers,
        "a replication token also replicates tokens, not only policies and roles",
    ),
];

/// Describes the differences. `settings` is missing if the configuration is invalid.
pub(super) fn differences(document: &Document, settings: Option<&Settings>) -> Vec<String> {
    let is_unset = |path: &str| document.get(path).is_none();
    let applies = |scope| match (scope, settings) {
        (Scope::All, _) | (_, None) => true,
        (Scope::Servers, Some(it)) => it.server.enabled,
        (Scope::SecondaryServers, Some(it)) => {
            let acl = &it.acl.server;
            it.server.enabled && acl.is_enabled() && acl.datacenter != it.node.datacenter
        }
    };
    let deliberate = DELIBERATE.iter().filter(|(path, scope, _)| is_unset(path) && applies(*scope));
    deliberate.map(|(path, _, text)| format!("{path}: {text}")).collect()
}
