//! Gossip pools, joining and gossip encryption.

use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use agent::discover;
use agent::join::{JoinAddress, Retry};
use gossip::Timing;
use serde_json::Value;

use super::gossip_timing;
use super::network::{NetworkConfig, host_port, parse_ip};
use super::values::Values;
use crate::keys;
use crate::location::{InKey as _, Problem};
use crate::reload::Changes;

/// The settings of gossip and of joining a cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GossipConfig {
    /// The LAN pool.
    pub lan: Pool,
    /// The WAN pool, which only servers join.
    pub wan: Pool,
    /// Whether a WAN address, port or join target is set. The doctor then reports a WAN port that can't be opened.
    pub requires_wan: bool,
    /// Cloud discovery of agents to join. It runs with each attempt of `lan.retry_join`.
    pub discovery: Option<discover::Config>,
    /// Whether a restarted agent joins its cluster again although it had left. Default: no.
    pub rejoin_after_leave: bool,
    /// The initial gossip key, used if no keyring exists yet.
    pub encrypt: Option<EncryptKey>,
    /// Whether gossip keys are kept in memory only.
    pub disable_keyring_file: bool,
    /// Whether network coordinates are disabled.
    pub disable_coordinates: bool,
}

/// The configuration of one gossip pool.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Pool {
    /// The bind address. Default: `bind_addr` and the pool's port.
    pub bind: SocketAddr,
    /// The advertised address. Default: the agent's advertised IP address and the pool's port.
    pub advertise: SocketAddr,
    /// Agents to join at startup. The agent exits if none of them responds.
    pub start_join: Vec<JoinAddress>,
    /// Agents to join in the background, with retries.
    pub retry_join: Vec<JoinAddress>,
    /// The provider strings of `retry_join`.
    pub providers: Vec<discover::Config>,
    /// The timing of probes and broadcasts.
    pub timing: Timing,
    /// The retry policy of `retry_join`. Default: every 30 s, without limit.
    pub retry: Retry,
    /// How long to try reconnecting to a failed member before it is reaped, at least 8 h. Default: 72 h.
    pub reconnect_timeout: Duration,
}

/// A gossip encryption key: 16, 24 or 32 bytes in base64.
#[derive(Clone, PartialEq, Eq)]
pub struct EncryptKey(String);

impl EncryptKey {
    fn parse(text: &str) -> Result<Self, String> {
        let bytes = base64_simd::STANDARD
            .decode_to_vec(text)
            .map_err(|_| "Invalid encryption key: it is not base64".to_owned())?;
        if matches!(bytes.len(), 16 | 24 | 32) {
            Ok(Self(text.to_owned()))
        } else {
            Err("Failed to configure keyring: Invalid key: key size must be 16, 24 or 32 bytes"
                .to_owned())
        }
    }

