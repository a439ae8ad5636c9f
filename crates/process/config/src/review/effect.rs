//! Tells why a valid key has no effect: by its declaration, by a value that overrides it, or by other settings.

use std::collections::BTreeMap;

use crate::document::decoder::Accepted;
use crate::key::Effect;
use crate::keys::{KEYS, Values};
use crate::settings::{self, Listener};
use crate::{Document, Settings, merge};

/// For keys that the merged configuration sets, why other settings leave them without effect.
pub(super) type Reasons = BTreeMap<&'static str, String>;

/// Returns why a key of a file has no effect; `None` if it has one. `merged` has the values of all files.
pub(super) fn reason(accepted: &Accepted, merged: &Document, reasons: &Reasons) -> Option<String> {
    let path = accepted.key.into.unwrap_or(accepted.key.path);
    let key = KEYS.find(path)?;
    let reason = match (key.effect, &accepted.value) {
        (Effect::Unimplemented | Effect::Ignored | Effect::NoOp, _) => without_links(key.text),
        (Effect::Refused, _) => "this value requests nothing".to_owned(),
        (Effect::Supported, Some(value)) if merged.get(path).is_some_and(|it| it != value) => {
            format!("another value of {path} takes precedence")
        }
        (Effect::Supported, Some(value))
            if !value.is_boolean()
                && merge::is_silent(path, value)
                && !key.is_disabled_by(value) =>
        {
            "zero and empty values mean the default".to_owned()
        }
        (Effect::Supported, _) => reasons.get(path)?.clone(),
    };
    let separator = if reason.is_empty() { "" } else { ": " };
    Some(format!("has no effect{separator}{reason}"))
}

/// Reduces the links in a text of the manual to their labels.
fn without_links(text: &str) -> String {
    let mut parts = text.split("](");
    let first = parts.next().unwrap_or_default();
    let others = parts.map(|part| part.split_once(')').map_or(part, |(_, rest)| rest));
    String::from_iter([first].into_iter().chain(others)).replace(['[', '`'], "")
}

pub(super) fn reasons(document: &Document, settings: Option<&Settings>) -> Reasons {
    let (values, mut reasons) = (Values::new(&[document]), Reasons::new());
    let conditions = settings.into_iter().flat_map(|it| conditions(&values, it));
    for (_, patterns, reason) in conditions.filter(|(holds, ..)| *holds) {
        for (path, _) in document.entries().filter(|(path, _)| matches(patterns, path)) {
            reasons.entry(path).or_insert_with(|| reason.to_owned());
        }
    }
    let has_https = settings.is_some_and(|it| it.tls.https);
    let ttls = [values.acl_ttl, values.acl_policy_ttl, values.acl_role_ttl];
    let longer_ttls = ttls.into_iter().filter_map(|ttl| {
        let shortest = settings?.acl.server.ttl;
        (ttl.given()? > shortest).then_some((ttl.path, "a shorter TTL of ACLs"))
    });
    let overruled = settings::overruled_switches(&values, false).into_iter();
    for (path, other) in overruled.chain(overridden_tls(document, has_https)).chain(longer_ttls) {
        reasons.entry(path).or_insert_with(|| format!("{other} takes precedence"));
    }
    reasons
}

/// Whether a path is among patterns between spaces. A `*` at the end of one stands for any text.
pub(super) fn matches(patterns: &str, path: &str) -> bool {
    patterns.split_whitespace().any(|pattern| match pattern.strip_suffix('*') {
        Some(prefix) => path.starts_with(prefix),
        None => path == pattern,
    })
}

const WAN: &str = "serf_wan_bind advertise_addrs.serf_wan gossip_wan.* start_join_wan retry_join_wan \
    retry_interval_wan reconnect_timeout_wan";

/// The keys that only the servers of the ACL datacenter use.
const ACL_SOURCE: &str = "acl_default_policy acl_master_token acl_ttl acl.policy_ttl acl.role_ttl";

/// A condition, the keys that have no effect while it holds, and the reason.
type Condition = (bool, &'static str, &'static str);

/// Returns all conditions. The first reason for a key is reported.
pub(super) fn conditions(values: &Values<'_>, settings: &Settings) -> Vec<Condition> {
    [
        of_role(values, settings),
        of_listeners(values, settings),
        of_tls(settings),
        of_companions(values, settings),
    ]
    .concat()
}

