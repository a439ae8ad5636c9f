//! `/v1/agent/`: the agent itself, its gossip members, its configuration and its log.
//!
//! `agent_services.rs` has the services and checks of the agent, `agent_metrics.rs` its metrics.

use std::convert::Infallible;

use ::agent::{
    Agent, Authorization, BootstrapMode, Member, MemberStatus, Membership, Role, Severity,
};
use bytes::Bytes;
use futures::StreamExt;
use model::{Access, Error, Resource};

use crate::call::{Call, ResponseFuture, json, json_list, mark_filtered};
use crate::error::{bad_request, cluster_error, internal_error};
use crate::http::{Response, StatusCode};
use crate::json::{Encode, object};

impl Call<'_> {
    /// Resolves the ACL token of a request that this agent authorizes itself.
    pub(crate) fn authorization(
        &self,
    ) -> impl Future<Output = Result<Authorization, Response>> + Send + use<> {
        let (agent, token) = (self.api.agent.clone(), self.token());
        async move {
            let authorization = agent.acl().resolve(&token).await;
            authorization.map_err(|error| permission_denied(&error))
        }
    }

    /// Responds with `response` if the token grants this access to the agent.
    pub(crate) fn with_agent_access(
        &self,
        access: Access,
        response: impl Future<Output = Result<Response, Response>> + Send + 'static,
    ) -> ResponseFuture {
        let (agent, authorization) = (self.api.agent.clone(), self.authorization());
        ResponseFuture::new(async move {
            let node = agent.node().as_bytes();
            let permission = authorization.await?.require(Resource::Agent, node, access);
            permission.map_err(|error| permission_denied(&error))?;
            response.await
        })
    }
}

/// The response to a request that the agent denies. The error is also logged.
pub(crate) fn permission_denied(error: &Error) -> Response {
    tracing::warn!("denied a request to the agent API: {error}");
    cluster_error(error)
}

/// Returns the configuration of the agent, its gossip member and its statistics.
pub(crate) fn agent_self(call: Call<'_>) -> Result<ResponseFuture, Response> {
    let (agent, pretty) = (call.api.agent.clone(), call.pretty());
    Ok(call.with_agent_access(Access::Read, async move { Ok(json(&AgentSelf(&agent), pretty)) }))
}

/// The most members that are listed on the event loop. Each is copied with a dozen tags.
const INLINE_MEMBERS_MAX: usize = 256;

/// Returns the members of the LAN gossip pool that the token may read.
///
/// With `?wan` it lists the WAN pool; on a client agent that is null, as in the original.
pub(crate) fn members(call: Call<'_>) -> Result<ResponseFuture, Response> {
    let (agent, pretty) = (call.api.agent.clone(), call.pretty());
    let (wan, authorization) = (is_wan(&call), call.authorization());
    Ok(ResponseFuture::new(async move {
        let authorization = authorization.await?;
        let Some(count) = pool(&agent, wan).map(Membership::member_count) else {
            let is_server = matches!(agent.identity().role, Role::Server(_));
            return Ok(json(&is_server.then(Vec::<Member>::new), pretty));
        };
        let is_long = count > INLINE_MEMBERS_MAX;
        let list = move || {
            let mut members = pool(&agent, wan).map(Membership::members).unwrap_or_default();
            let total = members.len();
            members.retain(|member| {
                authorization.allows(Resource::Node, member.name.as_bytes(), Access::Read)
            });
            let is_filtered = members.len() < total;
            mark_filtered(json_list(members, pretty), is_filtered)
        };
        Ok(if is_long { scheduler::offload(scheduler::Priority::Low, list).await } else { list() })
    }))
}

/// Joins the gossip pool of another member.
pub(crate) fn join(call: Call<'_>) -> Result<ResponseFuture, Response> {
    let agent = call.api.agent.clone();
    let wan = is_wan(&call);
    let address = String::from_utf8_lossy(call.path_param).into_owned();
    Ok(call.with_agent_access(Access::Write, async move {
        let pool = pool(&agent, wan).ok_or_else(|| internal_error(match agent.identity().role {
                Role::Client => ::agent::join::WAN_NEEDS_SERVER,
                Role::Server(_) => "the WAN port was in use when this server started; set ports.serf_wan and restart it",
            }))?;
        let joined = pool.join(vec![address]).await;
        joined.map_err(|error| internal_error(error.to_string()))?;
        Ok(Response::new(StatusCode::OK))
    }))
}