    /// The key, in base64.
    pub fn as_base64(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for EncryptKey {
    /// The key is a secret, so only its presence is shown.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("<hidden>")
    }
}

pub(super) fn read(values: Values<'_>, network: &NetworkConfig) -> Result<GossipConfig, Problem> {
    let NetworkConfig { bind_addr, advertise_addr, advertise_addr_wan, ports, .. } = *network;
    let pool = |keys: &PoolKeys, advertise, port| pool(values, keys, bind_addr, advertise, port);
    if ports.serf_wan == 0 && joins_wan(values) {
        return Err(Problem::of(
            WAN.port,
            "ports.serf_wan cannot be disabled with start_join_wan or retry_join_wan",
        ));
    }
    Ok(GossipConfig {
        lan: pool(&LAN, advertise_addr, ports.serf_lan)?,
        wan: pool(&WAN, advertise_addr_wan, ports.serf_wan)?,
        requires_wan: requires_wan(values),
        discovery: discovery(values)?,
        rejoin_after_leave: values.is_true("rejoin_after_leave"),
        encrypt: values.text("encrypt").map(EncryptKey::parse).transpose().in_key("encrypt")?,
        disable_keyring_file: values.is_true("disable_keyring_file"),
        disable_coordinates: values.is_true("disable_coordinates"),
    })
}

fn requires_wan(values: Values<'_>) -> bool {
    values.int(WAN.port).is_some()
        || [WAN.bind, WAN.advertise, WAN.advertise_ip].iter().any(|key| values.text(key).is_some())
        || joins_wan(values)
}

fn joins_wan(values: Values<'_>) -> bool {
    [WAN.start_join, WAN.retry_join].iter().any(|key| values.strings(key).next().is_some())
}

pub(super) fn compare(old: &GossipConfig, new: &GossipConfig, changes: &mut Changes) {
    compare_pool(&LAN, &old.lan, &new.lan, changes);
    compare_pool(&WAN, &old.wan, &new.wan, changes);
    changes.restart_if("retry_join_ec2 or retry_join_gce", old.discovery != new.discovery);
    changes.restart_if("rejoin_after_leave", old.rejoin_after_leave != new.rejoin_after_leave);
    changes
        .restart_if("disable_keyring_file", old.disable_keyring_file != new.disable_keyring_file);
    changes.restart_if("encrypt", old.encrypt != new.encrypt);
    changes.restart_if("disable_coordinates", old.disable_coordinates != new.disable_coordinates);
}

fn compare_pool(keys: &PoolKeys, old: &Pool, new: &Pool, changes: &mut Changes) {
    changes.restart_if(keys.start_join, old.start_join != new.start_join);
    changes.restart_if(
        keys.retry_join,
        old.retry_join != new.retry_join || old.providers != new.providers,
    );
    changes.restart_if(keys.timing, old.timing != new.timing);
    changes.restart_if(keys.retry_interval, old.retry.interval != new.retry.interval);
    changes.restart_if(keys.retry_max, old.retry.retries_max != new.retry.retries_max);
    changes.restart_if(keys.reconnect_timeout, old.reconnect_timeout != new.reconnect_timeout);
    changes.restart_if_derived(keys.bind, old.bind != new.bind, &["bind_addr", keys.port]);
    changes.restart_if_derived(
        keys.advertise,
        old.advertise != new.advertise,
        &["bind_addr", "advertise_addr", keys.advertise_ip, keys.port],
    );
}

/// The configuration keys of one pool.
struct PoolKeys {
    timing: &'static str,
    default_timing: Timing,
    bind: &'static str,
    port: &'static str,
    advertise_ip: &'static str,
    advertise: &'static str,
    start_join: &'static str,
    retry_join: &'static str,
    retry_interval: &'static str,
    retry_max: &'static str,
    reconnect_timeout: &'static str,
    /// The name of `reconnect_timeout` in the original's error message.
    reconnect_timeout_label: &'static str,
}

const LAN: PoolKeys = PoolKeys {
    timing: "gossip_lan",
    default_timing: Timing::lan(),
    bind: "serf_lan_bind",
    port: "ports.serf_lan",
    advertise_ip: "advertise_addr",
    advertise: "advertise_addrs.serf_lan",
    start_join: "start_join",
    retry_join: "retry_join",
    retry_interval: "retry_interval",
    retry_max: "retry_max",
    reconnect_timeout: "reconnect_timeout",
    reconnect_timeout_label: "ReconnectTimeoutLan",
};

const WAN: PoolKeys = PoolKeys {
    timing: "gossip_wan",
    default_timing: Timing::wan(),
    bind: "serf_wan_bind",
    port: "ports.serf_wan",
    advertise_ip: "advertise_addr_wan",
    advertise: "advertise_addrs.serf_wan",
    start_join: "start_join_wan",
    retry_join: "retry_join_wan",
    retry_interval: "retry_interval_wan",
    retry_max: "retry_max_wan",
    reconnect_timeout: "reconnect_timeout_wan",
    reconnect_timeout_label: "ReconnectTimeoutWan",
};

fn pool(
    values: Values<'_>,
    keys: &PoolKeys,
    bind: IpAddr,
    advertise: IpAddr,
    port: u16,
) -> Result<Pool, Problem> {
    const HOUR: Duration = Duration::from_secs(3600);
    let bind = match values.text(keys.bind) {
        Some(text) => parse_ip(text)
            .ok_or_else(|| format!("Failed to parse {}: {text}", keys.bind))
            .in_key(keys.bind)?,
        None => bind,
    };
    let advertise = match values.text(keys.advertise) {
        Some(text) => host_port(keys.advertise, text)?,
        None => SocketAddr::new(advertise, port),
    };
    let address = |path, text| join_address(path, text, port);
    let addresses = |path| -> Result<Vec<JoinAddress>, Problem> {
        let is_address =
            |text: &&str| path == keys.start_join || !discover::Config::is_provider_string(text);
        values.strings(path).filter(is_address).map(|text| address(path, text)).collect()
    };
    // The original exits if it can join none of these. A list of only blank addresses is therefore an error; otherwise
    // the agent could start a cluster of its own.
    let start_join = addresses(keys.start_join)?;
    if start_join.is_empty() && !values.list(keys.start_join).is_empty() {
        address(keys.start_join, "")?;
    }
    let duration = |path| values.duration(path).filter(|duration| !duration.is_zero());
    let reconnect_timeout = duration(keys.reconnect_timeout).unwrap_or(72 * HOUR);
    if reconnect_timeout < 8 * HOUR {
        return Err(Problem::of(
            keys.reconnect_timeout,
            format!("{} must be >= 8h0m0s", keys.reconnect_timeout_label),
        ));
    }
    let retries_max = match values.int(keys.retry_max) {
        None => None,
        Some(count) => Some(
            u32::try_from(count)
                .map_err(|_| {
                    format!("{}: {count} is not a valid number of retries", keys.retry_max)
                })
                .in_key(keys.retry_max)?,
        ),
    };
    Ok(Pool {
        bind: SocketAddr::new(bind, port),
        advertise,
        start_join,
        retry_join: addresses(keys.retry_join)?,
        providers: providers(values, keys.retry_join)?,
        timing: gossip_timing::read(values, keys.timing, keys.default_timing)?,
        retry: Retry {
            interval: duration(keys.retry_interval).unwrap_or(Retry::default().interval),
            retries_max,
        },
        reconnect_timeout,
    })
}

/// Parses a join address. A provider string may contain secrets, so the error omits it.
fn join_address(path: &'static str, text: &str, port: u16) -> Result<JoinAddress, Problem> {
    if discover::Config::is_provider_string(text) {
        return Err(invalid_target(
            path,
            text,
            "only retry_join and retry_join_wan take provider strings",
        ));
    }
    JoinAddress::parse(text, port).map_err(|reason| invalid_target(path, text, &reason.to_string()))
}

fn providers(values: Values<'_>, path: &'static str) -> Result<Vec<discover::Config>, Problem> {
    let parse = |text| {
        discover::Config::from_provider_string(text)
            .map_err(|reason| invalid_target(path, text, &reason.to_string()))
    };
    values
        .strings(path)
        .filter(|text| discover::Config::is_provider_string(text))
        .map(parse)
        .collect()
}

fn invalid_target(path: &'static str, text: &str, reason: &str) -> Problem {
    Problem::from(format!("{path}: {reason}")).in_element(path, &Value::from(text))
}

/// Reads the cloud discovery settings, if any.
fn discovery(values: Values<'_>) -> Result<Option<discover::Config>, Problem> {
    let mut chosen = None;
    for provider in discover::PROVIDERS {
        let group = format!("retry_join_{}.", provider.name);
        let mut first_key = None;
        let options = provider
            .options
            .iter()
            .filter_map(|option| {
                let key = keys::find(&format!("{group}{option}"))?.path;
                let text = values.text(key)?;
                first_key.get_or_insert(key);
                Some((*option, text))
            })
            .collect();
        let invalid = |reason: String| match first_key {
            Some(key) => Problem::of(key, reason),
            None => Problem::from(reason),
        };
        let Some(config) = (provider.read)(&options).map_err(|why| invalid(why.to_string()))?
        else {
            continue;
        };
        if chosen.is_some() {
            return Err(invalid(
                "EC2 and GCE discovery are mutually exclusive. Please provide one or the other."
                    .to_owned(),
            ));
        }
        chosen = Some(config);
    }
    Ok(chosen)
}
