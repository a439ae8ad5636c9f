//! The table of configuration keys, with the type and effect of each.
//! Decoding, merging and the "no effect" warning are all driven by this table.

/// The JSON type of a key's value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Shape {
    /// A JSON string.
    Text,
    /// A JSON number without a fraction.
    Int,
    /// A JSON number that may have a fraction.
    Float,
    /// `true` or `false`.
    Bool,
    /// A JSON string in Go's duration syntax.
    Duration,
    /// A list of strings.
    List,
    /// An object of strings.
    Map,
    /// An object of durations.
    DurationMap,
    /// A list of service, check, watch or replication definitions, whose fields are decoded separately.
    Definitions,
    /// One such object; it is added to the list that [`Key::into`] names.
    Definition,
    /// Any value; its type is not checked.
    Any,
}

/// The effect of a key in this implementation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Effect {
    /// The key works as documented.
    Supported,
    /// The key is validated but has no effect; the agent logs a warning.
    Unimplemented,
    /// The key belongs to another release or a discontinued service; the agent logs that it is ignored.
    Ignored,
    /// The key belongs to later releases. A value that enables the feature is rejected rather than silently ignored.
    Refused,
    /// The key controls a feature that this agent does not have, and is accepted silently.
    NoOp,
}

/// A configuration key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Key {
    /// The dotted path, such as `ports.http`.
    pub path: &'static str,
    /// The type of the value.
    pub shape: Shape,
    /// The effect of setting the key.
    pub effect: Effect,
    /// For an alias, the canonical key that it sets or appends an element to.
    pub into: Option<&'static str>,
}

const fn key(path: &'static str, shape: Shape, effect: Effect) -> Key {
    Key { path, shape, effect, into: None }
}

const fn alias(path: &'static str, shape: Shape, effect: Effect, into: &'static str) -> Key {
    Key { path, shape, effect, into: Some(into) }
}

use Effect::{Ignored, NoOp, Refused, Supported, Unimplemented};
use Shape::{Any, Bool, Definition, Definitions, DurationMap, Int, List, Map, Text};

