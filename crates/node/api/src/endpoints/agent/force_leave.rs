//! `/v1/agent/force-leave/`: removes a dead member from gossip and, if it is a server, from the Raft configuration.

use std::time::Duration;

use agent::{Authorization, Member, MemberStatus, Membership};
use http_server::{Response, StatusCode};
use model::{Access, Error, Resource, operation};
use rpc::{Cluster, OperateOptions};
use tokio::time::{sleep, timeout};

use crate::call::{Call, ResponseFuture};
use crate::error::{cluster_error, internal_error, not_found};
use crate::state::Api;

/// How long the request waits for the leader if gossip knows the server. The leader then usually removes it by itself.
const REMOVAL_WAIT: Duration = Duration::from_secs(2);

/// How long, and how often, the request checks whether a member that seemed alive refutes its leave.
const REFUTATION_WAIT: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Forces a failed member of either pool into the left state. `?prune` also removes it from the lists.
///
/// Gossip forgets failed members at a restart, so the name is also looked up among the Raft peers.
pub(crate) fn force_leave(call: Call<'_>) -> Result<ResponseFuture, Response> {
    let (agent, cluster) = (call.api.agent.clone(), call.api.cluster.clone());
    let node = String::from_utf8_lossy(call.path_param).into_owned();
    let (prunes, only_wan) = (call.query.is_on("prune"), call.query.is_on("wan"));
    let options = OperateOptions { token: call.token(), ..OperateOptions::default() };
    let (api, authorization) = (call.api.clone(), call.authorization());
    Ok(ResponseFuture::new(async move {
        authorize(&api, &authorization.await?, &options)
            .await
            .map_err(|error| cluster_error(&error))?;
        let lan: Option<&dyn Membership> = (!only_wan).then(|| agent.membership());
        let in_lan = lan.and_then(|pool| pool.member(&node));
        let mut is_known = false;
        for pool in [agent.membership().wan(), lan].into_iter().flatten() {
            if let Some(before) = pool.member(&node) {
                is_known = true;
                let name = node.clone();
                if prunes { pool.prune(name) } else { pool.force_leave(name) }.await;
                if before.status == MemberStatus::Alive && refutes(pool, &node).await {
                    return Err(internal_error(format!(
                        "member {node:?} is alive and stays; stop it first, or run `consul leave` there"
                    )));
                }
            }
        }
        let wan_name = format!("{node}.{}", agent.datacenter());
        if let Some(wan) = agent.membership().wan().filter(|_| !only_wan)
            && wan.member(&wan_name).is_some_and(|it| it.status != MemberStatus::Alive)
        {
            if prunes { wan.prune(wan_name) } else { wan.force_leave(wan_name) }.await;
        }
        if in_lan.as_ref().is_some_and(is_dead_server) {
            // The leader may have restarted since the failure, and know the server only from its log.
            let remove = async {
                let address = find_peer(&cluster, &node, &options).await.ok()??;
                cluster.operate(operation::RaftRemovePeer(address), options).await.ok()
            };
            let _ = timeout(REMOVAL_WAIT, remove).await;
        } else if !is_known {
            let found =
                if only_wan { Ok(None) } else { find_peer(&cluster, &node, &options).await };
            let Some(address) = found.map_err(|error| lookup_failed(&node, &error))? else {
                return Err(internal_error(format!("agent: No node found with name '{node}'")));
            };
            let removed = cluster.operate(operation::RaftRemovePeer(address), options).await;
            removed.map_err(|error| cluster_error(&error))?;
        }
        Ok(Response::new(StatusCode::OK))
    }))
}

/// Requires `operator` write.
async fn authorize(
    api: &Api,
    authorization: &Authorization,
    options: &OperateOptions,
) -> Result<(), Error> {
    let operator = |it: &Authorization| it.require(Resource::Operator, b"", Access::Write);
    // Before version 8 of the rules an agent enforces nothing on its own endpoints, but `operator` rules apply.
    if matches!(authorization, Authorization::Unenforced) && api.has_acls() {
        let grant = api.cluster.resolve_token(options.token.clone()).await?.grant;
        return operator(&Authorization::Enforced(grant.permissions(false)?));
    }
    operator(authorization)
}

/// Whether the member returns to the alive state. One that has died unnoticed doesn't, and leaves when it is found dead.
async fn refutes(pool: &dyn Membership, node: &str) -> bool {
    let status = || pool.member(node).map(|member| member.status);
    let decided = async {
        while status() == Some(MemberStatus::Leaving) {
            sleep(POLL_INTERVAL).await;
        }
    };
    timeout(REFUTATION_WAIT, decided).await.is_ok() && status() == Some(MemberStatus::Alive)
}

fn is_dead_server(member: &Member) -> bool {
    matches!(member.status, MemberStatus::Failed | MemberStatus::Left)
        && member.tags.get("role").is_some_and(|role| role == "consul")
}

/// Returns the address of the Raft peer with this name, unless it leads.
async fn find_peer(
    cluster: &Cluster,
    node: &str,
    options: &OperateOptions,
) -> Result<Option<String>, Error> {
    let configuration = cluster.operate(operation::RaftConfiguration, options.clone()).await?;
    let servers = &configuration.servers;
    let Some(peer) = servers.iter().find(|server| server.node == node && !server.leader) else {
        return Ok(None);
    };
    // Peers are removed by address, which must not hit the successor.
    if servers.iter().filter(|server| server.address == peer.address).count() > 1 {
        return Err(Error::Unavailable(format!("another server has taken over {}", peer.address)));
    }
    Ok(Some(peer.address.clone()))
}

fn lookup_failed(node: &str, error: &Error) -> Response {
    let text = format!(
        "no member is named {node:?}, and a Raft peer of that name cannot be removed: {error}; \
         removing one needs a leader, and operator write if ACLs are on"
    );
    match cluster_error(error).status {
        // The token may force members to leave, and there is none.
        StatusCode::FORBIDDEN => not_found(text),
        status => Response::text(status, text),
    }
}