/// Forces a failed member of either pool into the left state.
///
/// As in the original, the response is 200 for unknown members, too.
pub(crate) fn force_leave(call: Call<'_>) -> Result<ResponseFuture, Response> {
    let agent = call.api.agent.clone();
    let node = String::from_utf8_lossy(call.path_param).into_owned();
    Ok(call.with_agent_access(Access::Write, async move {
        if let Some(wan) = agent.membership().wan() {
            wan.force_leave(node.clone()).await;
        }
        agent.membership().force_leave(node).await;
        Ok(Response::new(StatusCode::OK))
    }))
}

/// Leaves the cluster and stops the agent.
pub(crate) fn leave(call: Call<'_>) -> Result<ResponseFuture, Response> {
    let agent = call.api.agent.clone();
    Ok(call.with_agent_access(Access::Write, async move {
        agent.leave().await.map_err(internal_error)?;
        Ok(Response::new(StatusCode::OK))
    }))
}

/// Reloads the configuration.
pub(crate) fn reload(call: Call<'_>) -> Result<ResponseFuture, Response> {
    let agent = call.api.agent.clone();
    Ok(call.with_agent_access(Access::Write, async move {
        agent.reload().await.map_err(internal_error)?;
        Ok(Response::new(StatusCode::OK))
    }))
}

/// Streams the log of the agent, beginning with its last lines, until the client disconnects.
pub(crate) fn monitor(call: Call<'_>) -> Result<ResponseFuture, Response> {
    let level = match call.query.non_empty("loglevel") {
        None => Severity::Info,
        Some(name) => {
            let name = String::from_utf8_lossy(name);
            Severity::from_name(&name)
                .ok_or_else(|| bad_request(format!("Unknown log level: {name}")))?
        }
    };
    let agent = call.api.agent.clone();
    Ok(call.with_agent_access(Access::Read, async move {
        let lines = agent.log_buffer().subscribe(level);
        let chunks = futures::stream::unfold(lines, |mut lines| async move {
            let line = lines.next().await?;
            let chunk = Bytes::from(format!("{line}\n"));
            Some((Ok::<_, Infallible>(chunk), lines))
        });
        let response = Response::new(StatusCode::OK)
            .with_header("Content-Type", "text/plain; charset=utf-8")
            .with_stream(chunks.boxed());
        Ok(response)
    }))
}

/// Returns the agent's LAN pool, or its WAN pool if it has one.
fn pool(agent: &Agent, wan: bool) -> Option<&dyn Membership> {
    if wan { agent.membership().wan() } else { Some(agent.membership()) }
}

/// Whether the request has `?wan` with any value, as in the original.
fn is_wan(call: &Call<'_>) -> bool {
    call.query.non_empty("wan").is_some()
}

struct AgentSelf<'a>(&'a Agent);

impl Encode for AgentSelf<'_> {
    fn encode(&self, out: &mut Vec<u8>) {
        object(out, |o| {
            o.field("Config", &Settings(self.0))
                .field("Coord", &self.0.membership().coordinate())
                .field("Member", &self.0.member())
                .field("Stats", &self.0.stats());
            let settings = self.0.settings();
            if !settings.node_meta.is_empty() {
                o.field("Meta", &settings.node_meta);
            }
        });
    }
}

/// The configuration, with the field names of the original.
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
                .field("Build", &identity.build);
        });
    }
}

/// The port of a listener, or -1 if it is disabled.
fn port_or_disabled(port: u16) -> i64 {
    if port == 0 { -1 } else { i64::from(port) }
}

impl Encode for Member {
    fn encode(&self, out: &mut Vec<u8>) {
        let status: u8 = match self.status {
            MemberStatus::Alive => 1,
            MemberStatus::Leaving => 2,
            MemberStatus::Left => 3,
            MemberStatus::Failed => 4,
        };
        object(out, |o| {
            o.field("Name", &self.name)
                .field("Addr", &self.address.to_string())
                .field("Port", &self.port)
                .field("Tags", &self.tags)
                .field("Status", &status)
                .field("ProtocolMin", &self.protocol.min)
                .field("ProtocolMax", &self.protocol.max)
                .field("ProtocolCur", &self.protocol.current)
                .field("DelegateMin", &self.delegate.min)
                .field("DelegateMax", &self.delegate.max)
                .field("DelegateCur", &self.delegate.current);
        });
    }
}
