//! `/v1/operator/autopilot/`: the rules of autopilot and the health of the servers.

use std::collections::BTreeMap;
use std::time::Duration;

use gocompat::GoDuration;
use http_server::{Response, StatusCode};
use model::{
    AutopilotConfig, AutopilotSet, ClusterHealth, Command, CommandResponse, Error, ServerHealth,
    operation,
};

use crate::call::options::parse_u64;
use crate::call::{Call, ResponseFuture, collect_json, json};
use crate::endpoints::acl::replication::rfc3339;
use crate::endpoints::catalog::fields::skip_only_listed;
use crate::endpoints::operator::{operate, server_id};
use crate::error::{bad_request, cluster_error};
use crate::json::{DecodeError, Encode, Object, Reader, decode, object};

/// The fields of Consul Enterprise, which must be empty.
const UNSUPPORTED: [&str; 2] = ["RedundancyZoneTag", "UpgradeVersionTag"];

/// How often a change without `?cas` is tried while other changes come first.
const ATTEMPTS_MAX: usize = 8;

/// The rules that a request names.
#[derive(Debug, Default)]
pub(crate) struct Change {
    cleanup_dead_servers: Option<bool>,
    last_contact_threshold: Option<Duration>,
    max_trailing_logs: Option<u64>,
    min_quorum: Option<u64>,
    server_stabilization_time: Option<Duration>,
    disable_upgrade_migration: Option<bool>,
    /// Whether it has the indexes of a response. HashiCorp's clients send those and every rule, whichever they mean to change.
    is_written_back: bool,
}

impl Change {
    fn apply(&self, current: &AutopilotConfig) -> AutopilotConfig {
        let config = AutopilotConfig {
            cleanup_dead_servers: self.cleanup_dead_servers.unwrap_or(current.cleanup_dead_servers),
            last_contact_threshold: self
                .last_contact_threshold
                .unwrap_or(current.last_contact_threshold),
            max_trailing_logs: self.max_trailing_logs.unwrap_or(current.max_trailing_logs),
            min_quorum: self.min_quorum.unwrap_or(current.min_quorum),
            server_stabilization_time: self
                .server_stabilization_time
                .unwrap_or(current.server_stabilization_time),
            disable_upgrade_migration: self
                .disable_upgrade_migration
                .unwrap_or(current.disable_upgrade_migration),
            ..AutopilotConfig::default()
        };
        if self.cleanup_dead_servers.is_some() && !self.is_written_back {
            return config;
        }
        config.written_back_over(current)
    }
}

/// Returns the rules.
pub(crate) fn configuration(call: Call<'_>) -> Result<ResponseFuture, Response> {
    let pretty = call.pretty();
    Ok(operate(&call, operation::AutopilotConfig, move |config| json(&config, pretty)))
}

/// Changes the rules that the body names; with `?cas` only if they have that index.
pub(crate) fn configure(call: Call<'_>) -> Result<ResponseFuture, Response> {
    let invalid =
        || bad_request("Error parsing cas value: expected the ModifyIndex of the configuration");
    let cas = call.query.get("cas").map(|text| parse_u64(text).ok_or_else(invalid)).transpose()?;
    let (api, options, pretty) = (call.api.clone(), call.write_options(), call.pretty());
    let read_options = call.leader_options();
    Ok(ResponseFuture::new(async move {
        let body = collect_json(&api, call.body).await?;
        let change = decode_config(&body)
            .map_err(|cause| bad_request(format!("Error parsing autopilot config: {cause}")))?;
        for _ in 0..ATTEMPTS_MAX {
            let read = api.cluster.operate(operation::AutopilotConfig, read_options.clone()).await;
            let current = read.map_err(|error| cluster_error(&error))?;
            let set = AutopilotSet {
                config: change.apply(&current),
                cas: cas.or(Some(current.modify_index)),
            };
            let command = Command::AutopilotSet(Box::new(set));
            let written = api.cluster.write(command, options.clone()).await;
            let response = written.map_err(|error| cluster_error(&error))?;
            let is_applied = response == CommandResponse::Applied(true);
            if is_applied || cas.is_some() {
                return Ok(json(&is_applied, pretty));
            }
        }
        let reason = "other requests keep changing the rules of autopilot; try again";
        Err(cluster_error(&Error::Unavailable(reason.to_owned())))
    }))
}

/// Returns the health of the servers, with status 429 if one is unhealthy.
pub(crate) fn health(call: Call<'_>) -> Result<ResponseFuture, Response> {
    Ok(with_health(&call, |health, pretty| {
        let mut response = json(health, pretty);
        if !health.is_healthy() {
            response.status = StatusCode::TOO_MANY_REQUESTS;
        }
        response
    }))
}

/// Returns the health of the servers by id.
pub(crate) fn state(call: Call<'_>) -> Result<ResponseFuture, Response> {
    Ok(with_health(&call, |health, pretty| json(&State(health), pretty)))
}

fn with_health(call: &Call<'_>, show: fn(&ClusterHealth, bool) -> Response) -> ResponseFuture {
    let (cluster, options, pretty) =
        (call.api.cluster.clone(), call.leader_options(), call.pretty());
    ResponseFuture::new(async move {
        match cluster.operate(operation::AutopilotHealth, options).await {
            Ok(health) => Ok(show(&health, pretty)),
            Err(error) => Err(cluster_error(&error)),
        }
    })
}

