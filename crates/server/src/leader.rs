//! The leader's background duties, which restart after each election and each restore.

mod acl;
pub(crate) mod acl_replication;
pub(crate) mod autopilot;
pub(crate) mod comparison;
pub(crate) mod kv_replication;
mod lock_delays;
mod peers;
mod promotion;
mod reconcile;
mod sessions;
mod token_expiry;

use std::pin::pin;
use std::time::Duration;

use bytes::Bytes;
use gossip::{Event, Events, Gossip, Member, Status};
use model::Error;
use scheduler::profile::label;
use tokio::time::Instant;

use self::reconcile::{CatalogMember, Sweep};

pub(crate) use self::acl::ensure_tokens;
pub(crate) use self::sessions::{SessionTimers, renew};

use crate::comparison::repair;
use crate::core::Core;
use crate::metrics;
use crate::restore;

/// The delay before a failed duty is retried.
const RETRY: Duration = Duration::from_secs(5);

/// The interval between full reconciliations, as in the original.
const INTERVAL: Duration = Duration::from_secs(60);

/// Runs the duties whenever this server is the leader. Never returns.
pub(crate) async fn run(core: &Core) {
    let work = async {
        let mut leadership = core.leadership.clone();
        loop {
            let seen = leadership.borrow_and_update().clone();
            if seen.is_leader {
                Box::pin(lead(core, seen.term)).await;
                core.set_ready(0);
            } else if leadership.changed().await.is_err() {
                // Raft has stopped.
                std::future::pending::<()>().await;
            }
        }
    };
    tokio::select! {
        biased;
        () = track_leader(core) => {}
        () = work => {}
    }
}

/// Wakes held requests on each leader change. Shares the duties' task for determinism: a `watch`
/// wakes several waiting tasks in random order.
async fn track_leader(core: &Core) {
    let mut leadership = core.leadership.clone();
    loop {
        let now = leadership.borrow_and_update().clone();
        core.update_leader(&now);
        if leadership.changed().await.is_err() {
            // Raft has stopped, after reporting that there is no leader.
            std::future::pending::<()>().await;
        }
    }
}

