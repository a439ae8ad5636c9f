//! `/v1/agent/`: the agent itself, its gossip pools and its log.

use agent::{Agent, Membership, Role, Severity, log_json};
use bytes::Bytes;
use futures::StreamExt;
use http_server::{Response, StatusCode};
use model::Access;

use crate::call::{Call, ResponseFuture};
use crate::error::{bad_request, internal_error};

mod debug_config;
pub(crate) mod definition;
pub(crate) mod doctor;
pub(crate) mod force_leave;
pub(crate) mod handover;
pub(crate) mod health;
pub(crate) mod identity;
pub(crate) mod members;
pub(crate) mod metrics;
mod origin;
pub(crate) mod profile;
pub(crate) mod readiness;
pub(crate) mod reload;
pub(crate) mod services;
pub(crate) mod trial;

/// Joins the gossip pool of another member.
pub(crate) fn join(call: Call<'_>) -> Result<ResponseFuture, Response> {
    let agent = call.api.agent.clone();
    let wan = is_wan(&call);
    let address = String::from_utf8_lossy(call.path_param).into_owned();
    Ok(call.with_agent_access(Access::Write, async move {
        let pool = pool(&agent, wan).ok_or_else(|| internal_error(match agent.identity().role {
                Role::Client => agent::join::WAN_NEEDS_SERVER,
                Role::Server(_) => "the WAN port was in use when this server started; set ports.serf_wan and restart it",
            }))?;
        let joined = pool.join(vec![address]).await;
        joined.map_err(|error| internal_error(error.to_string()))?;
        Ok(Response::new(StatusCode::OK))
    }))
}

/// Leaves the cluster and stops the agent.
pub(crate) fn leave(call: Call<'_>) -> Result<ResponseFuture, Response> {
    let agent = call.api.agent.clone();
    Ok(call.with_agent_access(Access::Write, async move {
        agent.leave().await.map_err(|error| internal_error(error.to_string()))?;
        Ok(Response::new(StatusCode::OK))
    }))
}

/// Streams the log of the agent, beginning with its last lines, until the client disconnects or loses access.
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
    let (is_json, lost) = (call.query.is_on("logjson"), call.read_access_lost());
    Ok(call.with_agent_access(Access::Read, async move {
        let lines = agent.log_buffer().subscribe(level);
        let chunks = futures::stream::unfold(lines, move |mut lines| async move {
            let line = lines.next().await?;
            let line = if is_json { log_json::from_text(&line).into() } else { line };
            let chunk = Bytes::from(format!("{line}\n"));
            Some((Ok::<_, !>(chunk), lines))
        });
        let response = Response::new(StatusCode::OK)
            .with_header("Content-Type", "text/plain; charset=utf-8")
            .with_stream(chunks.take_until(lost).boxed())
            .into_live();
        Ok(response)
    }))
}

/// Returns the agent's LAN pool, or its WAN pool if it has one.
pub(crate) fn pool(agent: &Agent, wan: bool) -> Option<&dyn Membership> {
    if wan { agent.membership().wan() } else { Some(agent.membership()) }
}

/// Whether the request has `?wan` with a value that doesn't mean false. Consul ignores it without a value.
pub(crate) fn is_wan(call: &Call<'_>) -> bool {
    call.query.non_empty("wan").is_some() && call.query.is_on("wan")
}