/// Decodes a change of the rules.
pub(crate) fn decode_config(body: &[u8]) -> Result<Change, DecodeError> {
    let (mut change, mut refused) = (Change::default(), None);
    let field = |reader: &mut Reader<'_>, name: &[u8]| {
        match name {
            b"cleanupdeadservers" => change.cleanup_dead_servers = reader.bool()?,
            b"disableupgrademigration" => change.disable_upgrade_migration = reader.bool()?,
            b"lastcontactthreshold" => change.last_contact_threshold = read_duration(reader)?,
            b"maxtrailinglogs" => change.max_trailing_logs = reader.u64()?,
            b"minquorum" => change.min_quorum = reader.u64()?,
            b"serverstabilizationtime" => change.server_stabilization_time = read_duration(reader)?,
            b"createindex" | b"modifyindex" => {
                change.is_written_back = true;
                reader.skip()?;
            }
            _ => {
                match UNSUPPORTED.into_iter().find(|it| name.eq_ignore_ascii_case(it.as_bytes())) {
                    Some(field) => refused = refused.or(reader.skip_is_set()?.then_some(field)),
                    None => skip_only_listed(reader, name, "")?,
                }
            }
        }
        Ok(())
    };
    decode(body, |reader| reader.object(field))?;
    refused.map_or(Ok(change), |name| {
        Err(DecodeError::Value(format!("{name} is not supported; leave it empty")))
    })
}

fn read_duration(reader: &mut Reader<'_>) -> Result<Option<Duration>, DecodeError> {
    match reader.duration()? {
        Some(GoDuration(..0)) => {
            Err(DecodeError::Type { expected: "a duration", found: "a negative one" })
        }
        duration => Ok(duration.map(GoDuration::to_std)),
    }
}

impl Encode for AutopilotConfig {
    fn encode(&self, out: &mut Vec<u8>) {
        let text = |duration| GoDuration::from(duration).to_string();
        object(out, |o| {
            o.field("CleanupDeadServers", &self.cleanup_dead_servers)
                .field("LastContactThreshold", &text(self.last_contact_threshold))
                .field("MaxTrailingLogs", &self.max_trailing_logs)
                .field("MinQuorum", &self.min_quorum)
                .field("ServerStabilizationTime", &text(self.server_stabilization_time))
                .field("RedundancyZoneTag", "")
                .field("DisableUpgradeMigration", &self.disable_upgrade_migration)
                .field("UpgradeVersionTag", "")
                .field("CreateIndex", &self.create_index)
                .field("ModifyIndex", &self.modify_index);
        });
    }
}

impl Encode for ClusterHealth {
    fn encode(&self, out: &mut Vec<u8>) {
        object(out, |o| {
            o.field("Healthy", &self.is_healthy())
                .field("FailureTolerance", &self.failure_tolerance())
                .field("Servers", &self.servers);
        });
    }
}

impl Encode for ServerHealth {
    fn encode(&self, out: &mut Vec<u8>) {
        object(out, |o| {
            write_server(self, o);
            o.field("SerfStatus", &self.serf_status)
                .field("Leader", &self.server.leader)
                .field("Voter", &self.server.voter);
        });
    }
}

/// Writes the fields that `health` and `state` share. The id is that of the Raft configuration.
fn write_server(health: &ServerHealth, o: &mut Object<'_>) {
    let last_contact = health.last_contact.map_or(GoDuration(-1), GoDuration::from);
    o.field("ID", server_id(&health.server))
        .field("Name", &health.server.node)
        .field("Address", &health.server.address)
        .field("Version", &health.version)
        .field("LastContact", &last_contact.to_string())
        .field("LastTerm", &health.last_term)
        .field("LastIndex", &health.last_index)
        .field("Healthy", &health.healthy)
        .field("StableSince", &rfc3339(Some(health.stable_since_ms)));
}

/// A value in the form of `/v1/operator/autopilot/state`.
struct State<'a, T>(&'a T);

impl Encode for State<'_, ClusterHealth> {
    fn encode(&self, out: &mut Vec<u8>) {
        let Self(health) = *self;
        let servers: BTreeMap<_, _> =
            health.servers.iter().map(|it| (server_id(&it.server), State(it))).collect();
        let voters: Vec<_> = health.voters().map(|it| server_id(&it.server)).collect();
        let leader = health.servers.iter().find(|it| it.server.leader);
        object(out, |o| {
            o.field("Healthy", &health.is_healthy())
                .field("FailureTolerance", &health.failure_tolerance())
                .field("OptimisticFailureTolerance", &health.failure_tolerance())
                .field("Servers", &servers)
                .field("Leader", leader.map_or("", |it| server_id(&it.server)))
                .field("Voters", &voters);
        });
    }
}

impl Encode for State<'_, ServerHealth> {
    fn encode(&self, out: &mut Vec<u8>) {
        let Self(health) = *self;
        let status = match (health.server.leader, health.server.voter) {
            (true, _) => "leader",
            (false, true) => "voter",
            (false, false) => "non-voter",
        };
        object(out, |o| {
            write_server(health, o);
            o.field("NodeStatus", &health.serf_status)
                .field("Status", status)
                .field("NodeType", "voter")
                .field("ReadReplica", &false)
                .field("Meta", &health.meta);
        });
    }
}