/// Runs the duties until this server loses leadership of `term`.
async fn lead(core: &Core, term: u64) {
    let mut leadership = core.leadership.clone();
    let term_ended = async {
        // A closed channel means that Raft has stopped.
        let _ = leadership.wait_for(|now| !now.is_leader || now.term != term).await;
    };
    let work = async {
        repair::step_down(core).await;
        let started = Instant::now();
        while let Err(error) = core.consensus.read_barrier().await {
            tracing::warn!("cannot catch up as the leader of term {term}: {error}");
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        metrics::record(&metrics::BARRIER, started);
        core.resume_log_clock();
        // Clients use the master token as soon as they see a leader or its node in the catalog.
        while let Err(error) = acl::ensure_tokens(core).await {
            tracing::warn!("cannot create the built-in ACL tokens: {error}");
            if !matches!(error, Error::NoLeader | Error::OutcomeUnknown) {
                // `reconcile_catalog` retries, so this need not block the other duties.
                break;
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        core.set_ready(term);
        tracing::info!("leader of term {term}");
        tokio::select! {
            biased;
            // In-flight expirations survive a restore, so this duty is notified instead of
            // restarted.
            () = label("sessions", sessions::run(core, term)) => {}
            () = label("lock delays", lock_delays::run(core)) => {}
            () = label("autopilot", autopilot::run(core)) => {}
            // It ends, and with it all duties, when this server is quarantined.
            () = label("comparison", comparison::run(core)) => {}
            () = run_restartable_duties(core) => {}
        }
    };
    tokio::select! {
        biased;
        () = term_ended => {}
        () = work => {}
    }
}

/// Runs the duties that restart when the state is replaced.
async fn run_restartable_duties(core: &Core) {
    announce(core).await;
    let mut replaced = core.replaced.clone();
    loop {
        replaced.borrow_and_update();
        tokio::select! {
            biased;
            changed = replaced.changed() => if changed.is_err() { return },
            () = restore::abort_abandoned(core) => {}
            () = label("reconcile peers", reconcile_peers(core)) => {}
            () = label("reconcile catalog", reconcile_catalog(core)) => {}
            () = label("token expiry", token_expiry::run(core)) => {}
            () = label("acl replication", acl_replication::run(core)) => {}
            () = label("kv replication", kv_replication::run(core)) => {}
        }
        tracing::info!("a snapshot was restored; restarting the leader duties");
    }
}

/// Announces the new leader, so that members retry their pending writes at once.
async fn announce(core: &Core) {
    if let Some(gossip) = &core.gossip {
        let name = Bytes::from(core.config.node_name.clone());
        if let Err(error) = gossip.user_event(NEW_LEADER, name, false).await {
            tracing::warn!("cannot broadcast the new-leader event: {error}");
        }
    }
}

/// The event that the original sends on gaining leadership.
const NEW_LEADER: &str = "consul:new-leader";

/// Reconciles the Raft configuration with gossip.
async fn reconcile_peers(core: &Core) {
    match &core.gossip {
        Some(gossip) => peers::run(core, gossip).await,
        None => std::future::pending().await,
    }
}

/// Reconciles tokens and the whole catalog periodically, and a single member on each of its events.
async fn reconcile_catalog(core: &Core) {
    let mut events = core.gossip.as_ref().map(Gossip::subscribe);
    let mut sweep = Sweep::default();
    loop {
        let pause = match reconcile_all(core, &mut sweep).await {
            Ok(pause) => pause,
            Err((what, error)) => {
                tracing::warn!("cannot {what}: {error}; trying again in {RETRY:?}");
                RETRY
            }
        };
        let mut next_sweep = pin!(tokio::time::sleep(pause));
        loop {
            let event = tokio::select! {
                biased;
                event = next(&mut events) => event,
                () = &mut next_sweep => break,
            };
            let subject = match event {
                Event::Joined(member)
                | Event::Updated(member)
                | Event::Leaving(member)
                | Event::Left(member)
                | Event::Failed(member) => {
                    // Use the current status: a refuted failure must not invalidate sessions.
                    let now = core.gossip.as_ref().and_then(|pool| pool.member(&member.name));
                    let member = now.unwrap_or(member);
                    CatalogMember::of(&member, &core.config)
                        .filter(|_| !is_superseded(core, &member))
                }
                Event::Reaped(member) => CatalogMember::reaped(&member, &core.config)
                    .filter(|_| !is_superseded(core, &member)),
                Event::User(_) => None,
                Event::Missed(count) => {
                    tracing::warn!("missed {count} member events; reconciling all members");
                    break;
                }
            };
            if let Some(subject) = subject
                && let Err(error) = reconcile::reconcile_member(core, &subject).await
            {
                tracing::warn!("cannot reconcile a member with the catalog: {error}");
                next_sweep.as_mut().reset(Instant::now() + RETRY);
            }
        }
    }
}

fn is_superseded(core: &Core, member: &Member) -> bool {
    let pool = core.gossip.as_ref();
    member.status != Status::Alive
        && pool
            .is_some_and(|pool| reconcile::is_superseded(member, &pool.members_named(&member.name)))
}

async fn next(events: &mut Option<Events>) -> Event {
    if let Some(events) = events
        && let Some(event) = events.next().await
    {
        return event;
    }
    // There is no pool, or it has ended, and so will this server.
    std::future::pending().await
}

async fn reconcile_all(core: &Core, sweep: &mut Sweep) -> Result<Duration, (&'static str, Error)> {
    let failed = |what| move |error| (what, error);
    acl::run(core).await.map_err(failed("create the built-in ACL tokens"))?;
    let started = Instant::now();
    let swept = sweep.run(core).await;
    metrics::record(&metrics::RECONCILE, started);
    swept.map_err(failed("reconcile members with the catalog"))
}