/// The keys, by subject.
pub const KEYS: &[Key] = &[
    // identity and role
    key("server", Bool, Supported),
    key("bootstrap", Bool, Supported),
    key("bootstrap_expect", Int, Supported),
    key("datacenter", Text, Supported),
    key("data_dir", Text, Supported),
    key("node_name", Text, Supported),
    key("node_id", Text, Supported),
    key("node_meta", Map, Supported),
    key("domain", Text, Supported),
    key("protocol", Int, Supported),
    key("pid_file", Text, Supported),
    key("performance.raft_multiplier", Int, Supported),
    key("compatible_version", Text, Supported),
    key("autopilot.cleanup_dead_servers", Bool, Supported),
    key("autopilot.last_contact_threshold", Shape::Duration, Supported),
    key("autopilot.max_trailing_logs", Int, Supported),
    key("autopilot.min_quorum", Int, Supported),
    key("autopilot.server_stabilization_time", Shape::Duration, Supported),
    // logging and diagnostics
    key("log_level", Text, Supported),
    key("log_json", Bool, Supported),
    key("log_file", Text, Supported),
    key("log_rotate_bytes", Int, Supported),
    key("log_rotate_duration", Shape::Duration, Supported),
    key("log_rotate_max_files", Int, Supported),
    key("enable_syslog", Bool, Supported),
    key("syslog_facility", Text, Supported),
    key("enable_debug", Bool, Unimplemented),
    key("disable_update_check", Bool, NoOp),
    key("disable_anonymous_signature", Bool, NoOp),
    // shutdown
    key("leave_on_terminate", Bool, Supported),
    key("skip_leave_on_interrupt", Bool, Supported),
    // addresses and ports
    key("bind_addr", Text, Supported),
    key("serf_lan_bind", Text, Supported),
    key("serf_wan_bind", Text, Supported),
    key("advertise_addr", Text, Supported),
    key("advertise_addr_wan", Text, Supported),
    key("advertise_addr_ipv4", Text, Supported),
    key("advertise_addr_ipv6", Text, Supported),
    key("advertise_addr_wan_ipv4", Text, Supported),
    key("advertise_addr_wan_ipv6", Text, Supported),
    key("tagged_addresses", Map, Supported),
    key("advertise_addrs.serf_lan", Text, Supported),
    key("advertise_addrs.serf_wan", Text, Supported),
    key("advertise_addrs.rpc", Text, Supported),
    key("client_addr", Text, Supported),
    key("addresses.dns", Text, Supported),
    key("addresses.http", Text, Supported),
    key("addresses.https", Text, Supported),
    key("addresses.rpc", Text, Ignored),
    key("unix_sockets.user", Text, Supported),
    key("unix_sockets.group", Text, Supported),
    key("unix_sockets.mode", Text, Supported),
    key("ports.dns", Int, Supported),
    key("ports.http", Int, Supported),
    key("ports.https", Int, Supported),
    key("ports.rpc", Int, Ignored),
    key("ports.serf_lan", Int, Supported),
    key("ports.serf_wan", Int, Supported),
    key("ports.server", Int, Supported),
    key("translate_wan_addrs", Bool, Supported),
    // HTTP
    key("http_api_response_headers", Map, Supported),
    key("http_config.max_connections", Int, Supported),
    key("http_config.block_endpoints", List, Supported),
    key("http_config.allow_write_http_from", List, Supported),
    alias("allow_write_http_from", List, Supported, "http_config.allow_write_http_from"),
    key("limits.http_max_conns_per_client", Int, Supported),
    key("limits.kv_max_value_size", Int, Supported),
    key("limits.txn_max_req_len", Int, Supported),
    key("default_query_time", Shape::Duration, Supported),
    key("max_query_time", Shape::Duration, Supported),
    key("discovery_max_stale", Shape::Duration, Supported),
    key("ui", Bool, Supported),
    key("ui_dir", Text, Supported),
    // sessions, coordinates, remote execution
    key("session_ttl_min", Shape::Duration, Supported),
    key("disable_coordinates", Bool, Supported),
    key("disable_remote_exec", Bool, Supported),
    // replication of keys
    key("kv_replication", Definitions, Supported),
    // access control
    key("acl_datacenter", Text, Supported),
    key("acl_default_policy", Text, Supported),
    key("acl_down_policy", Text, Supported),
    key("acl_ttl", Shape::Duration, Supported),
    key("acl_token", Text, Supported),
    key("acl_master_token", Text, Supported),
    key("acl_replication_token", Text, Supported),
    key("acl_agent_token", Text, Supported),
    key("acl_agent_master_token", Text, Supported),
    key("acl_enforce_version_8", Bool, Supported),
    key("acl.enabled", Bool, Supported),
    key("primary_datacenter", Text, Supported),
    alias("acl.default_policy", Text, Supported, "acl_default_policy"),
    alias("acl.down_policy", Text, Supported, "acl_down_policy"),
    alias("acl.token_ttl", Shape::Duration, Supported, "acl_ttl"),
    key("acl.policy_ttl", Shape::Duration, Supported),
    key("acl.role_ttl", Shape::Duration, Supported),
    alias("acl.tokens.initial_management", Text, Supported, "acl_master_token"),
    alias("acl.tokens.master", Text, Supported, "acl_master_token"),
    alias("acl.tokens.default", Text, Supported, "acl_token"),
    alias("acl.tokens.agent", Text, Supported, "acl_agent_token"),
    alias("acl.tokens.agent_recovery", Text, Supported, "acl_agent_master_token"),
    alias("acl.tokens.agent_master", Text, Supported, "acl_agent_master_token"),
    alias("acl.tokens.replication", Text, Supported, "acl_replication_token"),
    key("acl.enable_key_list_policy", Bool, Supported),
    alias("acl_enable_key_list_policy", Bool, Supported, "acl.enable_key_list_policy"),
    key("acl.tokens.dns", Text, Supported),
    key("acl.tokens.config_file_service_registration", Text, Supported),
    key("acl.enable_token_persistence", Bool, Supported),
    key("acl.enable_token_replication", Any, Ignored),
    key("acl.disabled_ttl", Any, Ignored),
    key("acl.tokens.managed_service_provider", Any, Refused),
    // joining
    key("start_join", List, Supported),
    key("start_join_wan", List, Supported),
    key("retry_join", List, Supported),
    key("retry_join_wan", List, Supported),
    key("retry_interval", Shape::Duration, Supported),
    key("retry_interval_wan", Shape::Duration, Supported),
    key("retry_max", Int, Supported),
    key("retry_max_wan", Int, Supported),
    key("retry_join_ec2.region", Text, Supported),
    key("retry_join_ec2.tag_key", Text, Supported),
    key("retry_join_ec2.tag_value", Text, Supported),
    key("retry_join_ec2.addr_type", Text, Supported),
    key("retry_join_ec2.access_key_id", Text, Supported),
    key("retry_join_ec2.secret_access_key", Text, Supported),
    key("retry_join_gce.project_name", Text, Supported),
    key("retry_join_gce.zone_pattern", Text, Supported),
    key("retry_join_gce.tag_value", Text, Supported),
    key("retry_join_gce.credentials_file", Text, Supported),
    key("rejoin_after_leave", Bool, Supported),
    key("reconnect_timeout", Shape::Duration, Supported),
    key("reconnect_timeout_wan", Shape::Duration, Supported),
    key("encrypt", Text, Supported),
    key("disable_keyring_file", Bool, Supported),
    key("gossip_lan.gossip_interval", Shape::Duration, Supported),
    key("gossip_lan.gossip_nodes", Int, Supported),
    key("gossip_lan.probe_interval", Shape::Duration, Supported),
    key("gossip_lan.probe_timeout", Shape::Duration, Supported),
    key("gossip_lan.retransmit_mult", Int, Supported),
    key("gossip_lan.suspicion_mult", Int, Supported),
    key("gossip_wan.gossip_interval", Shape::Duration, Supported),
    key("gossip_wan.gossip_nodes", Int, Supported),
    key("gossip_wan.probe_interval", Shape::Duration, Supported),
    key("gossip_wan.probe_timeout", Shape::Duration, Supported),
    key("gossip_wan.retransmit_mult", Int, Supported),
    key("gossip_wan.suspicion_mult", Int, Supported),
    // TLS
    key("ca_file", Text, Supported),
    key("cert_file", Text, Supported),
    key("key_file", Text, Supported),
    key("server_name", Text, Supported),
    key("verify_incoming", Bool, Supported),
    key("verify_outgoing", Bool, Supported),
    key("verify_server_hostname", Bool, Supported),
    key("tls_min_version", Text, Supported),
    key("ca_path", Text, Supported),
    key("verify_incoming_rpc", Bool, Supported),
    key("verify_incoming_https", Bool, Supported),
    key("tls.defaults.ca_file", Text, Supported),
    key("tls.defaults.ca_path", Text, Supported),
    key("tls.defaults.cert_file", Text, Supported),
    key("tls.defaults.key_file", Text, Supported),
    key("tls.defaults.tls_min_version", Text, Supported),
    key("tls.defaults.verify_incoming", Bool, Supported),
    key("tls.defaults.verify_outgoing", Bool, Supported),
    key("tls.defaults.verify_server_hostname", Bool, Supported),
    key("tls.defaults.tls_cipher_suites", Any, Refused),
    key("tls.internal_rpc.ca_file", Text, Supported),
    key("tls.internal_rpc.ca_path", Text, Supported),
    key("tls.internal_rpc.cert_file", Text, Supported),
    key("tls.internal_rpc.key_file", Text, Supported),
    key("tls.internal_rpc.tls_min_version", Text, Supported),
    key("tls.internal_rpc.verify_incoming", Bool, Supported),
    key("tls.internal_rpc.verify_outgoing", Bool, Supported),
    key("tls.internal_rpc.verify_server_hostname", Bool, Supported),
    key("tls.internal_rpc.tls_cipher_suites", Any, Refused),
    key("tls.https.ca_file", Text, Supported),
    key("tls.https.ca_path", Text, Supported),
    key("tls.https.cert_file", Text, Supported),
    key("tls.https.key_file", Text, Supported),
    key("tls.https.tls_min_version", Text, Supported),
    key("tls.https.verify_incoming", Bool, Supported),
    key("tls.https.verify_outgoing", Any, Ignored),
    key("tls.https.tls_cipher_suites", Any, Refused),
    key("tls.grpc", Any, Ignored),
    // DNS
    key("recursors", List, Supported),
    alias("recursor", Text, Supported, "recursors"),
    key("dns_config.allow_stale", Bool, Supported),
    key("dns_config.max_stale", Shape::Duration, Supported),
    key("dns_config.node_ttl", Shape::Duration, Supported),
    key("dns_config.service_ttl", DurationMap, Supported),
    key("dns_config.enable_truncate", Bool, Supported),
    key("dns_config.udp_answer_limit", Int, Supported),
    key("dns_config.only_passing", Bool, Supported),
    key("dns_config.disable_compression", Bool, Supported),
    key("dns_config.recursor_timeout", Shape::Duration, Supported),
    key("dns_config.recursor_strategy", Text, Supported),
    key("dns_config.a_record_limit", Int, Supported),
    key("dns_config.soa.refresh", Int, Supported),
    key("dns_config.soa.retry", Int, Supported),
    key("dns_config.soa.expire", Int, Supported),
    key("dns_config.soa.min_ttl", Int, Supported),
    key("alt_domain", Text, Supported),
    // services, checks, watches
    key("services", Definitions, Supported),
    alias("service", Definition, Supported, "services"),
    key("checks", Definitions, Supported),
    alias("check", Definition, Supported, "checks"),
    key("check_update_interval", Shape::Duration, Supported),
    key("enable_script_checks", Bool, Supported),
    key("enable_local_script_checks", Bool, Supported),
    key("enable_link_local_checks", Bool, Supported),
    key("check_output_max_size", Int, Supported),
    key("follow_redirects", Bool, Supported),
    key("watches", Definitions, Supported),
    // telemetry
    key("telemetry.statsite_address", Text, Supported),
    key("telemetry.statsd_address", Text, Supported),
    key("telemetry.statsite_prefix", Text, Supported),
    key("telemetry.disable_hostname", Bool, Supported),
    key("telemetry.single_prefix", Bool, Supported),
    key("telemetry.dogstatsd_addr", Text, Supported),
    key("telemetry.dogstatsd_tags", List, Supported),
    key("telemetry.prefix_filter", List, Supported),
    key("telemetry.filter_default", Bool, Supported),
    key("telemetry.otlp_endpoint", Text, Supported),
    key("telemetry.otlp_headers", Map, Supported),
    key("telemetry.trace_sample_ratio", Shape::Float, Supported),
    key("telemetry.circonus_api_token", Text, Ignored),
    key("telemetry.circonus_api_app", Text, Ignored),
    key("telemetry.circonus_api_url", Text, Ignored),
    key("telemetry.circonus_submission_interval", Text, Ignored),
    key("telemetry.circonus_submission_url", Text, Ignored),
    key("telemetry.circonus_check_id", Text, Ignored),
    key("telemetry.circonus_check_force_metric_activation", Text, Ignored),
    key("telemetry.circonus_check_instance_id", Text, Ignored),
    key("telemetry.circonus_check_search_tag", Text, Ignored),
    key("telemetry.circonus_check_display_name", Text, Ignored),
    key("telemetry.circonus_check_tags", Text, Ignored),
    key("telemetry.circonus_broker_id", Text, Ignored),
    key("telemetry.circonus_broker_select_tag", Text, Ignored),
    alias("statsite_addr", Text, Supported, "telemetry.statsite_address"),
    alias("statsd_addr", Text, Supported, "telemetry.statsd_address"),
    alias("statsite_prefix", Text, Supported, "telemetry.statsite_prefix"),
    alias("dogstatsd_addr", Text, Supported, "telemetry.dogstatsd_addr"),
    alias("dogstatsd_tags", List, Supported, "telemetry.dogstatsd_tags"),
    // other releases and discontinued services
    key("snapshot_agent", Any, Ignored),
    key("atlas_infrastructure", Any, Ignored),
    key("atlas_token", Any, Ignored),
    key("atlas_acl_token", Any, Ignored),
    key("atlas_join", Any, Ignored),
    key("atlas_endpoint", Any, Ignored),
    key("reap", Any, Ignored),
    // later releases: aliases
    alias("http_config.response_headers", Map, Supported, "http_api_response_headers"),
    alias("serf_lan", Text, Supported, "serf_lan_bind"),
    alias("serf_wan", Text, Supported, "serf_wan_bind"),
    alias("telemetry.metrics_prefix", Text, Supported, "telemetry.statsite_prefix"),
    alias("ui_config.dir", Text, Supported, "ui_dir"),
    alias("ui_config.enabled", Bool, Supported, "ui"),
    // later releases: features that would change the agent's behaviour
    key("audit", Any, Refused),
    key("auto_config", Any, Refused),
    key("auto_encrypt", Any, Refused),
    key("enable_agent_tls_for_checks", Any, Refused),
    key("encrypt_verify_incoming", Any, Refused),
    key("encrypt_verify_outgoing", Any, Refused),
    key("non_voting_server", Any, Refused),
    key("partition", Any, Refused),
    key("read_replica", Any, Refused),
    key("segment", Any, Refused),
    key("segments", Any, Refused),
    key("serf_lan_allowed_cidrs", Any, Refused),
    key("serf_wan_allowed_cidrs", Any, Refused),
    key("tls_cipher_suites", Any, Refused),
    // later releases: safe to ignore
    key("addresses.grpc", Any, Ignored),
    key("addresses.grpc_tls", Any, Ignored),
    key("advertise_reconnect_timeout", Any, Ignored),
    key("auto_reload_config", Any, Ignored),
    key("autopilot.disable_upgrade_migration", Any, Ignored),
    key("autopilot.redundancy_zone_tag", Any, Ignored),
    key("autopilot.upgrade_version_tag", Any, Ignored),
    key("cache", Any, Ignored),
    key("cloud", Any, Ignored),
    key("config_entries", Any, Ignored),
    key("connect", Any, Ignored),
    key("default_intention_policy", Any, Ignored),
    key("disable_host_node_id", Any, Ignored),
    key("disable_http_unprintable_char_filter", Any, Ignored),
    key("discard_check_output", Any, Ignored),
    key("dns_config.cache_max_age", Any, Ignored),
    key("dns_config.enable_additional_node_meta_txt", Any, Ignored),
    key("dns_config.prefer_namespace", Any, Ignored),
    key("dns_config.use_cache", Any, Ignored),
    key("enable_acl_replication", Any, Ignored),
    key("enable_central_service_config", Any, Ignored),
    key("experiments", Any, Ignored),
    key("http_config.max_header_bytes", Any, Ignored),
    key("http_config.use_cache", Any, Ignored),
    key("license_path", Any, Ignored),
    key("limits.https_handshake_timeout", Any, Ignored),
    key("limits.request_limits", Any, Ignored),
    key("limits.rpc_client_timeout", Any, Ignored),
    key("limits.rpc_handshake_timeout", Any, Ignored),
    key("limits.rpc_max_burst", Any, Ignored),
    key("limits.rpc_max_conns_per_client", Any, Ignored),
    key("limits.rpc_rate", Any, Ignored),
    key("locality", Any, Ignored),
    key("peering", Any, Ignored),
    key("performance.grpc_keepalive_interval", Any, Ignored),
    key("performance.grpc_keepalive_timeout", Any, Ignored),
    key("performance.leave_drain_time", Any, Ignored),
    key("performance.rpc_hold_timeout", Any, Ignored),
    key("ports.expose_max_port", Any, Ignored),
    key("ports.expose_min_port", Any, Ignored),
    key("ports.grpc", Any, Ignored),
    key("ports.grpc_tls", Any, Ignored),
    key("ports.proxy_max_port", Any, Ignored),
    key("ports.proxy_min_port", Any, Ignored),
    key("ports.sidecar_max_port", Any, Ignored),
    key("ports.sidecar_min_port", Any, Ignored),
    key("primary_gateways", Any, Ignored),
    key("primary_gateways_interval", Any, Ignored),
    key("raft_logstore", Any, Ignored),
    key("raft_boltdb", Any, Ignored),
    key("raft_prevote_disabled", Any, Ignored),
    key("raft_protocol", Any, Ignored),
    key("raft_snapshot_interval", Any, Ignored),
    key("raft_snapshot_threshold", Any, Ignored),
    key("raft_trailing_logs", Any, Ignored),
    key("reporting", Any, Ignored),
    key("rpc", Any, Ignored),
    key("server_rejoin_age_max", Any, Ignored),
    key("telemetry.disable_compat_1.9", Any, Ignored),
    key("telemetry.disable_per_tenancy_usage_metrics", Any, Ignored),
    key("telemetry.enable_host_metrics", Any, Ignored),
    key("telemetry.prometheus_retention_time", Any, Ignored),
    key("telemetry.retry_failed_connection", Any, Ignored),
    key("tls_prefer_server_cipher_suites", Any, Ignored),
    key("ui_config.content_path", Any, Ignored),
    key("ui_config.dashboard_url_templates", Any, Ignored),
    key("ui_config.metrics_provider", Any, Ignored),
    key("ui_config.metrics_provider_files", Any, Ignored),
    key("ui_config.metrics_provider_options_json", Any, Ignored),
    key("ui_config.metrics_proxy", Any, Ignored),
    key("ui_content_path", Any, Ignored),
    key("use_streaming_backend", Any, Ignored),
    key("xds", Any, Ignored),
];

