//! Gossip pools, joining and gossip encryption.

use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use discovery::discover;
use discovery::join::{JoinAddress, Retry};
use gossip::Timing;
use serde_json::Value;

use super::gossip_timing::{self, TimingKeys};
use super::network::{NetworkConfig, host_port, ip};
use crate::field::{self, Int, List, Text};
use crate::keys::Values;

use crate::location::Problem;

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
    /// How long the others remember this agent after its failure; `None` leaves that to them. Client agents only.
    pub advertise_reconnect_timeout: Option<Duration>,
    /// The initial gossip key, used if no keyring exists yet.
    pub encrypt: Option<EncryptKey>,
    /// Whether an agent with a key rejects gossip that is not encrypted.
    pub verify_incoming: bool,
    /// Whether an agent with a key encrypts.
    pub verify_outgoing: bool,
    /// Whether a server answers HashiCorp's agents without the data of their former servers.
    pub serve_without_restore: bool,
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
    /// Agents to join in the background, with retries: those of `start_join` and of `retry_join`.
    pub retry_join: Vec<JoinAddress>,
    /// The provider strings of `retry_join`.
    pub providers: Vec<discover::Config>,
    /// The timing of probes and broadcasts.
    pub timing: Timing,
    /// The retry policy of `retry_join`. Default: every 30 s, without limit.
    pub retry: Retry,
    /// How long to try reconnecting to a failed member before it is reaped. Default: 72 h.
    pub reconnect_timeout: Duration,
}

/// A gossip encryption key: 16, 24 or 32 bytes in base64.
#[derive(Clone, PartialEq, Eq)]
pub struct EncryptKey(String);

/// Why a string is not an [`EncryptKey`].
#[derive(Debug, thiserror::Error)]
enum InvalidKey {
    #[error("Invalid encryption key: it is not base64")]
    Encoding,
    #[error("Failed to configure keyring: Invalid key: key size must be 16, 24 or 32 bytes")]
    Size,
}

