//! `/v1/agent/`: the agent itself, its gossip pools and its log.
//!
//! `agent_services.rs` has the services and checks of the agent, `agent_metrics.rs` its metrics.

use std::convert::Infallible;
use std::time::Duration;

use ::agent::{Agent, Authorization, Membership, Role, Severity, log_json};
use bytes::Bytes;
use futures::StreamExt;
use model::{Access, Error, Resource};

use crate::call::{Call, ResponseFuture};
use crate::error::{bad_request, cluster_error, internal_error};
use crate::http::{Response, StatusCode};

/// How often the token of a stream or of a long recording is checked again.
const RECHECK_INTERVAL: Duration = Duration::from_secs(1);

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

    /// Returns a future that completes with the denial once the token no longer grants read access to the agent.
    fn read_access_lost(&self) -> impl Future<Output = Response> + Send + use<> {
        let (agent, token) = (self.api.agent.clone(), self.token());
        async move {
            loop {
                tokio::time::sleep(RECHECK_INTERVAL).await;
                let checked = agent.acl().resolve(&token).await.and_then(|it| match it {
                    Authorization::Unenforced => Ok(()),
                    Authorization::Enforced(it) => {
                        let node = agent.node().as_bytes();
                        it.unobserved().require(Resource::Agent, node, Access::Read)
                    }
                });
                if let Err(error) = checked {
                    return permission_denied(&error);
                }
            }
        }
    }

    /// Responds with `response` if the token grants this access to the agent. A long read ends when it no longer does.
    pub(crate) fn with_agent_access(
        &self,
        access: Access,
        response: impl Future<Output = Result<Response, Response>> + Send + 'static,
    ) -> ResponseFuture {
        let (agent, authorization) = (self.api.agent.clone(), self.authorization());
        let lost = self.read_access_lost();
        ResponseFuture::new(async move {
            let node = agent.node().as_bytes();
            let permission = authorization.await?.require(Resource::Agent, node, access);
            permission.map_err(|error| permission_denied(&error))?;
            tokio::select! {
                biased;
                response = response => response,
                denial = lost, if access == Access::Read => Err(denial),
            }
        })
    }
}

/// The response to a request that the agent denies. The error is also logged.
pub(crate) fn permission_denied(error: &Error) -> Response {
    tracing::warn!("denied a request to the agent API: {error}");
    cluster_error(error)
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
    let (is_json, lost) = (call.query.has("logjson"), call.read_access_lost());
    Ok(call.with_agent_access(Access::Read, async move {
        let lines = agent.log_buffer().subscribe(level);
        let chunks = futures::stream::unfold(lines, move |mut lines| async move {
            let line = lines.next().await?;
            let line = if is_json { log_json::from_text(&line).into() } else { line };
            let chunk = Bytes::from(format!("{line}\n"));
            Some((Ok::<_, Infallible>(chunk), lines))
        });
        let response = Response::new(StatusCode::OK)
            .with_header("Content-Type", "text/plain; charset=utf-8")
            .with_stream(chunks.take_until(lost).boxed());
        Ok(response)
    }))
}

/// Returns the agent's LAN pool, or its WAN pool if it has one.
pub(crate) fn pool(agent: &Agent, wan: bool) -> Option<&dyn Membership> {
    if wan { agent.membership().wan() } else { Some(agent.membership()) }
}

/// Whether the request has `?wan` with any value, as in the original.
pub(crate) fn is_wan(call: &Call<'_>) -> bool {
    call.query.non_empty("wan").is_some()
}
