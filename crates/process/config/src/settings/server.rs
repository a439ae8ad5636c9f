//! Server mode, bootstrapping and Raft timing.

use std::time::Duration;

use journal::{HistoryConfig, Limits as JournalLimits};
use model::AutopilotConfig;

use super::kv_replication;
use crate::keys::Values;
use crate::location::Problem;

/// The settings of the server role.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServerConfig {
    /// Whether this agent is a server. Always true in development mode.
    pub enabled: bool,
    /// Whether this server may elect itself when the data directory is empty. Servers only.
    pub bootstrap: bool,
    /// The number of servers to wait for before the first election, at least 2.
    pub bootstrap_expect: Option<u32>,
    /// The number of servers that vote, from 1 to 9; `None` for all. Servers only.
    pub voters: Option<usize>,
    /// The factor for Raft's timeouts, from 1 to 10. Default: 5; 1 in development mode.
    pub raft_multiplier: u32,
    /// Whether a leader is replaced before Raft's timeouts, because no multiplier is set.
    pub fast_failover: bool,
    /// The minimum session TTL. Default: 10 s.
    pub session_ttl_min: Duration,
    /// The capacity in bytes; 0 if it follows the memory.
    pub max_state_bytes: u64,
    /// The settings of history.
    pub history: HistoryConfig,
    /// The keys to copy from other datacenters. Servers only.
    pub kv_replication: Vec<specs::KvReplication>,
    /// The rules of autopilot, until an operator writes others.
    pub autopilot: AutopilotConfig,
    /// Whether `cleanup_dead_servers` is set, and not a default.
    pub is_cleanup_explicit: bool,
}

pub(super) fn read(
    values: &Values<'_>,
    dev: bool,
    datacenter: &str,
    warnings: &mut Vec<String>,
) -> Result<ServerConfig, Problem> {
    let enabled = dev || values.server.get();
    let (bootstrap, bootstrap_expect) = bootstrap(values, dev, enabled, warnings)?;
    Ok(ServerConfig {
        enabled,
        bootstrap,
        bootstrap_expect,
        voters: voters(values, enabled, bootstrap_expect)?,
        raft_multiplier: raft_multiplier(values, dev)?,
        fast_failover: !dev && !values.performance_raft_multiplier.is_set(),
        session_ttl_min: values.session_ttl_min.get(),
        max_state_bytes: max_state_bytes(values)?,
        history: history(values)?,
        kv_replication: kv_replication::read(values.kv_replication.get(), datacenter, enabled)?,
        autopilot: autopilot(values)?,
        is_cleanup_explicit: values.autopilot_cleanup_dead_servers.given().is_some(),
    })
}

/// Returns the effective values of `bootstrap` and `bootstrap_expect`.
fn bootstrap(
    values: &Values<'_>,
    dev: bool,
    server: bool,
    warnings: &mut Vec<String>,
) -> Result<(bool, Option<u32>), Problem> {
    let mut bootstrap = values.bootstrap.get();
    let invalid = |why| values.bootstrap_expect.problem(why);
    let expect = values.bootstrap_expect.given().map(u32::try_from).transpose();
    let expect = expect.map_err(|_| invalid("bootstrap_expect must not be negative"))?;
    if bootstrap && !server {
        return Err(values
            .bootstrap
            .problem("Bootstrap mode cannot be enabled when server mode is not enabled"));
    }
    // An expectation of one server means the same as bootstrap, and as -dev.
    let expects_others = expect.is_some_and(|count| count > 1);
    if expects_others && dev {
        return Err(invalid("Expect mode cannot be enabled when dev mode is enabled"));
    }
    if expect.is_some() && !server {
        return Err(invalid("Expect mode cannot be enabled when server mode is not enabled"));
    }
    if expects_others && bootstrap {
        return Err(invalid("Bootstrap cannot be provided with an expected server count"));
    }
    let expect = match expect {
        Some(1) => {
            warnings.push(
                "BootstrapExpect Mode is specified as 1; this is the same as Bootstrap mode."
                    .to_owned(),
            );
            bootstrap = true;
            None
        }
        Some(count) => {
            warnings.push(format!("Expect Mode enabled, expecting {count} servers"));
            Some(count)
        }
        None => None,
    };
    if bootstrap {
        warnings.push("Bootstrap mode enabled! Do not enable unless necessary".to_owned());
    }
    Ok((bootstrap, expect))
}

/// Nine voters survive the loss of four. More would only slow the writes down.
const VOTERS_MAX: u64 = 9;

fn voters(
    values: &Values<'_>,
    server: bool,
    bootstrap_expect: Option<u32>,
) -> Result<Option<usize>, Problem> {
    let setting = values.voters;
    let Some(voters) = setting.given() else { return Ok(None) };
    if !server {
        return Err(setting.problem("voters is a setting of servers; remove it, or set server"));
    }
    if !(1..=VOTERS_MAX).contains(&voters) {
        return Err(setting.problem(format!("voters must be between 1 and {VOTERS_MAX}")));
    }
    if let Some(expected) = bootstrap_expect
        && u64::from(expected) > voters
    {
        return Err(setting.problem(format!(
            "voters is {voters}, but bootstrap_expect would begin the cluster with {expected} voters; set both to the same number"
        )));
    }
    Ok(usize::try_from(voters).ok())
}

fn raft_multiplier(values: &Values<'_>, dev: bool) -> Result<u32, Problem> {
    let factor = values.performance_raft_multiplier;
    match u32::try_from(factor.get()) {
        _ if dev && !factor.is_set() => Ok(1),
        Ok(factor @ 1..=10) => Ok(factor),
        Ok(_) => Err(factor.problem("Performance.RaftMultiplier must be <= 10")),
        Err(_) => Err(factor.problem("Performance.RaftMultiplier must not be negative")),
    }
}

/// A lower capacity was meant in another unit. It would refuse nearly all writes.
const STATE_BYTES_MIN: u64 = 1 << 20;

fn max_state_bytes(values: &Values<'_>) -> Result<u64, Problem> {
    let setting = values.limits_max_state_bytes;
    let bytes = setting.given().unwrap_or(0);
    if (1..STATE_BYTES_MIN).contains(&bytes) {
        let why = format!("limits.max_state_bytes must be at least {STATE_BYTES_MIN}");
        return Err(setting.problem(why));
    }
    Ok(bytes)
}

fn history(values: &Values<'_>) -> Result<HistoryConfig, Problem> {
    let (age, bytes) = (values.history_max_age, values.history_max_bytes);
    if age.get() < Duration::from_secs(1) {
        return Err(age.problem("history.max_age must be at least 1s"));
    }
    if bytes.get() < JournalLimits::BYTES_MIN {
        let min = JournalLimits::BYTES_MIN;
        return Err(bytes.problem(format!("history.max_bytes must be at least {min}")));
    }
    let limits = JournalLimits { max_age: age.get(), max_bytes: bytes.get() };
    Ok(HistoryConfig { bootstrap: values.history_bootstrap.get(), limits })
}

fn autopilot(values: &Values<'_>) -> Result<AutopilotConfig, Problem> {
    Ok(AutopilotConfig {
        cleanup_dead_servers: values.autopilot_cleanup_dead_servers.get(),
        last_contact_threshold: values.autopilot_last_contact_threshold.get(),
        max_trailing_logs: values.autopilot_max_trailing_logs.within(0..=u32::MAX)?.into(),
        min_quorum: values.autopilot_min_quorum.within(0..=u32::MAX)?.into(),
        server_stabilization_time: values.autopilot_server_stabilization_time.get(),
        ..AutopilotConfig::default()
    })
}