impl EncryptKey {
    /// Accepts the line end that `consul keygen > file` leaves, as HashiCorp's agent does.
    fn parse(text: &str) -> Result<Self, InvalidKey> {
        let bytes =
            gossip::keyring::decode_base64(text.trim()).map_err(|_| InvalidKey::Encoding)?;
        if matches!(bytes.len(), 16 | 24 | 32) {
            Ok(Self(gossip::keyring::encode_key(&bytes)))
        } else {
            Err(InvalidKey::Size)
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

pub(super) fn read(
    values: &Values<'_>,
    network: &NetworkConfig,
    server: bool,
    warnings: &mut Vec<String>,
) -> Result<GossipConfig, Problem> {
    let NetworkConfig { bind_addr, advertise_addr, advertise_addr_wan, ports, .. } = *network;
    let (lan, wan) = (PoolKeys::lan(values), PoolKeys::wan(values));
    let joins_wan = wan.start_join.strings().chain(wan.retry_join.strings()).next().is_some();
    if ports.serf_wan == 0 && joins_wan {
        let why = "ports.serf_wan cannot be disabled with start_join_wan or retry_join_wan";
        return Err(values.ports_serf_wan.problem(why));
    }
    for timeout in [lan.reconnect_timeout, wan.reconnect_timeout] {
        if timeout.non_zero().get() < Duration::from_secs(8 * 3600) {
            warnings.push(format!(
                "{} is less than 8h: members that are cut off for longer are forgotten, and must be joined again",
                timeout.path
            ));
        }
    }
    if wan.retry_max.get() > 0 {
        warnings.push(
            "retry_max_wan has no effect: a WAN join is retried until it succeeds".to_owned(),
        );
    }
    // HashiCorp's server refuses the key (`validate` in agent/config/builder.go). Files that release 0.7.0 has accepted may have it.
    let advertised_timeout = values.advertise_reconnect_timeout.non_zero().given();
    if server && advertised_timeout.is_some() {
        warnings.push("advertise_reconnect_timeout has no effect on a server".to_owned());
    }
    Ok(GossipConfig {
        lan: pool(&lan, bind_addr, advertise_addr, ports.serf_lan)?,
        wan: pool(&wan, bind_addr, advertise_addr_wan, ports.serf_wan)?,
        requires_wan: joins_wan
            || values.ports_serf_wan.is_set()
            || wan.bind.or(wan.advertise).or(values.advertise_addr_wan).is_set(),
        discovery: discovery(values)?,
        rejoin_after_leave: values.rejoin_after_leave.get(),
        advertise_reconnect_timeout: advertised_timeout.filter(|_| !server),
        encrypt: values.encrypt.parse(EncryptKey::parse)?,
        verify_incoming: values.encrypt_verify_incoming.get(),
        verify_outgoing: values.encrypt_verify_outgoing.get(),
        serve_without_restore: values.serve_without_restore.get(),
        disable_keyring_file: values.disable_keyring_file.get(),
        disable_coordinates: values.disable_coordinates.get(),
    })
}

/// Returns a warning if the keys let gossip go unencrypted although there is a key.
pub(super) fn unverified(config: &GossipConfig) -> Option<String> {
    let switches = [
        ("encrypt_verify_incoming", config.verify_incoming),
        ("encrypt_verify_outgoing", config.verify_outgoing),
    ];
    let (off, _) = switches.into_iter().find(|(_, is_on)| !is_on && config.encrypt.is_some())?;
    Some(format!("{off} = false leaves gossip unprotected; remove it once all agents have the key"))
}

/// The configuration keys of one pool.
struct PoolKeys<'a> {
    timing: TimingKeys,
    bind: Text<'a>,
    advertise: Text<'a>,
    start_join: List<'a>,
    retry_join: List<'a>,
    retry_interval: field::Duration<'a>,
    retry_max: Int<'a>,
    reconnect_timeout: field::Duration<'a>,
}

impl<'a> PoolKeys<'a> {
    fn lan(values: &Values<'a>) -> Self {
        Self {
            timing: TimingKeys::lan(values),
            bind: values.serf_lan_bind,
            advertise: values.advertise_addrs_serf_lan,
            start_join: values.start_join,
            retry_join: values.retry_join,
            retry_interval: values.retry_interval,
            retry_max: values.retry_max,
            reconnect_timeout: values.reconnect_timeout,
        }
    }

    fn wan(values: &Values<'a>) -> Self {
        Self {
            timing: TimingKeys::wan(values),
            bind: values.serf_wan_bind,
            advertise: values.advertise_addrs_serf_wan,
            start_join: values.start_join_wan,
            retry_join: values.retry_join_wan,
            retry_interval: values.retry_interval_wan,
            retry_max: values.retry_max_wan,
            reconnect_timeout: values.reconnect_timeout_wan,
        }
    }
}

fn pool(keys: &PoolKeys<'_>, bind: IpAddr, advertise: IpAddr, port: u16) -> Result<Pool, Problem> {
    let bind = ip(keys.bind, keys.bind.path)?.unwrap_or(bind);
    let advertise = host_port(keys.advertise)?.unwrap_or(SocketAddr::new(advertise, port));
    let (mut retry_join, mut found) = (Vec::new(), Vec::new());
    for list in [keys.start_join, keys.retry_join] {
        for text in list.strings() {
            let invalid = |reason: &dyn fmt::Display| invalid_target(list, text, reason);
            if discover::Config::is_provider_string(text) {
                found
                    .push(discover::Config::from_provider_string(text).map_err(|it| invalid(&it))?);
            } else {
                retry_join.push(JoinAddress::parse(text, port).map_err(|it| invalid(&it))?);
            }
        }
    }
    // A negative number means no limit, like zero.
    let retries_max = keys.retry_max.given().and_then(|count| u32::try_from(count).ok());
    Ok(Pool {
        bind: SocketAddr::new(bind, port),
        advertise,
        retry_join,
        providers: found,
        timing: gossip_timing::read(&keys.timing)?,
        retry: Retry { interval: keys.retry_interval.non_zero().get(), retries_max },
        reconnect_timeout: keys.reconnect_timeout.non_zero().get(),
    })
}

fn invalid_target(list: List<'_>, text: &str, reason: impl fmt::Display) -> Problem {
    Problem::from(format!("{}: {reason}", list.path)).in_element(list.path, &Value::from(text))
}

/// Reads the cloud discovery settings, if any.
fn discovery(values: &Values<'_>) -> Result<Option<discover::Config>, Problem> {
    let fields = [
        values.retry_join_ec2_region,
        values.retry_join_ec2_tag_key,
        values.retry_join_ec2_tag_value,
        values.retry_join_ec2_addr_type,
        values.retry_join_ec2_access_key_id,
        values.retry_join_ec2_secret_access_key,
        values.retry_join_gce_project_name,
        values.retry_join_gce_zone_pattern,
        values.retry_join_gce_tag_value,
        values.retry_join_gce_credentials_file,
    ];
    let mut chosen = None;
    for provider in discover::PROVIDERS {
        let Some(group) = provider.group.map(|group| format!("{group}.")) else { continue };
        let mut first_key = None;
        let options = provider
            .options
            .iter()
            .filter_map(|option| {
                let field =
                    fields.iter().find(|it| it.path.strip_prefix(&group) == Some(*option))?;
                let text = field.given()?;
                first_key.get_or_insert(field.path);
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
