//! The write pipeline: route, authorize, prepare, admit, propose.

use model::{Command, CommandResponse, Error, Filter, Permissions};
use rpc::{Hop, Request, Response, ServerError, WriteOptions};
use state::View;
use tokio::time::Instant;

use super::core::Core;
use super::{gate, prepare};
use crate::access;
use crate::acl;
use crate::catalog::node_identity;
use crate::catalog::registration;
use crate::leadership::route::{self, ForwardOutcome, LeaderRequest, Target};
use crate::local::LocalServer;
use crate::metrics;
use crate::proposer::lanes::Claim;
use crate::proposer::stamp::Author;
use crate::proposer::{Prepared, space};

/// Executes a command. On success, its effect is durable.
///
/// The command is retried only while it provably has not reached any leader's log.
pub(crate) async fn write(
    core: &Core,
    hop: Hop,
    command: Command,
    options: WriteOptions,
) -> Result<CommandResponse, ServerError> {
    if !core.local.serves(&options.datacenter) {
        return Box::pin(core.datacenters.write(hop, &command, &options)).await;
    }
    let mut routing = LeaderRequest::new(&core.leadership, hop);
    loop {
        gate::check_write(core, &command)?;
        // Servers that can't store may have no leader, and the caller should learn why.
        if !core.leadership.knows_leader() {
            space::require(&core.local.consensus, consensus::Space::Short)
                .map_err(ServerError::Failed)?;
        }
        let target = routing.target().await?;
        let leader = match &target {
            Target::Local => match write_local(core, command.clone(), &options).await {
                Err(Error::NoLeader) => {
                    routing.failed(&target);
                    continue;
                }
                result => {
                    core.acls.log_denial(command.name(), &options.token, &result);
                    return result.map_err(ServerError::Failed);
                }
            },
            Target::Remote(leader) => leader,
        };
        let request = || Request::Write(command.clone(), options.clone());
        match route::forward_write(&core.leadership, leader, request).await? {
            ForwardOutcome::Response(Response::Write(reply)) => return Ok(reply),
            ForwardOutcome::Response(_) => return Err(route::unexpected_response()),
            ForwardOutcome::NotDone => routing.failed(&target),
            ForwardOutcome::Unknown => return Err(ServerError::Failed(Error::OutcomeUnknown)),
        }
    }
}

/// Executes a command on this server, which is the leader.
async fn write_local(
    core: &Core,
    mut command: Command,
    options: &WriteOptions,
) -> Result<CommandResponse, Error> {
    let Core { local, resolver, proposer, acls, .. } = core;
    if acl::is_global_write(acls, &command) {
        return Box::pin(acl::forward_write(acls, &command, options)).await;
    }
    let started = Instant::now();
    let view = resolver.view_for(&options.token).await?;
    let permissions = resolver.authorize(&view, &options.token, command.token_check()).await?;
    if let Some(denial) = authorize(local, &view, &mut command, &permissions)? {
        return Ok(denial);
    }
    let author = Author::current(resolver.accessor(&view, &options.token));
    let claim = Claim::of_client(&command, &view, author);
    drop(view);
    let acl_timing = metrics::acl_write_timer(&command);
    let command = match prepare::prepare(core, command, &options.token).await? {
        Prepared::Proposal(command) => command,
        Prepared::Reply(reply) => return Ok(reply),
    };
    let timing = metrics::write_timer(&command);
    let write = node_identity::Write { local, proposer, claim: &claim, permissions: &permissions };
    let committed = write.commit(command).await;
    for timing in timing.into_iter().chain(&acl_timing) {
        metrics::record(timing, started);
    }
    let mut reply = committed??;
    reply.filter(&permissions);
    Ok(reply)
}

/// Resolves the names in a command, and checks the permissions for them in the same view.
///
/// Returns the response with which a transaction is denied.
fn authorize(
    local: &LocalServer,
    view: &View,
    command: &mut Command,
    permissions: &Permissions,
) -> Result<Option<CommandResponse>, Error> {
    prepare::resolve_key_path(view, command, permissions);
    node_identity::resolve_deleted_ids(view, command, permissions);
    let denial = command.authorize(permissions, view)?;
    if let Some(denial) = denial.or_else(|| access::keys::authorize_write(command, permissions)) {
        return Ok(Some(denial));
    }
    access::listing::authorize_write(local, command, permissions)?;
    registration::resolve_kept_node(view, command);
    Ok(None)
}
