//! Operations outside the state machine: Raft peers, keyring, events, session renewal and others.

use consensus::{MembershipError, NodeId, Peer};
use gossip::EventError;
use model::{
    Error, Index, NewEvent, Operation, OperationResponse, Peers, RaftConfiguration, RaftServer,
    TokenCheck, Uuid,
};
use rpc::{Consistency, Hop, OperateOptions, Request, Response, ServerError};

use super::core::Core;
use super::{gate, top};
use crate::access::source;
use crate::acl::login;
use crate::backups;
use crate::catalog::external_checks;
use crate::datacenters::kv_replication;
use crate::expiry::sessions;
use crate::history;
use crate::leadership::LeaderTracker;
use crate::leadership::route::{self, ForwardOutcome, LeaderRequest, Target};
use crate::local::LocalServer;
use crate::local::directory::{self, ServerInfo};
use crate::local::gate::check_phase;
use crate::membership::{comparison, upgrade};
use crate::restore::takeover;
use crate::trust::{keyring, recoveries};

/// Executes an operation, on the leader if it needs one.
pub(crate) async fn operate(
    core: &Core,
    hop: Hop,
    operation: Operation,
    options: OperateOptions,
) -> Result<OperationResponse, ServerError> {
    if !core.local.serves(&options.datacenter) {
        return Box::pin(core.datacenters.operate(hop, &operation, &options)).await;
    }
    gate::check_operation(core, &operation)?;
    let needs_leader = operation.needs_leader() || source::is_remote_lookup(&operation, &options);
    // The members are in the log, not in the state, and help to find out why there is no leader.
    let can_answer = || {
        let lacks_verdict =
            matches!(operation, Operation::Backup(_)) && backups::needs_leader(&core.backups);
        (core.local.has_state() && !lacks_verdict)
            || matches!(operation, Operation::RaftConfiguration)
    };
    let is_barred = core.local.is_quarantined() && reads_tokens(&operation);
    if !is_barred && (!needs_leader || (options.stale && can_answer())) {
        return match operate_local(core, hop, &operation, &options).await {
            // The token could not be resolved. Members try another server after this error.
            Err(Error::NoLeader) if !core.local.has_state() => Err(ServerError::NotLeader),
            outcome => outcome.map_err(ServerError::Failed),
        };
    }
    if options.stale && !core.leadership.knows_leader() {
        return Err(ServerError::NotLeader);
    }
    let mut routing = LeaderRequest::new(&core.leadership, hop);
    loop {
        let target = routing.target().await?;
        let leader = match &target {
            Target::Local => match operate_local(core, hop, &operation, &options).await {
                Err(Error::NoLeader) => {
                    routing.failed(&target);
                    continue;
                }
                result => return result.map_err(ServerError::Failed),
            },
            Target::Remote(leader) => leader,
        };
        let request = || Request::Operate(operation.clone(), options.clone());
        match route::forward_write(&core.leadership, leader, request).await? {
            ForwardOutcome::Response(Response::Operate(outcome)) => return Ok(outcome),
            ForwardOutcome::Response(_) => return Err(route::unexpected_response()),
            ForwardOutcome::NotDone => {}
            ForwardOutcome::Unknown if request().is_idempotent() => {}
            ForwardOutcome::Unknown => return Err(ServerError::Failed(Error::OutcomeUnknown)),
        }
        routing.failed(&target);
    }
}

/// Whether an operation may look up a token in this server's state.
fn reads_tokens(operation: &Operation) -> bool {
    operation.token_check() != TokenCheck::Skip
        || matches!(operation, Operation::ResolveToken | Operation::ResolveRules(_))
}

/// Executes an operation locally. [`Error::NoLeader`] means that it was not executed because this
/// server is not the leader.
async fn operate_local(
    core: &Core,
    hop: Hop,
    operation: &Operation,
    options: &OperateOptions,
) -> Result<OperationResponse, Error> {
    let result = execute(core, hop, operation, options).await;
    core.acls.log_denial(operation.name(), &options.token, &result);
    result
}

