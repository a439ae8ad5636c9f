//! The DNS interface: domain, recursors and `dns_config`.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use model::GoDuration;
use serde_json::Value;

use super::NodeConfig;
use super::network::parse_ip;
use super::values::Values;
use crate::config::location::{InKey as _, Problem};
use crate::config::reload::Changes;

pub(super) fn read(
    values: Values<'_>,
    node: &NodeConfig,
    token: &str,
    warnings: &mut Vec<String>,
) -> Result<dns::Config, Problem> {
    let default = dns::Config::default();
    // A zero duration selects the default.
    let duration = |path, default| {
        let duration = values.duration(path).filter(|duration| !duration.is_zero());
        duration.unwrap_or(default)
    };
    let udp_answer_limit = match values.int("dns_config.udp_answer_limit").map(usize::try_from) {
        None => default.udp_answer_limit,
        Some(Ok(limit)) => limit,
        Some(Err(_)) => {
            warnings.push(format!(
                "dns_config.udp_answer_limit must be greater than zero; {} is used",
                default.udp_answer_limit
            ));
            default.udp_answer_limit
        }
    };
    Ok(dns::Config {
        domain: domain(values.text("domain").unwrap_or("consul.")).in_key("domain")?,
        datacenter: node.datacenter.as_str().into(),
        node: node.name.as_str().into(),
        token: token.into(),
        recursors: values.strings("recursors").map(recursor).collect::<Result<_, _>>()?,
        recursor_timeout: duration("dns_config.recursor_timeout", default.recursor_timeout),
        allow_stale: values.boolean("dns_config.allow_stale").unwrap_or(default.allow_stale),
        max_stale: duration("dns_config.max_stale", default.max_stale),
        node_ttl: duration("dns_config.node_ttl", default.node_ttl),
        service_ttl: service_ttl(values),
        enable_truncate: values.is_true("dns_config.enable_truncate"),
        udp_answer_limit,
        only_passing: values.is_true("dns_config.only_passing"),
        disable_compression: values.is_true("dns_config.disable_compression"),
        translate_wan_addrs: values.is_true("translate_wan_addrs"),
        ..default
    })
}

pub(super) fn compare(old: &dns::Config, new: &dns::Config, changes: &mut Changes) {
    changes.restart_if("domain", old.domain != new.domain);
    changes.restart_if("recursors", old.recursors != new.recursors);
    changes.restart_if("translate_wan_addrs", old.translate_wan_addrs != new.translate_wan_addrs);
    // All fields but these come from `dns_config`, so a new key of that group needs no line here.
    let masked = dns::Config {
        domain: old.domain.clone(),
        datacenter: old.datacenter.clone(),
        node: old.node.clone(),
        token: old.token.clone(),
        recursors: old.recursors.clone(),
        translate_wan_addrs: old.translate_wan_addrs,
        ..new.clone()
    };
    changes.restart_if("dns_config", *old != masked);
}

fn service_ttl(values: Values<'_>) -> BTreeMap<String, Duration> {
    let ttl = |text| GoDuration::parse(text).map_or(Duration::ZERO, GoDuration::to_std);
    let mut service_ttl = BTreeMap::new();
    for (name, text) in values.map("dns_config.service_ttl") {
        let lower = name.to_lowercase();
        // DNS names are case-insensitive. Of several spellings the lower-case one wins, as the original looks up that one.
        if lower == name {
            service_ttl.insert(lower, ttl(text));
        } else {
            service_ttl.entry(lower).or_insert_with(|| ttl(text));
        }
    }
    service_ttl
}

/// Normalizes a domain to lower case with a trailing dot. The original accepts invalid domains and then resolves nothing.
fn domain(text: &str) -> Result<String, String> {
    const LABEL_MAX: usize = 63;
    const NAME_MAX: usize = 253;
    let labels = text.strip_suffix('.').unwrap_or(text);
    let is_valid = |label: &str| !label.is_empty() && label.len() <= LABEL_MAX;
    if labels.len() > NAME_MAX || !labels.split('.').all(is_valid) {
        return Err(format!("Invalid domain: {text}"));
    }
    Ok(format!("{}.", labels.to_lowercase()))
}

/// Parses the address of an upstream name server. The port defaults to 53.
fn recursor(text: &str) -> Result<SocketAddr, Problem> {
    const PORT: u16 = 53;
    let without_port = parse_ip(text).map(|ip| SocketAddr::new(ip, PORT));
    without_port
        .or_else(|| text.parse().ok())
        .filter(|address| address.port() != 0 && !address.ip().is_unspecified())
        .ok_or_else(|| {
            let problem = Problem::from(format!("Invalid recursor address: {text}"));
            problem.in_element("recursors", &Value::from(text))
        })
}
