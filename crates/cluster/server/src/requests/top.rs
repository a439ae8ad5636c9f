//! `consul operator top`: has all servers take a sample at the same time, and adds them up.
//!
//! It needs neither a leader nor the log. Each server checks the caller's token, and hides the names that it may not read.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::{join_all, try_join};
use model::operation::top::{self, Caller, Sample};
use model::{Access, Error, Operation, OperationResponse, Permissions, Resource, Text};
use rpc::{Hop, OperateOptions, Request, Response, ServerAddress};
use scheduler::{Priority, offload};
use tokio::time::{sleep, timeout};

use super::core::Core;
use crate::local::{LocalServer, directory};

/// The rows of each table that an operator gets, beside the sum of the others.
const ROWS_SHOWN: usize = 20;

/// How long after the end of its sample a server may answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(3);

/// Takes a sample for a caller with `operator` read.
pub(super) async fn sample(
    core: &Core,
    request: top::Request,
    token: &Text,
    permissions: &Permissions,
) -> Result<Sample, Error> {
    let (local, duration) = (&*core.local, request.duration);
    if duration > top::DURATION_MAX {
        return Err(Error::Invalid(format!("a sample takes at most {:?}", top::DURATION_MAX)));
    }
    // What the token may not read is left out, and not denied.
    let permissions = permissions.unobserved();
    let own = sample_here(core, duration, &permissions);
    if request.is_part {
        return own.await;
    }
    let ask = |(name, address): (String, String)| async move {
        let part = ask_server(local, &name, &address, duration, token).await;
        (name, part)
    };
    let others = join_all(other_servers(local).into_iter().map(ask));
    let (own, mut parts) = try_join(own, others.map(Ok)).await?;
    parts.push((local.config.node_name.clone(), Ok(own)));
    let mut sample = offload(Priority::Low, move || add_up(duration, parts)).await;
    if permissions.allows(Resource::Acl, b"", Access::Read) {
        let view = local.state.view();
        for (caller, _) in &sample.tokens.rows {
            if let Caller::Token(accessor) = caller
                && let Some(row) = view.token_by_accessor(*accessor)
            {
                sample.descriptions.insert(*accessor, row.name.clone());
            }
        }
    }
    Ok(sample)
}

async fn sample_here(
    core: &Core,
    duration: Duration,
    permissions: &Permissions,
) -> Result<Sample, Error> {
    let sampling = core.traffic.start()?;
    sleep(duration).await;
    let mut sample = sampling.finish();
    for (endpoint, _) in &mut sample.endpoints.rows {
        endpoint.subject = endpoint.subject.clone().visible_to(permissions);
    }
    // Otherwise the answer would tell the number and the order of the hidden names.
    sample.endpoints.rank(usize::MAX);
    Ok(sample)
}

/// Returns the names and addresses of the other members of the Raft configuration, and of the servers that wait to join it.
fn other_servers(local: &LocalServer) -> Vec<(String, String)> {
    let datacenter = &local.config.datacenter;
    let known = local.gossip.iter().flat_map(|gossip| directory::servers(gossip, datacenter));
    let running = known.filter(directory::ServerInfo::is_alive).filter_map(|server| server.peer());
    let members = local.peers().into_iter().map(|peer| local.addresses.resolve(peer));
    let mut by_id: BTreeMap<_, _> = members.chain(running).map(|peer| (peer.id, peer)).collect();
    by_id.remove(&local.consensus.id());
    // A server that has returned with a new id is listed twice for a while.
    let mut by_address: BTreeMap<_, _> =
        by_id.into_values().map(|peer| (peer.address, peer.name)).collect();
    by_address.retain(|_, name| *name != local.config.node_name);
    by_address.into_iter().map(|(address, name)| (name, address)).collect()
}

/// Returns the sample of another server, or why there is none.
async fn ask_server(
    local: &LocalServer,
    name: &str,
    address: &str,
    duration: Duration,
    token: &Text,
) -> Result<Sample, String> {
    let server = ServerAddress {
        address: address.parse().map_err(|_| format!("its address {address:?} is invalid"))?,
        node: name.to_owned(),
        datacenter: local.config.datacenter.clone(),
    };
    let operation = Operation::Top(top::Request { duration, is_part: true });
    let options = OperateOptions { token: token.clone(), ..OperateOptions::default() };
    let call =
        rpc::forward(&*local.rpc, &server, Hop::Forwarded, Request::Operate(operation, options));
    match timeout(duration + ANSWER_TIMEOUT, call).await {
        Ok(Ok(Response::Operate(OperationResponse::Top(sample)))) => Ok(*sample),
        Ok(Ok(_)) => Err("it has answered another request".to_owned()),
        Ok(Err(error)) => Err(error.into_cause().to_string()),
        Err(_) => Err("it has not answered in time".to_owned()),
    }
}

fn add_up(duration: Duration, parts: Vec<(String, Result<Sample, String>)>) -> Sample {
    let mut sum = Sample { duration, ..Sample::default() };
    for (name, part) in parts {
        sum.servers.push(top::Server { name, error: part.as_ref().err().cloned() });
        if let Ok(part) = part {
            sum.tokens.append(part.tokens);
            sum.machines.append(part.machines);
            sum.endpoints.append(part.endpoints);
        }
    }
    sum.servers.sort_by(|one, other| one.name.cmp(&other.name));
    sum.tokens.rank(ROWS_SHOWN);
    sum.machines.rank(ROWS_SHOWN);
    sum.endpoints.rank(ROWS_SHOWN);
    sum
}