async fn execute(
    core: &Core,
    hop: Hop,
    operation: &Operation,
    options: &OperateOptions,
) -> Result<OperationResponse, Error> {
    let Core { local, leadership, runners, .. } = core;
    let view = local.state.view();
    let permissions =
        core.resolver.authorize(&view, &options.token, operation.token_check()).await?;
    operation.authorize(&permissions, &view)?;
    drop(view);
    match operation {
        Operation::Peers => peers(local, leadership).await.map(OperationResponse::Peers),
        Operation::Datacenters => Ok(OperationResponse::Datacenters(core.datacenters.list())),
        Operation::DatacenterCoordinates => {
            Ok(OperationResponse::DatacenterCoordinates(core.datacenters.coordinates()))
        }
        Operation::Probe => Ok(OperationResponse::Role(leadership.role())),
        Operation::RaftConfiguration => {
            let configuration = configuration(local, leadership);
            if !options.stale && !leadership.leads() {
                return Err(Error::NoLeader);
            }
            Ok(OperationResponse::RaftConfiguration(configuration))
        }
        Operation::AutopilotConfig => {
            Ok(OperationResponse::AutopilotConfig(core.autopilot.config()))
        }
        Operation::Revert(request) => {
            let request = (&**request).into();
            Box::pin(history::revert(&core.history, request, &options.token, permissions)).await
        }
        Operation::Undo(request) => {
            let request = (**request).clone();
            Box::pin(history::revert(&core.history, request, &options.token, permissions)).await
        }
        Operation::ReportArchives(positions) => {
            core.history.archives.report(positions, None);
            backups::record_positions(&core.backups, positions);
            Ok(OperationResponse::Nothing)
        }
        Operation::Trust(request) => {
            Box::pin(crate::trust::execute(&core.trust, request, &options.token))
                .await
                .map(|it| OperationResponse::Trust(Box::new(it)))
        }
        Operation::RecoveryStatus => {
            Ok(OperationResponse::RecoveryStatus(Box::new(recoveries::status(&core.trust))))
        }
        Operation::AcknowledgeRecoveries => {
            let records = Box::pin(recoveries::acknowledge(&core.trust, &options.token)).await?;
            Ok(OperationResponse::Recoveries(records))
        }
        Operation::Backup(request) => {
            let response = Box::pin(backups::execute(&core.backups, request, options)).await?;
            Ok(OperationResponse::Backup(Box::new(response)))
        }
        Operation::RunExternalChecks(heartbeat) => {
            let update =
                Box::pin(external_checks::heartbeat(local, leadership, runners, heartbeat)).await?;
            Ok(OperationResponse::ShareUpdate(update))
        }
        Operation::UnattendedChecks => {
            let checks =
                Box::pin(external_checks::unattended(local, leadership, runners, &permissions))
                    .await?;
            Ok(OperationResponse::UnattendedChecks(checks))
        }
        Operation::Takeover => {
            let status = Box::pin(takeover::status(local, leadership, hop, options)).await;
            Ok(OperationResponse::Takeover(Box::new(status)))
        }
        Operation::Upgrade => Ok(OperationResponse::Upgrade(Box::new(upgrade::status(local)))),
        Operation::Top(request) => {
            let sample =
                Box::pin(top::sample(core, *request, &options.token, &permissions)).await?;
            Ok(OperationResponse::Top(Box::new(sample)))
        }
        Operation::Login(login) => {
            Box::pin(login::login(&core.acls, login)).await.map(OperationResponse::Token)
        }
        Operation::Logout => Box::pin(login::logout(&core.acls, &options.token))
            .await
            .map(|()| OperationResponse::Nothing),
        Operation::Capacity => {
            Ok(OperationResponse::Capacity(Box::new(core.proposer.admission.report(&permissions))))
        }
        Operation::Limits => {
            Ok(OperationResponse::Limits(core.proposer.lanes.usage(&local.state.view())))
        }
        Operation::AutopilotHealth if !leadership.leads() => Err(Error::NoLeader),
        Operation::AutopilotHealth => {
            Ok(OperationResponse::AutopilotHealth(core.autopilot.evaluate()))
        }
        Operation::CompareStates => {
            comparison::duty::compare_now(local, leadership, &core.comparisons)
                .await
                .map(OperationResponse::StateComparison)
        }
        Operation::RequestDigests(request) => {
            core.repair.request(request.clone());
            Ok(OperationResponse::Nothing)
        }
        Operation::ReportDigests(report) => {
            let verdict = core.comparisons.deliver((**report).clone()).await?;
            Ok(OperationResponse::Verdict(Box::new(verdict)))
        }
        Operation::RaftRemovePeer(address) => {
            remove_peer(local, address).await.map(|()| OperationResponse::Nothing)
        }
        Operation::TransferLeader(address) => {
            transfer_leader(local, address.as_deref()).await.map(|()| OperationResponse::Nothing)
        }
        Operation::Keyring(verb) => {
            let pools = keyring::all_pools(local, &core.datacenters, verb, &options.token);
            Box::pin(pools).await.map(OperationResponse::Keyring)
        }
        Operation::PoolKeyring { wan, verb } => {
            let pool = keyring::own_pool(local, *wan, verb).await;
            Ok(OperationResponse::Keyring(pool.into_iter().collect()))
        }
        Operation::KvReplication => Ok(OperationResponse::KvReplication(kv_replication::status(
            local,
            &core.kv_replication,
            &permissions,
        ))),
        Operation::ResolveToken | Operation::ResolveRules(_) => {
            let mut resolved = if source::is_remote_lookup(operation, options) {
                source::grant(&core.resolver, operation, &options.token).await?
            } else {
                core.resolver.grant(hop, &options.token, local.config.datacenter.as_bytes()).await?
            };
            if matches!(operation, Operation::ResolveToken) {
                resolved.reduce_to_prefixes();
            }
            Ok(OperationResponse::Policy(Box::new(resolved)))
        }
        Operation::AclVersion(known) => {
            let version = source::next_version(&core.resolver, known.as_deref()).await?;
            Ok(OperationResponse::AclVersion(Box::new(version)))
        }
        Operation::AclReplication => {
            Ok(OperationResponse::AclReplication(Box::new(core.acls.replication_status())))
        }
        Operation::AclReplicationAcceptLoss => {
            core.acls.replicator().accept_loss().await.map(|()| OperationResponse::Nothing)
        }
        Operation::FireEvent(event) => fire_event(local, event).await.map(OperationResponse::Fired),
        Operation::SessionRenew(id) => {
            let (timers, state) = (&core.timers, &local.state);
            let confirm_lease = || leadership.ensure_consistency(Consistency::Default);
            let session = sessions::renew(timers, state, *id, &permissions, confirm_lease).await?;
            // The phase may have changed while the request waited.
            check_phase(local, |_| false)?;
            Ok(OperationResponse::Session(session))
        }
        Operation::UpdateCoordinate(coordinate) => {
            core.coordinates.update(coordinate)?;
            Ok(OperationResponse::Nothing)
        }
        Operation::BootstrapPromise { bootstrapper, server: promiser } => {
            core.bootstrapper.promise(*bootstrapper, *promiser).await?;
            Ok(OperationResponse::Nothing)
        }
    }
}

