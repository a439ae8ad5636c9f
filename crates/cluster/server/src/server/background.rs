//! The server's background task. It passes each job the parts that the job needs.

use std::sync::Arc;

use futures::stream::{FuturesUnordered, StreamExt as _};
use locks::watch;
use scheduler::profile::label;

use super::duties::{self, MachineSignals};
use crate::access::refresh_tokens;
use crate::datacenters::wan;
use crate::expiry::tombstones;
use crate::leadership::in_place;
use crate::local::known_rooms::KnownRooms;
use crate::local::{capacity, state_age};
use crate::membership::comparison::repair;
use crate::membership::too_old;
use crate::reads::subscriptions;
use crate::requests::coordinates;
use crate::requests::core::Core;
use crate::trust::eviction;
use crate::{generation, history};

/// Runs the server's background work until shutdown.
pub(crate) async fn run(
    core: Arc<Core>,
    signals: MachineSignals,
    known_rooms: KnownRooms,
    mut stop: watch::Receiver<bool>,
) {
    let Core { local, leadership, proposer, repair, comparisons, .. } = &*core;
    let tracking_addresses = async {
        if let Some(gossip) = &local.gossip {
            let changed = || leadership.addresses_changed();
            local.addresses.watch(gossip, &local.config.datacenter, changed).await;
        }
        std::future::pending().await
    };
    // One task, for determinism: a `watch` wakes several waiting tasks in random order.
    tokio::select! {
        biased;
        _ = stop.wait_for(|stop| *stop) => {}
        () = job(tracking_addresses) => {}
        () = job(capacity::run(local, known_rooms)) => {}
        () = job(too_old::run(local)) => {}
        () = job(eviction::ban(local)) => {}
        () = job(generation::duty::run(local, leadership, &core.generations)) => {}
        () = job(label("leader", duties::run(&core, &signals))) => {}
        () = job(label("history", history::run(&core.history))) => {}
        () = job(label("subscriptions", subscriptions::run(&core.subscriptions))) => {}
        () = job(label("coordinates", coordinates::run(&core))) => {}
        () = job(core.lists.run()) => {}
        () = job(core.reads.recent_matches.run()) => {}
        () = job(core.change_times.run()) => {}
        () = job(state_age::run(local)) => {}
        () = job(local.journal.fill_gaps(&*local.transport, || local.peers())) => {}
        () = job(repair::run(local, leadership, repair, comparisons)) => {}
        () = job(refresh_tokens(&core.resolver)) => {}
        () = job(core.bootstrapper.run()) => {}
        () = job(in_place::hasten_elections(local)) => {}
        () = job(label("tombstones", tombstones::run(local, leadership, proposer, &signals.replaced))) => {}
        () = job(label("wan", wan::run(local, leadership))) => {}
    }
}

/// Moves a job to the heap, where it is polled only when it is woken itself, and not with all others of the task.
fn job(work: impl Future<Output = ()>) -> impl Future<Output = ()> {
    FuturesUnordered::from_iter([work]).collect()
}
