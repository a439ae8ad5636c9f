//! The DNS interface: domain, recursors and `dns_config`.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use gocompat::GoDuration;
use serde_json::Value;

use super::network::parse_ip;
use super::{NodeConfig, Settings};
use crate::field::{Int, List, Text};
use crate::keys::Values;
use crate::location::Problem;

pub(super) fn read(
    values: &Values<'_>,
    node: &NodeConfig,
    token: &str,
    warnings: &mut Vec<String>,
) -> Result<dns::Config, Problem> {
    let default = dns::Config::default();
    let limit = values.dns_config_udp_answer_limit;
    let udp_answer_limit = usize::try_from(limit.get()).unwrap_or_else(|_| {
        let (path, default) = (limit.path, default.udp_answer_limit);
        warnings.push(format!("{path} must be greater than zero; {default} is used"));
        default
    });
    let domain = domain(values.domain)?;
    Ok(dns::Config {
        alt_domain: alt_domain(values.alt_domain, &domain, &node.datacenter)?,
        domain,
        soa: soa(values)?,
        a_record_limit: Some(values.dns_config_a_record_limit.within(0..=u32::MAX)? as usize)
            .filter(|limit| *limit != 0),
        shuffle_recursors: shuffle_recursors(values.dns_config_recursor_strategy)?,
        datacenter: node.datacenter.as_str().into(),
        node: node.name.as_str().into(),
        token: token.into(),
        recursors: recursors(values.recursors)?,
        recursor_timeout: values.dns_config_recursor_timeout.non_zero().get(),
        allow_stale: values.dns_config_allow_stale.get(),
        max_stale: values.dns_config_max_stale.non_zero().get(),
        use_cache: values.dns_config_use_cache.get(),
        cache_max_age: values.dns_config_cache_max_age.non_zero().given(),
        node_ttl: values.dns_config_node_ttl.non_zero().get(),
        service_ttl: service_ttl(values),
        enable_truncate: values.dns_config_enable_truncate.get(),
        udp_answer_limit,
        only_passing: values.dns_config_only_passing.get(),
        disable_compression: values.dns_config_disable_compression.get(),
        translate_wan_addrs: values.translate_wan_addrs.get(),
        additional_node_meta: values.dns_config_enable_additional_node_meta_txt.get(),
        ..default
    })
}

impl Settings {
    /// Returns the DNS settings after a reload, which applies `recursors` and the group `dns_config` of `new`.
    pub fn reloaded_dns(&self, new: &Self) -> dns::Config {
        let old = &self.dns;
        // A new key of the group needs no line here.
        dns::Config {
            domain: old.domain.clone(),
            alt_domain: old.alt_domain.clone(),
            datacenter: old.datacenter.clone(),
            node: old.node.clone(),
            token: old.token.clone(),
            translate_wan_addrs: old.translate_wan_addrs,
            ..new.dns.clone()
        }
    }
}

fn soa(values: &Values<'_>) -> Result<dns::SoaTimes, Problem> {
    let seconds = |field: Int<'_>| field.within(0..=i32::MAX.unsigned_abs());
    Ok(dns::SoaTimes {
        refresh: seconds(values.dns_config_soa_refresh)?,
        retry: seconds(values.dns_config_soa_retry)?,
        expire: seconds(values.dns_config_soa_expire)?,
        min_ttl: seconds(values.dns_config_soa_min_ttl)?,
    })
}

fn shuffle_recursors(strategy: Text<'_>) -> Result<bool, Problem> {
    match strategy.get() {
        "sequential" => Ok(false),
        "random" => Ok(true),
        other => Err(strategy
            .problem(format!("{} must be sequential or random, not {other}", strategy.path))),
    }
}

/// Normalizes the second domain, which must not hide names of the first.
fn alt_domain(field: Text<'_>, first: &str, datacenter: &str) -> Result<Option<String>, Problem> {
    let Some(text) = field.given() else { return Ok(None) };
    let second = domain(field)?;
    let hides = |label| format!(".{second}").ends_with(&format!(".{label}.{first}"));
    if ["service", "node", "query", "addr", datacenter].into_iter().any(hides) {
        return Err(
            field.problem(format!("alt_domain {text} would hide names of the domain {first}"))
        );
    }
    Ok(Some(second))
}

fn service_ttl(values: &Values<'_>) -> BTreeMap<String, Duration> {
    let ttl = |text| GoDuration::parse(text).map_or(Duration::ZERO, GoDuration::to_std);
    let mut service_ttl = BTreeMap::new();
    for (name, text) in values.dns_config_service_ttl.pairs() {
        let lower = name.to_lowercase();
        // DNS names are case-insensitive. Of several spellings the lower-case one wins, as Consul 0.7.1 looks up that one.
        if lower == name {
            service_ttl.insert(lower, ttl(text));
        } else {
            service_ttl.entry(lower).or_insert_with(|| ttl(text));
        }
    }
    service_ttl
}

/// Normalizes a domain to lower case with a trailing dot. Consul 0.7.1 accepts invalid domains and then resolves nothing.
fn domain(field: Text<'_>) -> Result<String, Problem> {
    const LABEL_MAX: usize = 63;
    const NAME_MAX: usize = 253;
    let text = field.get();
    let labels = text.strip_suffix('.').unwrap_or(text);
    let is_valid = |label: &str| !label.is_empty() && label.len() <= LABEL_MAX;
    if labels.len() > NAME_MAX || !labels.split('.').all(is_valid) {
        return Err(field.problem(format!("Invalid domain: {text}")));
    }
    Ok(format!("{}.", labels.to_lowercase()))
}

/// Parses the addresses of upstream name servers. The port defaults to 53.
fn recursors(list: List<'_>) -> Result<Vec<SocketAddr>, Problem> {
    const PORT: u16 = 53;
    let parse = |text: &str| {
        let without_port = parse_ip(text).map(|ip| SocketAddr::new(ip, PORT));
        without_port
            .or_else(|| text.parse().ok())
            .filter(|address| address.port() != 0 && !address.ip().is_unspecified())
            .ok_or_else(|| {
                let problem = Problem::from(format!("Invalid recursor address: {text}"));
                // It may be a name that the resolver doesn't know yet.
                problem.in_element(list.path, &Value::from(text)).transient()
            })
    };
    list.strings().map(parse).collect()
}
