//! Server mode, bootstrapping and Raft timing.

use std::time::Duration;

use model::AutopilotConfig;

use super::kv_replication;
use super::values::Values;
use crate::location::{InKey as _, Problem};
use crate::reload::Changes;

/// The settings of the server role.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServerConfig {
    /// Whether this agent is a server. Always true in development mode.
    pub enabled: bool,
    /// Whether this server may elect itself when the data directory is empty. Servers only.
    pub bootstrap: bool,
    /// The number of servers to wait for before the first election, at least 2.
    pub bootstrap_expect: Option<u32>,
    /// The factor for Raft's timeouts, from 1 to 10. Default: 5; 1 in development mode.
    pub raft_multiplier: u32,
    /// The minimum session TTL. Default: 10 s.
    pub session_ttl_min: Duration,
    /// The keys to copy from other datacenters. Servers only.
    pub kv_replication: Vec<::server::KvReplication>,
    /// The rules of autopilot, until an operator writes others.
    pub autopilot: AutopilotConfig,
    /// Whether a new server takes the vote of a dead one: `cleanup_dead_servers` is true or unset.
    pub replace_dead_servers: bool,
}

pub(super) fn read(
    values: Values<'_>,
    dev: bool,
    datacenter: &str,
    warnings: &mut Vec<String>,
) -> Result<ServerConfig, Problem> {
    let enabled = dev || values.is_true("server");
    let (bootstrap, bootstrap_expect) = bootstrap(values, dev, enabled, warnings)?;
    Ok(ServerConfig {
        enabled,
        bootstrap,
        bootstrap_expect,
        raft_multiplier: raft_multiplier(values, dev).in_key("performance.raft_multiplier")?,
        session_ttl_min: values.duration("session_ttl_min").unwrap_or(Duration::from_secs(10)),
        kv_replication: kv_replication::read(values.list("kv_replication"), datacenter, enabled)?,
        autopilot: autopilot(values)?,
        replace_dead_servers: values.boolean("autopilot.cleanup_dead_servers") != Some(false),
    })
}

pub(super) fn compare(old: &ServerConfig, new: &ServerConfig, changes: &mut Changes) {
    changes.restart_if("server", old.enabled != new.enabled);
    changes.restart_if("bootstrap", old.bootstrap != new.bootstrap);
    changes.restart_if("bootstrap_expect", old.bootstrap_expect != new.bootstrap_expect);
    changes.restart_if("performance.raft_multiplier", old.raft_multiplier != new.raft_multiplier);
    changes.restart_if("session_ttl_min", old.session_ttl_min != new.session_ttl_min);
    let rules = |config: &ServerConfig| (config.autopilot, config.replace_dead_servers);
    changes.restart_if("autopilot", rules(old) != rules(new));
    changes.restart_if("kv_replication", old.kv_replication != new.kv_replication);
}

/// Returns the effective values of `bootstrap` and `bootstrap_expect`.
fn bootstrap(
    values: Values<'_>,
    dev: bool,
    server: bool,
    warnings: &mut Vec<String>,
) -> Result<(bool, Option<u32>), Problem> {
    const EXPECT: &str = "bootstrap_expect";
    let mut bootstrap = values.is_true("bootstrap");
    let expect = match values.int(EXPECT) {
        None => None,
        Some(count) => Some(
            u32::try_from(count)
                .map_err(|_| Problem::of(EXPECT, "bootstrap_expect must not be negative"))?,
        ),
    };
    if bootstrap && !server {
        return Err(Problem::of(
            "bootstrap",
            "Bootstrap mode cannot be enabled when server mode is not enabled",
        ));
    }
    if expect.is_some() && dev {
        return Err(Problem::of(EXPECT, "Expect mode cannot be enabled when dev mode is enabled"));
    }
    if expect.is_some() && !server {
        return Err(Problem::of(
            EXPECT,
            "Expect mode cannot be enabled when server mode is not enabled",
        ));
    }
    if expect.is_some() && bootstrap {
        return Err(Problem::of(
            EXPECT,
            "Bootstrap cannot be provided with an expected server count",
        ));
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

fn raft_multiplier(values: Values<'_>, dev: bool) -> Result<u32, String> {
    match values.int("performance.raft_multiplier") {
        None if dev => Ok(1),
        None => Ok(5),
        Some(factor) => match u32::try_from(factor) {
            Ok(factor @ 1..=10) => Ok(factor),
            Ok(_) => Err("Performance.RaftMultiplier must be <= 10".to_owned()),
            Err(_) => Err("Performance.RaftMultiplier must not be negative".to_owned()),
        },
    }
}

fn autopilot(values: Values<'_>) -> Result<AutopilotConfig, Problem> {
    let default = AutopilotConfig::default();
    let count =
        |key, default| values.int_in(key, 0..=u32::MAX).map(|it| it.map_or(default, u64::from));
    Ok(AutopilotConfig {
        cleanup_dead_servers: values.is_true("autopilot.cleanup_dead_servers"),
        last_contact_threshold: values
            .duration("autopilot.last_contact_threshold")
            .unwrap_or(default.last_contact_threshold),
        max_trailing_logs: count("autopilot.max_trailing_logs", default.max_trailing_logs)?,
        min_quorum: count("autopilot.min_quorum", default.min_quorum)?,
        server_stabilization_time: values
            .duration("autopilot.server_stabilization_time")
            .unwrap_or(default.server_stabilization_time),
        ..default
    })
}