fn of_role(values: &Values<'_>, settings: &Settings) -> Vec<Condition> {
    const SERVERS: &str = "it acts only on servers";
    let (is_server, acl) = (settings.server.enabled, &settings.acl.server);
    let is_source = acl.datacenter == settings.node.datacenter;
    vec![
        (!is_server, "bootstrap autopilot.* performance.raft_multiplier session_ttl_min", SERVERS),
        (!is_server, "history.* limits.max_state_bytes", SERVERS),
        (!is_server, "ports.server ports.serf_wan advertise_addrs.rpc", SERVERS),
        (
            !is_server,
            "acl_replication_token acl.enable_key_list_policy acl.allow_open_ports",
            SERVERS,
        ),
        (!is_server, ACL_SOURCE, SERVERS),
        (!is_server, WAN, SERVERS),
        (is_server, "advertise_reconnect_timeout", "it acts only on client agents"),
        (settings.network.ports.serf_wan == 0, WAN, "the WAN pool is disabled"),
        (true, "retry_max_wan", "a WAN join is retried until it succeeds"),
        (!values.acl_enabled.get(), "primary_datacenter", "acl.enabled is not set"),
        (
            values.acl_enabled.get() && values.primary_datacenter.is_set(),
            "acl_datacenter",
            "primary_datacenter takes precedence",
        ),
        (!acl.is_enabled(), ACL_SOURCE, "ACLs are disabled"),
        (
            !acl.is_enabled()
                && (is_server || !(acl.enforce_version_8 || settings.acl.follows_servers)),
            "acl_replication_token acl.enable_key_list_policy acl_down_policy acl_agent_master_token",
            "ACLs are disabled",
        ),
        (
            !acl.is_enabled() && is_server,
            "acl_enforce_version_8 acl_token acl_agent_token acl.tokens.* acl.enable_token_persistence",
            "ACLs are disabled",
        ),
        (!is_source, ACL_SOURCE, "the value on the servers of the ACL datacenter applies"),
        (is_source, "acl_replication_token", "this is the ACL datacenter"),
    ]
}

fn of_listeners(values: &Values<'_>, settings: &Settings) -> Vec<Condition> {
    let network = &settings.network;
    let (http, https, dns) =
        (!network.http.is_empty(), !network.https.is_empty(), !network.dns.is_empty());
    let listeners = [
        (http, values.addresses_http),
        (https, values.addresses_https),
        (dns, values.addresses_dns),
    ];
    let has_socket =
        network.http.iter().chain(&network.https).any(|it| matches!(it, Listener::Unix(_)));
    vec![
        (!dns, "addresses.dns dns_config.* recursors alt_domain acl.tokens.dns", "DNS is disabled"),
        (!http, "addresses.http", "HTTP is disabled"),
        (!https, "addresses.https tls.https.* verify_incoming_https", "HTTPS is not served"),
        (
            !https && values.ports_https.get() > 0,
            "ports.https",
            "HTTPS needs cert_file and key_file",
        ),
        (
            !http && !https,
            "ui ui_dir http_* limits.* default_query_time max_query_time discovery_max_stale",
            "HTTP and HTTPS are disabled",
        ),
        (
            listeners.iter().all(|(is_enabled, address)| !is_enabled || address.is_set()),
            "client_addr",
            "each listener has its own key in addresses",
        ),
        (!has_socket, "unix_sockets.*", "no address is a Unix socket"),
    ]
}

