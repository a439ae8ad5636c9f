//! The leader's background duties, which restart after each election and each restore.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use consensus::NodeId;
use locks::watch;
use model::Error;
use model::takeover::Phase;
use scheduler::profile::label;
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::acl;
use crate::backups::{self, orphans};
use crate::catalog::external_checks;
use crate::datacenters::kv_replication;
use crate::expiry::{self, lock_delays, sessions};
use crate::history;
use crate::leadership::LeaderTracker;
use crate::local::LocalServer;
use crate::membership::comparison::{self, repair};
use crate::membership::reconcile::Catalog;
use crate::membership::{self, restored_nodes, upgrade};
use crate::metrics;
use crate::requests::core::Core;
use crate::restore::{self, absentees, room, takeover};
use crate::trust::{self, datacenters, departures, eviction, gossip_keys};

/// The state machine's notifications of background work.
pub(crate) struct MachineSignals {
    /// Counts the replacements of the state, and the changes of its phase.
    pub(crate) replaced: watch::Receiver<u64>,
    /// Notified when an invalidated session leaves lock-delays that have not started yet.
    pub(crate) lock_delays_pending: Arc<Notify>,
}

/// Runs the duties whenever this server is the leader. Never returns.
pub(crate) async fn run(core: &Core, signals: &MachineSignals) {
    let work = async {
        let mut foreign_servers = BTreeSet::new();
        let mut leadership = core.leadership.subscribe();
        loop {
            let seen = leadership.borrow_and_update().clone();
            if seen.is_leader {
                Box::pin(lead(core, signals, &mut foreign_servers, seen.term)).await;
                set_ready(core, 0);
            } else if leadership.changed().await.is_err() {
                // Raft has stopped.
                std::future::pending::<()>().await;
            }
        }
    };
    tokio::select! {
        biased;
        () = track_leader(&core.leadership) => {}
        () = work => {}
    }
}

/// Wakes held requests on each leader change. Shares the duties' task for determinism: a `watch`
/// wakes several waiting tasks in random order.
async fn track_leader(tracker: &LeaderTracker) {
    let mut leadership = tracker.subscribe();
    loop {
        let now = leadership.borrow_and_update().clone();
        tracker.update_leader(&now);
        if leadership.changed().await.is_err() {
            // Raft has stopped, after reporting that there is no leader.
            std::future::pending::<()>().await;
        }
    }
}

/// Marks this server as caught up in `term`, or as not ready if `term` is 0.
fn set_ready(core: &Core, term: u64) {
    // The sample separates the replayed entries from new ones.
    core.leadership.set_ready(term, || drop(core.change_times.sample()));
}