/// Returns this server's view of the Raft configuration.
fn configuration(local: &LocalServer, leadership: &LeaderTracker) -> RaftConfiguration {
    let status = leadership.log_status();
    let index = configuration_index(&status);
    let leader = status.leader.as_ref().map(|peer| peer.id);
    let known = match &local.gossip {
        Some(gossip) => directory::servers(gossip, &local.config.datacenter),
        None => Vec::new(),
    };
    let name = |peer: &Peer| {
        // Another member may have taken over the address.
        let is_member = |id: NodeId| {
            let mut members = status.voters.iter().chain(&status.learners);
            members.any(|member| member.id == id)
        };
        let here = |server: &&ServerInfo| {
            server.address.to_string() == peer.address && !server.id.is_some_and(is_member)
        };
        // One that was renamed is known under both names for a while.
        let by_id = known.iter().filter(|server| server.id == Some(peer.id));
        let by_id = by_id.max_by_key(|server| server.is_alive());
        match by_id.or_else(|| known.iter().find(here)) {
            Some(server) => server.name.clone(),
            None if peer.name.is_empty() => "(unknown)".to_owned(),
            None => peer.name.clone(),
        }
    };
    let server = |peer: Peer, voter: bool| RaftServer {
        leader: Some(peer.id) == leader,
        node: name(&peer),
        node_id: directory::node_id_of_peer(local, &peer),
        last_index: local.consensus.progress(peer.id).index,
        address: peer.address,
        voter,
    };
    let located = |peer| local.addresses.resolve(peer);
    let voters = status.voters.iter().cloned().map(located);
    let learners = status.learners.iter().cloned().map(located);
    let voters = voters.map(|peer| server(peer, true));
    let learners = learners.map(|peer| server(peer, false));
    RaftConfiguration { servers: voters.chain(learners).collect(), index }
}

/// Returns the index of the configuration entry. Our first one is at index 0 but is reported as 1,
/// as in Consul 0.7.1, because clients read 0 as "never".
pub(crate) fn configuration_index(status: &consensus::Status) -> Index {
    let has_members = !status.voters.is_empty();
    status.membership_index.max(u64::from(has_members))
}