/// Finds a key by its exact path.
pub fn find(path: &str) -> Option<&'static Key> {
    KEYS.iter().find(|key| key.path == path)
}

/// Finds a key by its path, preferring an exact match to a case-insensitive one.
pub fn find_spelled(path: &str) -> Option<&'static Key> {
    find(path).or_else(|| KEYS.iter().find(|key| key.path.eq_ignore_ascii_case(path)))
}

/// Finds a group by name, ignoring case: `ports` for `Ports`.
pub fn find_group(name: &str) -> Option<&'static str> {
    groups().find(|group| group.eq_ignore_ascii_case(name))
}

/// Returns the paths of the groups, such as `acl` and `acl.tokens`, with repetitions.
pub fn groups() -> impl Iterator<Item = &'static str> {
    KEYS.iter().flat_map(|key| {
        let parts = key.path.match_indices('.').map(|(at, _)| key.path.split_at(at));
        // The dot in `disable_compat_1.9` is part of the name.
        parts.filter(|(_, rest)| rest[1..].starts_with(char::is_alphabetic)).map(|(group, _)| group)
    })
}

/// Formats a path for error messages. The original uses its Go field names for two groups.
pub fn shown(path: &str) -> String {
    match path.split_once('.') {
        Some(("ports", name)) => format!("Ports.{name}"),
        Some(("addresses", name)) => format!("Addresses.{name}"),
        _ => path.to_owned(),
    }
}