/// Runs the duties until this server loses leadership of `term`.
async fn lead(
    core: &Core,
    signals: &MachineSignals,
    foreign_servers: &mut BTreeSet<NodeId>,
    term: u64,
) {
    let Core { local, proposer, repair, timers, autopilot, comparisons, .. } = core;
    let (state, pending) = (&local.state, &signals.lock_delays_pending);
    let mut leadership = core.leadership.subscribe();
    let term_ended = async {
        // A closed channel means that Raft has stopped.
        let _ = leadership.wait_for(|now| !now.is_leader || now.term != term).await;
    };
    let work = async {
        repair::step_down(&local.consensus, repair).await;
        let started = Instant::now();
        while let Err(error) = local.consensus.read_barrier().await {
            tracing::warn!("cannot catch up as the leader of term {term}: {error}");
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        metrics::record(&metrics::BARRIER, started);
        metrics::BARRIERS.increment(1);
        proposer.resume_log_clock();
        // The log clock is 0 before a cluster's first command.
        let is_new = local.state.view().clock_ms() == 0;
        Box::pin(takeover::found(local, proposer)).await;
        while let Err(error) = history::settings::start_timeline(local, proposer).await {
            tracing::warn!("cannot start a timeline of history: {error}");
            if !matches!(error, Error::NoLeader | Error::OutcomeUnknown) {
                break;
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        Box::pin(upgrade::begin(local, proposer, is_new)).await;
        let _backups = core.backups.lead(local.clock.now_ms());
        Box::pin(backups::found(&core.backups)).await;
        // Clients use the master token as soon as they see a leader or its node in the catalog.
        while let Err(error) = acl::built_in::ensure_tokens(local, proposer).await {
            tracing::warn!("cannot create the built-in ACL tokens: {error}");
            if !matches!(error, Error::NoLeader | Error::OutcomeUnknown) {
                // `reconcile_catalog` retries, so this need not block the other duties.
                break;
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        set_ready(core, term);
        tracing::info!("leader of term {term}");
        tokio::select! {
            biased;
            // In-flight expirations survive a restore, so this duty is notified instead of
            // restarted.
            () = label("sessions", sessions::run(timers, state, proposer, term)) => {}
            () = label("lock delays", lock_delays::run(state, proposer, pending)) => {}
            () = label("autopilot", autopilot.run()) => {}
            // It ends, and with it all duties, when this server is quarantined.
            () = label("comparison", comparison::duty::run(local, repair, comparisons)) => {}
            () = run_restartable_duties(core, signals, foreign_servers) => {}
        }
    };
    tokio::select! {
        biased;
        () = term_ended => {}
        () = work => {}
    }
}

/// Runs the duties that restart when the state is replaced.
async fn run_restartable_duties(
    core: &Core,
    signals: &MachineSignals,
    foreign_servers: &mut BTreeSet<NodeId>,
) {
    let Core { local, proposer, resolver, trust, backups, snapshots, .. } = core;
    let catalog =
        Catalog { local, proposer, generations: &core.generations, autopilot: &core.autopilot };
    let acl_replicator = core.acls.replicator();
    let lacking_backups = |index, time_ms| backups::lacking(backups, index, time_ms);
    announce(local, NEW_LEADER).await;
    let (restore_index, index) = {
        let view = local.state.view();
        (view.restore_index(), view.index())
    };
    // The leader that committed a restore may have failed before it could announce it.
    if restore_index > 0 && index.saturating_sub(restore_index) < RECENT_ENTRIES {
        announce(local, RESTORED).await;
    }
    let mut replaced = signals.replaced.clone();
    let mut is_own_catalog = false;
    loop {
        while !local.gate.is_serving() {
            Box::pin(pause_duties(core)).await;
        }
        replaced.borrow_and_update();
        Box::pin(orphans::release(local, proposer)).await;
        if is_own_catalog {
            Box::pin(restored_nodes::reconcile(&catalog)).await;
        }
        tokio::select! {
            biased;
            changed = replaced.changed() => if changed.is_err() { return },
            () = restore::abort_abandoned(snapshots, proposer) => {}
            () = label("reconcile peers", membership::reconcile_peers(&catalog, foreign_servers)) => {}
            () = label("reconcile catalog", membership::reconcile_catalog(&catalog, resolver)) => {}
            () = label("authority", trust::duty::run(trust)) => {}
            () = label("authority", gossip_keys::duty::run(trust, &lacking_backups)) => {}
            () = label("absent agents", absentees::run(local, backups)) => {}
            () = label("departed nodes", departures::run(trust)) => {}
            () = label("datacenter tokens", datacenters::run(trust)) => {}
            () = label("eviction", eviction::run(trust)) => {}
            () = label("backups", backups::duty::run(backups)) => {}
            () = label("external checks", Box::pin(external_checks::run(local, proposer, &core.runners))) => {}
            () = label("kept states", Box::pin(room::run(local, proposer))) => {}
            () = label("token expiry", expiry::tokens::run(local, proposer)) => {}
            () = label("acl replication", acl_replicator.run()) => {}
            () = label("kv replication", kv_replication::run(&core.datacenters, proposer, &core.kv_replication)) => {}
        }
        is_own_catalog = snapshots.take_own_catalog() && local.gate.is_serving();
        if local.gate.is_serving() {
            tracing::info!("a snapshot was restored; restarting the leader duties");
            announce(local, RESTORED).await;
        }
    }
}

/// Waits until the cluster serves. Meanwhile no token expires, no node is marked or removed, and the voters stay.
async fn pause_duties(core: &Core) {
    let Core { local, proposer, snapshots, .. } = core;
    loop {
        let phase = local.gate.phase();
        tracing::info!("this cluster {}", phase.description());
        if phase == Phase::Serving {
            break;
        }
        tokio::select! {
            biased;
            () = local.gate.until_left(phase) => {}
            () = restore::abort_abandoned(snapshots, proposer) => {}
        }
    }
    // HashiCorp's agents know only the first event. They compare their services with the catalog after it.
    announce(local, NEW_LEADER).await;
    announce(local, RESTORED).await;
}

/// Sends an event with this server's name to all members.
async fn announce(local: &LocalServer, event: &str) {
    if let Some(gossip) = &local.gossip {
        let name = Bytes::from(local.config.node_name.clone());
        if let Err(error) = gossip.user_event(event, name, false).await {
            tracing::warn!("cannot broadcast the event {event}: {error}");
        }
    }
}

/// The event that Consul 0.7.1 sends on gaining leadership. Members then retry their pending writes at once.
const NEW_LEADER: &str = "consul:new-leader";

/// The event after a restore. Agents then compare their services with the catalog.
const RESTORED: &str = "consul:restored";

/// For how many entries after a restore a new leader announces it again.
const RECENT_ENTRIES: u64 = 1000;
