//! `/v1/agent/self`, `configuration`, `version` and `host`: what the agent reports about itself.

use agent::{Agent, BootstrapMode, Identity, Role};
use http_server::Response;
use model::{Access, Resource};
use scheduler::{Priority, offload};

use super::debug_config;
use crate::call::{Call, ResponseFuture, json};
use crate::error::cluster_error;
use crate::json::{Encode, object};

/// Returns the configuration of the agent, its gossip member and its statistics.
pub(crate) fn agent_self(call: Call<'_>) -> Result<ResponseFuture, Response> {
    let own = AgentSelf(call.api.agent.clone());
    let pretty = call.pretty();
    Ok(call.with_agent_access(Access::Read, async move { Ok(json(&own, pretty)) }))
}

/// Returns the keys that the agent's files and flags set, without their secrets.
pub(crate) fn configuration(call: Call<'_>) -> Result<ResponseFuture, Response> {
    let (keys, pretty) = (Encoded(call.api.agent.settings().configuration.clone()), call.pretty());
    Ok(call.with_agent_access(Access::Read, async move { Ok(json(&keys, pretty)) }))
}

/// Returns the version of the agent. As in Consul, it needs no permission.
pub(crate) fn version(call: Call<'_>) -> Result<ResponseFuture, Response> {
    Ok(json(&Version(call.api.agent.identity()), call.pretty()).into())
}

/// Describes the machine of the agent.
pub(crate) fn host(call: Call<'_>) -> Result<ResponseFuture, Response> {
    let (authorization, pretty) = (call.authorization(), call.pretty());
    let settings = call.api.agent.settings();
    Ok(ResponseFuture::new(async move {
        let permission = authorization.await?.require(Resource::Operator, b"", Access::Read);
        permission.map_err(|error| cluster_error(&error))?;
        let report = move || {
            let path = if settings.data_dir.is_empty() { "/" } else { &settings.data_dir };
            json(&Encoded(agent::host::report(path)), pretty)
        };
        Ok(offload(Priority::Low, report).await)
    }))
}

/// A value that is JSON already.
struct Encoded(String);

impl Encode for Encoded {
    fn encode(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(self.0.as_bytes());
    }
}

struct Version<'a>(&'a Identity);

impl Encode for Version<'_> {
    fn encode(&self, out: &mut Vec<u8>) {
        object(out, |o| {
            o.field("SHA", &self.0.revision)
                .field("BuildDate", agent::UNKNOWN_BUILD_DATE)
                .field("HumanVersion", &self.0.version)
                .field("FIPS", "")
                .field("Build", &self.0.build);
        });
    }
}

struct AgentSelf(Agent);

impl Encode for AgentSelf {
    fn encode(&self, out: &mut Vec<u8>) {
        let Self(agent) = self;
        object(out, |o| {
            o.field("Config", &Settings(agent))
                .object("DebugConfig", |o| debug_config::write(agent, o))
                .field("Coord", &agent.membership().coordinate())
                .field("Member", &agent.member())
                .field("Stats", &agent.stats())
                .field("Meta", &agent.settings().node_meta);
        });
    }
}

/// The configuration, with the field names of Consul 0.7.1.
struct Settings<'a>(&'a Agent);

impl Encode for Settings<'_> {
    fn encode(&self, out: &mut Vec<u8>) {
        let (identity, settings) = (self.0.identity(), self.0.settings());
        let (is_server, bootstrap, expect) = match identity.role {
            Role::Server(BootstrapMode::Bootstrap) => (true, true, 0),
            Role::Server(BootstrapMode::Expect(count)) => (true, false, count),
            Role::Server(BootstrapMode::Join) => (true, false, 0),
            Role::Client => (false, false, 0),
        };
        let address = identity.address.to_string();
        let address_wan = identity.address_wan.to_string();
        let nanos = |span: std::time::Duration| u64::try_from(span.as_nanos()).unwrap_or(u64::MAX);
        let ports = &settings.ports;
        object(out, |o| {
            o.field("DevMode", &settings.dev)
                .object("Performance", |o| {
                    o.field("RaftMultiplier", &u64::from(settings.raft_multiplier));
                })
                .field("Bootstrap", &bootstrap)
                .field("BootstrapExpect", &u64::from(expect))
                .field("Server", &is_server)
                .field("Datacenter", &identity.datacenter)
                .field("DataDir", &settings.data_dir)
                .field("Domain", &settings.domain)
                .field("LogLevel", &settings.log_level)
                .field("NodeName", &identity.node)
                .field("ClientAddr", &settings.client_addr)
                .field("BindAddr", &settings.bind_addr)
                .field("AdvertiseAddr", &address)
                .field("AdvertiseAddrWan", &address_wan)
                .object("TaggedAddresses", |o| {
                    o.field("lan", &address).field("wan", &address_wan);
                })
                .object("Ports", |o| {
                    o.field("DNS", &port_or_disabled(ports.dns))
                        .field("HTTP", &port_or_disabled(ports.http))
                        .field("HTTPS", &port_or_disabled(ports.https))
                        .field("SerfLan", &ports.serf_lan)
                        .field("SerfWan", &ports.serf_wan)
                        .field("Server", &ports.server);
                })
                .field("LeaveOnTerm", &settings.leave_on_terminate)
                .field("SkipLeaveOnInt", &settings.skip_leave_on_interrupt)
                .field("Protocol", &settings.protocol)
                .field("PidFile", &settings.pid_file)
                .field("CheckUpdateInterval", &nanos(settings.check_update_interval))
                .field("ACLDatacenter", &settings.acl_datacenter)
                .field("ACLTTL", &nanos(settings.acl_ttl))
                .field("ACLDefaultPolicy", &settings.acl_default_policy)
                .field("ACLDownPolicy", &settings.acl_down_policy)
                .field("ACLEnforceVersion8", &settings.acl_enforce_version_8)
                .field("DisableCoordinates", &settings.disable_coordinates)
                .field("SessionTTLMin", &nanos(settings.session_ttl_min))
                .object("HTTPAPIResponseHeaders", |o| {
                    for (name, value) in &settings.http_api_response_headers {
                        o.entry(name.as_bytes(), value);
                    }
                })
                .field("Revision", &identity.revision)
                .field("Version", &identity.version)
                .field("VersionPrerelease", &identity.prerelease)
                .field("Build", &identity.build)
                .field("NodeID", &identity.id)
                .field("PrimaryDatacenter", debug_config::primary_datacenter(identity, &settings))
                .field("BuildDate", agent::UNKNOWN_BUILD_DATE);
        });
    }
}

/// The port of a listener, or -1 if it is disabled.
pub(super) fn port_or_disabled(port: u16) -> i64 {
    if port == 0 { -1 } else { i64::from(port) }
}
