//! The read pipeline: route, authorize, read from a state view, and block on what was read.

use std::sync::atomic::Ordering::Relaxed;

use model::{Error, ReadRequest, ReadResponse};
use rpc::{Consistency, Hop, Meta, ReadOptions, Request, Response, ServerError, WithMeta};
use tokio::time::{Duration, Instant};

use super::core::Core;
use super::{failover, gate};
use crate::access;
use crate::acl;
use crate::datacenters::kv_replication;
use crate::history;
use crate::leadership::route::{self, ForwardOutcome, LeaderRequest, Target};
use crate::local::gate::check_phase;
use crate::metrics;
use crate::reads::executor::{Attempt, Outcome};
use crate::reads::selection::Selection;
use crate::reads::{change_times, registry, subscriptions};
use crate::trust;

/// A blocking query that was served for this long before it lost its leader gets a new hold
/// timeout.
const HOLD_RESET_AFTER: Duration = Duration::from_secs(1);

/// Time between two checks whether a server without the cluster's state can answer.
const STATE_POLL: Duration = Duration::from_millis(20);

/// Serves a read. With an index it is a blocking query, which waits for a newer result.
///
/// Reads are idempotent, so they are retried against the current leader until the hold timeout.
pub(crate) async fn read(
    core: &Core,
    hop: Hop,
    request: &ReadRequest,
    options: &ReadOptions,
) -> Result<WithMeta<ReadResponse>, ServerError> {
    if awaits_own_journal(core, request, options) {
        // Members try another server after this error.
        return Err(ServerError::NotLeader);
    }
    if !core.local.serves(&options.datacenter) {
        // Boxed so that it doesn't enlarge the futures of local requests.
        return Box::pin(trust::dns::relay_read(&core.trust, hop, request, options)).await;
    }
    gate::check_read(core, request)?;
    if let ReadRequest::ListPage(request) = request {
        return Box::pin(core.lists.read(&core.local, hop, request, options)).await;
    }
    let deadline = (options.index > 0).then(|| Instant::now() + options.wait);
    let is_stale = options.consistency == Consistency::Stale;
    let is_catching_up = || core.local.is_behind_relayed_reads() && core.leadership.knows_leader();
    if is_stale && core.local.has_state() && !is_catching_up() {
        let result = read_local(core, request, options, deadline).await;
        core.acls.log_denial(request.name(), &options.token, &result);
        match result {
            // The leader answers for a server that must not use its state.
            Err(Error::NoLeader) if core.local.is_quarantined() => {}
            // It also answers for one that is behind a cursor, or has a gap.
            Err(Error::NoLeader) if history::is_read(request) => {}
            result => return result.map_err(ServerError::Failed),
        }
    }
    if is_stale && !core.leadership.knows_leader() {
        // Members of all releases try another server after this error.
        return Err(ServerError::NotLeader);
    }
    let mut routing = LeaderRequest::new(&core.leadership, hop);
    loop {
        let target = routing.target().await?;
        let started = Instant::now();
        match &target {
            Target::Local => {
                // A deposed leader may be cut off from the changes, and the caller can ask its successor.
                let is_handed_back = hop == Hop::Forwarded && deadline.is_some();
                let result = tokio::select! {
                    biased;
                    result = read_local(core, request, options, deadline) => result,
                    () = core.leadership.until_deposed(), if is_handed_back => Err(Error::NoLeader),
                };
                core.acls.log_denial(request.name(), &options.token, &result);
                if !matches!(result, Err(Error::NoLeader)) {
                    return result.map_err(ServerError::Failed);
                }
            }
            Target::Remote(leader) => {
                let wait = deadline.map_or(Duration::ZERO, |at| at.duration_since(started));
                let forwarded =
                    move || Request::Read(request.clone(), ReadOptions { wait, ..options.clone() });
                // Boxed so that it doesn't enlarge the future of every local blocking query.
                match Box::pin(route::forward_read(&core.leadership, leader, forwarded)).await? {
                    ForwardOutcome::Response(Response::Read(result)) => {
                        if is_stale {
                            core.local.relayed_index.fetch_max(result.meta.index, Relaxed);
                        }
                        return Ok(result);
                    }
                    ForwardOutcome::Response(_) => return Err(route::unexpected_response()),
                    ForwardOutcome::NotDone | ForwardOutcome::Unknown => {}
                }
            }
        }
        let now = Instant::now();
        if now - started >= HOLD_RESET_AFTER && deadline.is_some_and(|at| now < at) {
            routing.reset_timeout();
        }
        routing.failed(&target);
    }
}

