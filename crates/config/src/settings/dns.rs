//! The DNS interface: domain, recursors and `dns_config`.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use gocompat::GoDuration;
use serde_json::Value;

use super::NodeConfig;
use super::network::parse_ip;
use super::values::Values;
use crate::location::{InKey as _, Problem};
use crate::reload::Changes;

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
    let domain = domain(values.text("domain").unwrap_or("consul.")).in_key("domain")?;
    Ok(dns::Config {
        alt_domain: values
            .text("alt_domain")
            .map(|text| alt_domain(text, &domain, &node.datacenter))
            .transpose()
            .in_key("alt_domain")?,
        domain,
        soa: soa(values)?,
        a_record_limit: values
            .int_in("dns_config.a_record_limit", 0..=u32::MAX)?
            .map(|limit| limit as usize),
        shuffle_recursors: shuffle_recursors(values)?,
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
    changes.restart_if("alt_domain", old.alt_domain != new.alt_domain);
    changes.restart_if("recursors", old.recursors != new.recursors);
    changes.restart_if("translate_wan_addrs", old.translate_wan_addrs != new.translate_wan_addrs);
    // All fields but these come from `dns_config`, so a new key of that group needs no line here.
    let masked = dns::Config {
        domain: old.domain.clone(),
        alt_domain: old.alt_domain.clone(),
        datacenter: old.datacenter.clone(),
        node: old.node.clone(),
        token: old.token.clone(),
        recursors: old.recursors.clone(),
        translate_wan_addrs: old.translate_wan_addrs,
        ..new.clone()
    };
    changes.restart_if("dns_config", *old != masked);
}

fn soa(values: Values<'_>) -> Result<dns::SoaTimes, Problem> {
    let default = dns::SoaTimes::default();
    let seconds = |path| values.int_in(path, 0..=i32::MAX.unsigned_abs());
    Ok(dns::SoaTimes {
        refresh: seconds("dns_config.soa.refresh")?.unwrap_or(default.refresh),
        retry: seconds("dns_config.soa.retry")?.unwrap_or(default.retry),
        expire: seconds("dns_config.soa.expire")?.unwrap_or(default.expire),
        min_ttl: seconds("dns_config.soa.min_ttl")?.unwrap_or(default.min_ttl),
    })
}

fn shuffle_recursors(values: Values<'_>) -> Result<bool, Problem> {
    const KEY: &str = "dns_config.recursor_strategy";
    match values.text(KEY) {
        None | Some("sequential") => Ok(false),
        Some("random") => Ok(true),
        Some(other) => {
            Err(Problem::of(KEY, format!("{KEY} must be sequential or random, not {other}")))
        }
    }
}

/// Normalizes the second domain, which must not hide names of the first.
fn alt_domain(text: &str, first: &str, datacenter: &str) -> Result<String, String> {
    let second = domain(text)?;
    let hides = |label| format!(".{second}").ends_with(&format!(".{label}.{first}"));
    if ["service", "node", "query", "addr", datacenter].into_iter().any(hides) {
        return Err(format!("alt_domain {text} would hide names of the domain {first}"));
    }
    Ok(second)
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