fn of_tls(settings: &Settings) -> Vec<Condition> {
    let (rpc, https) = (&settings.tls, settings.tls.for_https());
    let calls = rpc.verify_outgoing || rpc.verify_server_hostname;
    let accepts = rpc.server && rpc.cert_file.is_some();
    let verifies_members = calls || (rpc.server && rpc.verify_incoming);
    let verifies_clients = rpc.https && https.verify_incoming;
    // Checks may use the files of calls between members.
    let checks = settings.local.enable_agent_tls_for_checks;
    let is_outdated = matches!(rpc.min_version, tls::MinVersion::Tls10 | tls::MinVersion::Tls11);
    vec![
        (
            !verifies_members && !checks,
            "tls.internal_rpc.ca_*",
            "neither verify_incoming nor verify_outgoing applies",
        ),
        (
            !verifies_members && !checks && !verifies_clients,
            "ca_file ca_path tls.defaults.ca_*",
            "neither verify_incoming nor verify_outgoing applies",
        ),
        (!verifies_clients, "tls.https.ca_*", "verify_incoming is not set for HTTPS"),
        (rpc.ca_file.is_some(), "tls.internal_rpc.ca_path", "ca_file takes precedence"),
        (https.ca_file.is_some(), "tls.https.ca_path", "ca_file takes precedence"),
        (
            rpc.ca_file.is_some() && https.ca_file.is_some(),
            "ca_path tls.defaults.ca_path",
            "ca_file takes precedence",
        ),
        (
            !rpc.server,
            "verify_incoming_rpc tls.internal_rpc.verify_incoming",
            "only servers accept calls",
        ),
        (
            !rpc.server && !rpc.https,
            "verify_incoming tls.defaults.verify_incoming",
            "this agent has no TLS listener",
        ),
        (
            !calls && !accepts && !rpc.https && !checks,
            "cert_file key_file tls_min_version tls.defaults.cert_file tls.defaults.key_file \
             tls.defaults.tls_min_version tls.internal_rpc.cert_file tls.internal_rpc.key_file \
             tls.internal_rpc.tls_min_version",
            "this agent uses no TLS",
        ),
        (!calls, "server_name", "verify_outgoing is not set"),
        (rpc.verify_server_hostname, "server_name", "verify_server_hostname takes precedence"),
        (
            is_outdated,
            "tls_min_version tls.defaults.tls_min_version tls.internal_rpc.tls_min_version",
            "TLS 1.2 is the oldest version",
        ),
    ]
}

/// The conditions of keys that only refine another one.
fn of_companions(values: &Values<'_>, settings: &Settings) -> Vec<Condition> {
    let Settings { gossip, process, .. } = settings;
    let retries = !gossip.lan.retry_join.is_empty()
        || !gossip.lan.providers.is_empty()
        || gossip.discovery.is_some();
    let joins_wan =
        values.start_join_wan.strings().chain(values.retry_join_wan.strings()).count() > 0;
    vec![
        (!retries, "retry_interval retry_max", "no file sets retry_join"),
        (!joins_wan, "retry_interval_wan", "no file sets retry_join_wan"),
        (process.log_file.is_none(), "log_rotate_*", "no file sets log_file"),
        (process.syslog.is_none(), "syslog_facility", "no file sets enable_syslog"),
        (settings.api.ui_dir.is_some(), "ui", "ui_dir takes precedence"),
        (settings.dns.recursors.is_empty(), "dns_config.recursor_*", "no file sets recursors"),
        (
            !values.telemetry_dogstatsd_addr.is_set(),
            "telemetry.dogstatsd_tags",
            "no file sets dogstatsd_addr",
        ),
        (
            values.tagged_addresses.pairs().any(|(tag, _)| matches!(tag, "lan" | "wan")),
            "tagged_addresses",
            "its lan and wan are always the advertised addresses",
        ),
    ]
}

/// Returns the TLS keys that decide for no port, each with a key that overrides it.
fn overridden_tls(document: &Document, has_https: bool) -> Vec<(&'static str, &'static str)> {
    let shared =
        ["ca_file", "ca_path", "cert_file", "key_file", "tls_min_version", "verify_incoming"];
    let mut overridden = Vec::new();
    for name in shared.into_iter().chain(["verify_outgoing", "verify_server_hostname"]) {
        // The keys that are set for a port, the one that decides first.
        let set_for = |group: &str, port: &str| {
            let paths = [
                format!("tls.{group}.{name}"),
                format!("{name}_{port}"),
                format!("tls.defaults.{name}"),
                name.to_owned(),
            ];
            let keys = paths.into_iter().filter_map(|path| Some(KEYS.find(&path)?.path));
            Vec::from_iter(keys.filter(|path| document.get(path).is_some_and(|value| value != "")))
        };
        let mut ports = vec![set_for("internal_rpc", "rpc")];
        ports.extend((has_https && shared.contains(&name)).then(|| set_for("https", "https")));
        for keys in &ports {
            let unused =
                keys.iter().filter(|path| ports.iter().all(|it| it.first() != Some(*path)));
            overridden.extend(unused.map(|path| (*path, keys[0])));
        }
    }
    overridden
}
