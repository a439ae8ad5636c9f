//! The write pipeline: route, authorize, prepare, admit, propose.

use bytes::Bytes;
use consensus::ProposeError;
use model::{ApplyResult, Command, CommandResponse, Error, Filter, Lane, LogEntry};
use rpc::{Consistency, Hop, Request, Response, ServerError, WriteOptions};
use tokio::time::Instant;

use crate::access::{self, authorize};
use crate::acl;
use crate::core::Core;
use crate::datacenters;
use crate::directory;
use crate::lanes::Claim;
use crate::metrics;
use crate::prepare;
use crate::read::ensure_consistency;
use crate::registration;
use crate::route::{self, ForwardOutcome, LeaderRequest, Target};
use crate::space;

/// Executes a command. On success, its effect is durable.
///
/// The command is retried only while it provably has not reached any leader's log.
pub(crate) async fn write(
    core: &Core,
    hop: Hop,
    command: Command,
    options: WriteOptions,
) -> Result<CommandResponse, ServerError> {
    if !core.is_local(&options.datacenter) {
        return Box::pin(datacenters::write(core, hop, &command, &options)).await;
    }
    let mut routing = LeaderRequest::new(core, hop);
    loop {
        // Servers that can't store may have no leader, and the caller should learn why.
        if !core.knows_leader() {
            space::require(core, space::needed_by(&command)).map_err(ServerError::Failed)?;
        }
        let target = routing.target().await?;
        let leader = match &target {
            Target::Local => match write_local(core, command.clone(), &options).await {
                Err(Error::NoLeader) => {
                    routing.failed(&target);
                    continue;
                }
                result => return result.map_err(ServerError::Failed),
            },
            Target::Remote(leader) => leader,
        };
        let request = || Request::Write(command.clone(), options.clone());
        match route::forward_write(core, leader, request).await? {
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
    if acl::is_global_write(core, &command) {
        return Box::pin(acl::forward_write(core, &command, options)).await;
    }
    let started = Instant::now();
    let view = core.state.view();
    let permissions = authorize(core, &view, &options.token, command.token_check()).await?;
    prepare::resolve_key_path(&view, &mut command, &permissions);
    let checked = command.authorize(&permissions, &view);
    registration::resolve_kept_node(&view, &mut command);
    let claim = Claim::of_client(&command, &view);
    drop(view);
    if let Some(reply) = access::log_denial(checked, command.name())? {
        return Ok(reply);
    }
    access::listing::authorize_write(core, &command, &permissions)?;
    if let Command::Acl(op) = command {
        command = Box::pin(acl::prepare(core, op, &options.token)).await?;
    }
    prepare::prepare(core, &mut command).await?;
    if registration::is_redundant(core, &command).await? || repeats_budgets(core, &command).await? {
        return Ok(CommandResponse::Nothing);
    }
    let timing = metrics::write_timer(&command);
    let committed = commit(core, command, &claim).await;
    if let Some(timing) = timing {
        metrics::record(timing, started);
    }
    let mut reply = committed??;
    reply.filter(&permissions);
    Ok(reply)
}

/// Returns whether the command sets budgets to their current values. Its log entry would prevent a downgrade.
async fn repeats_budgets(core: &Core, command: &Command) -> Result<bool, Error> {
    let Command::LimitsSet(limits) = command else { return Ok(false) };
    directory::require_level(core, command.level())?;
    // The write may become a read, which a deposed leader must not answer.
    ensure_consistency(core, Consistency::Default).await?;
    let view = core.state.view();
    Ok(limits.iter().all(|(lane, limit)| view.lane_limit(*lane) == *limit))
}

/// Proposes a prepared command and waits for its result.
///
/// [`Error::NoLeader`] means that this server lost leadership and the command reached no log.
pub(crate) async fn propose(core: &Core, command: Command) -> Result<CommandResponse, Error> {
    let claim = Claim::of_duty(&command);
    commit(core, command, &claim).await?
}

/// Like [`propose`], but separates commit errors (outer) from the state machine's result (inner).
async fn commit(core: &Core, mut command: Command, claim: &Claim) -> Result<ApplyResult, Error> {
    // An older server stops at a log entry that it cannot decode.
    directory::require_level(core, command.level())?;
    let mut node_lock = None;
    if let Command::Register(registration) = &mut command {
        registration::adapt_to_servers(core, registration);
        // A duty of the leader already holds the lock.
        node_lock =
            (claim.lane() != Lane::Consensus).then(|| core.node_locks.of(&registration.node.name));
    }
    let needed_space = space::needed_by(&command);
    let entry = LogEntry { at_ms: core.now_ms(), command };
    let bytes = wire::compact::to_vec(&entry)
        .map_err(|error| Error::Internal(format!("cannot encode a command: {error}")))?;
    drop(entry);
    let mut permit = core.lanes.enter(claim, bytes.len())?;
    if permit.is_queued() {
        let _span = spans::Span::internal("lane.wait");
        let term = core.term();
        permit.ready().await;
        // The entry has a time of that term's log clock.
        if core.term() != term {
            return Err(Error::NoLeader);
        }
    }
    // Only after the queue, so that the leader's updates of this node don't wait for it.
    let _node_guard = match node_lock {
        Some(lock) => Some(lock.read().await),
        None => None,
    };
    space::require(core, needed_space)?;
    if core.consensus.space() == consensus::Space::Full {
        // The others have space, and one of them is about to lead.
        return Err(Error::NoLeader);
    }
    let _span = spans::Span::internal("raft.commit");
    match core.consensus.propose(Bytes::from(bytes)).await {
        Ok(proposed) => match proposed.response.downcast::<ApplyResult>() {
            Ok(result) => Ok(*result),
            Err(_) => Err(Error::Internal("the state machine gave no reply".to_owned())),
        },
        // Nothing was written. If this server has stopped, another may lead by now.
        Err(ProposeError::NotLeader { .. } | ProposeError::Stopped) => Err(Error::NoLeader),
        Err(ProposeError::OutcomeUnknown) => Err(Error::OutcomeUnknown),
        Err(error @ ProposeError::TooLarge { .. }) => Err(Error::Invalid(error.to_string())),
    }
}