// Otherwise receivers could reject a valid event as corrupt.
const _: () = assert!(gossip::USER_EVENT_SIZE_MAX == rpc::event::SIZE_MAX);

/// Gossips a user event to all agents of the datacenter, including this one. Raft is not involved.
async fn fire_event(local: &LocalServer, event: &NewEvent) -> Result<Uuid, Error> {
    let Some(gossip) = &local.gossip else {
        return Err(Error::Unavailable("gossip is not enabled on this server".to_owned()));
    };
    // The calling agent validated the event too, but it may run a different version.
    rpc::event::validate(event)?;
    if event.filters.size() > 0 {
        let filters = event.filters.clone();
        scheduler::offload(scheduler::Priority::Low, move || filters.check_compiles()).await?;
    }
    let id = event.id.unwrap_or_else(|| local.ids.generate());
    let (name, envelope) = rpc::event::encode(&event.with_id(id))
        .map_err(|error| Error::invalid(error.to_string()))?;
    let sent = gossip.user_event(&name, envelope.into(), false).await;
    sent.map_err(|error| match error {
        EventError::TooLarge | EventError::Name => Error::invalid(error.to_string()),
        EventError::Closed => Error::Unavailable(error.to_string()),
    })?;
    Ok(id)
}

/// Returns the one of `peers` that has this node id or `ip:port`. `place` describes them in the error.
fn find_peer<'a>(
    local: &LocalServer,
    peers: &'a [Peer],
    wanted: &str,
    place: &str,
) -> Result<&'a Peer, Error> {
    let is_id = model::parse_uuid(wanted.as_bytes()).is_some();
    // Prefer current addresses: the log may still list another member at this one.
    let is_wanted = |peer: &&Peer| {
        if is_id {
            directory::node_id_of_peer(local, peer).eq_ignore_ascii_case(wanted)
        } else {
            local.addresses.resolve((*peer).clone()).address == wanted
        }
    };
    let in_log = || peers.iter().find(|peer| peer.address == wanted);
    peers.iter().find(is_wanted).or_else(in_log).ok_or_else(|| {
        let kind = if is_id { "id" } else { "address" };
        Error::NotFound(format!("{kind} {wanted:?} was not found {place} the Raft configuration"))
    })
}

/// Removes the server with this node id or address from the Raft configuration.
async fn remove_peer(local: &LocalServer, server: &str) -> Result<(), Error> {
    let status = local.consensus.status();
    let members = [status.voters, status.learners].concat();
    let peer = find_peer(local, &members, server, "in")?;
    tracing::info!("removing the server at {} from Raft on operator request", peer.address);
    local.consensus.remove(peer.id).await.map_err(membership_error)
}

/// Transfers leadership to the voter with this node id or address, or else to the most up-to-date voter.
async fn transfer_leader(local: &LocalServer, server: Option<&str>) -> Result<(), Error> {
    let Some(server) = server else {
        let transferred = local.consensus.transfer_to_any().await;
        return transferred.map(drop).map_err(transfer_error);
    };
    let voters = local.consensus.status().voters;
    let peer = find_peer(local, &voters, server, "among the voters of")?;
    local.consensus.transfer_leadership(peer.id).await.map_err(transfer_error)
}

fn transfer_error(error: MembershipError) -> Error {
    match error {
        MembershipError::Refused(reason) => {
            Error::Unavailable(format!("cannot transfer leadership: {reason}"))
        }
        error => membership_error(error),
    }
}

fn membership_error(error: MembershipError) -> Error {
    match error {
        MembershipError::NotLeader { .. } | MembershipError::Stopped => Error::NoLeader,
        MembershipError::OutcomeUnknown => Error::OutcomeUnknown,
        error => Error::Unavailable(error.to_string()),
    }
}

/// Returns the Raft peers. Asks Raft for them because its published status lags, and a server that
/// has just bootstrapped must never report an empty list.
async fn peers(local: &LocalServer, leadership: &LeaderTracker) -> Result<Peers, Error> {
    let (voters, learners) =
        (local.consensus.members().await).map_err(|error| Error::Unavailable(error.to_string()))?;
    let located = |peer| local.addresses.resolve(peer).address;
    let leader = leadership.log_status().leader;
    // Clients wait for a leader and then expect it to serve.
    let leader = leader.filter(|peer| peer.id != local.consensus.id() || leadership.leads());
    Ok(Peers {
        leader: leader.map(located).unwrap_or_default(),
        ids: voters.iter().chain(&learners).map(|peer| peer.id).collect(),
        servers: voters.into_iter().map(located).collect(),
    })
}