/// Formats a path for errors about durations: `retry_interval` becomes `RetryInterval`.
pub fn shown_duration(path: &str) -> String {
    let name = path.rsplit('.').next().unwrap_or(path);
    name.split('_')
        .map(|word| match word {
            "acl" | "ttl" => word.to_uppercase(),
            "wan" => "Wan".to_owned(),
            _ => {
                let mut letters = word.chars();
                letters
                    .next()
                    .map_or_else(String::new, |first| first.to_uppercase().chain(letters).collect())
            }
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_list_is_consistent() {
        for (position, key) in KEYS.iter().enumerate() {
            assert!(!KEYS[..position].iter().any(|other| other.path == key.path), "{}", key.path);
            if let Some(into) = key.into {
                let target = find(into).unwrap();
                assert!(target.into.is_none(), "{}", key.path);
                assert_eq!(target.effect, key.effect, "{}", key.path);
            }
            assert_eq!(find_group(key.path), None);
        }
    }

    #[test]
    fn names_in_messages() {
        assert_eq!(shown("ports.http"), "Ports.http");
        assert_eq!(shown("dns_config.only_passing"), "dns_config.only_passing");
        assert_eq!(shown_duration("retry_interval_wan"), "RetryIntervalWan");
        assert_eq!(shown_duration("acl_ttl"), "ACLTTL");
        assert_eq!(shown_duration("dns_config.max_stale"), "MaxStale");
    }
}