/// Serves a read of this agent, which has no other server to try: a stale read waits for the state or a leader.
pub(crate) async fn read_in_process(
    core: &Core,
    request: &ReadRequest,
    options: &ReadOptions,
) -> Result<WithMeta<ReadResponse>, ServerError> {
    if gate::delays(&core.local, &options.datacenter, |phase| gate::answers_read(phase, request)) {
        Box::pin(gate::wait(&core.local)).await;
    }
    let can_answer = || {
        let has_state = core.local.has_state() && !core.local.is_quarantined();
        (has_state || core.leadership.knows_leader()) && !awaits_own_journal(core, request, options)
    };
    if options.consistency == Consistency::Stale
        && !matches!(request, ReadRequest::ListPage(_))
        && core.local.serves(&options.datacenter)
        && !can_answer()
    {
        let deadline = Instant::now() + core.local.config.rpc_hold_timeout;
        while !can_answer() && Instant::now() < deadline {
            tokio::time::sleep(STATE_POLL).await;
        }
    }
    read(core, Hop::First, request, options).await
}

/// Returns whether a stale read asks what this server's journal has, while other stale reads go to the leader.
fn awaits_own_journal(core: &Core, request: &ReadRequest, options: &ReadOptions) -> bool {
    let is_catching_up = || core.local.is_behind_relayed_reads() && core.leadership.knows_leader();
    options.consistency == Consistency::Stale
        && history::describes_journal(request)
        && core.local.serves(&options.datacenter)
        && (!core.local.has_state() || is_catching_up())
}

/// Serves a read from the local state, at the requested consistency.
///
/// [`Error::NoLeader`] means that this server cannot guarantee that consistency.
async fn read_local(
    core: &Core,
    request: &ReadRequest,
    options: &ReadOptions,
    deadline: Option<Instant>,
) -> Result<WithMeta<ReadResponse>, Error> {
    if history::is_read(request) {
        return Box::pin(history::read(&core.history, request, options, deadline)).await;
    }
    if let ReadRequest::ListChanges(request) = request {
        return Box::pin(subscriptions::read(&core.subscriptions, request, options, deadline))
            .await;
    }
    let mut has_waited = false;
    let mut result = loop {
        let started = Instant::now();
        metrics::QUERIES.increment(1);
        core.leadership.ensure_consistency(options.consistency).await?;
        let age = core.leadership.last_contact();
        let view = core.resolver.view_for(&options.token).await?;
        check_phase(&core.local, |phase| gate::answers_read(phase, request))?;
        if acl::is_global_read(&core.acls, &view, request, &options.token) {
            drop(view);
            return Box::pin(acl::forward_read(&core.acls, request, options)).await;
        }
        let token = registry::query_token(request, &view).unwrap_or(&options.token);
        let reword =
            |error| acl::denial::reword(&core.local.config, &view, request, options, error);
        let permissions = match core.resolver.authorize(&view, token, request.token_check()).await {
            Ok(permissions) => permissions,
            Err(error) => {
                let response =
                    registry::missing_query(request, &view).ok_or_else(|| reword(error))?;
                let meta = core.leadership.meta(age, view.index());
                return Ok(WithMeta { response, meta });
            }
        };
        let checked = match request.authorize(&permissions) {
            Ok(None) => access::keys::authorize_read(&view, request, &permissions),
            refused => refused.map_err(reword),
        };
        if let Some(response) = checked? {
            let meta = core.leadership.meta(age, view.index());
            return Ok(WithMeta { response, meta });
        }
        access::listing::authorize_read(&core.local, &view, request, &permissions)?;
        let is_due = deadline.is_none_or(|at| Instant::now() >= at);
        let after = if is_due { 0 } else { options.index };
        let times = core.change_times.for_request(request);
        let selection =
            Selection::of(request, options.criteria.as_ref(), &core.reads.recent_matches);
        let attempt = Attempt { view, times, permissions, selection, after, has_waited, started };
        let mut subscription = match core.reads.execute(request, attempt).await? {
            Outcome::Ready { found, is_filtered } => {
                let meta = Meta { is_filtered, ..core.leadership.meta(age, found.index) };
                break WithMeta { meta, response: found.response };
            }
            Outcome::Unchanged(subscription) => subscription,
        };
        let deadline = deadline.unwrap_or_else(Instant::now);
        has_waited = true;
        let _waiting = metrics::WaitingQuery::begin();
        tokio::select! {
            biased;
            () = subscription.changed() => {}
            () = tokio::time::sleep_until(deadline) => {}
        }
    };
    if change_times::has_times(request) {
        Box::pin(change_times::prefer_stamps(&core.local, &mut result.response)).await;
    }
    core.timers.add_expiry(&mut result.response);
    kv_replication::identify_source(
        &core.local,
        &core.kv_replication,
        request,
        &mut result.response,
    );
    failover::fail_over(core, request, options, &mut result).await;
    Ok(result)
}
