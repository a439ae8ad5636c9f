//! The server's background task. It passes each job the parts that the job needs.

use std::sync::Arc;

use scheduler::profile::label;
use tokio::sync::watch;

use crate::access::refresh_tokens;
use crate::comparison::repair;
use crate::core::Core;
use crate::leader::{self, MachineSignals};
use crate::{coordinates, history, levels, state_age, subscriptions, tombstones, wan};

/// Runs the server's background work until shutdown.
pub(crate) async fn run(core: Arc<Core>, signals: MachineSignals, mut stop: watch::Receiver<bool>) {
    let Core { local, leadership, proposer, repair, duties, .. } = &*core;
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
        () = tracking_addresses => {}
        () = Box::pin(levels::run(local)) => {}
        () = label("leader", leader::run(&core, &signals)) => {}
        () = label("history", Box::pin(history::run(&core))) => {}
        () = label("subscriptions", Box::pin(subscriptions::run(&core))) => {}
        () = label("coordinates", coordinates::run(&core)) => {}
        () = core.change_times.run() => {}
        () = state_age::run(local) => {}
        () = Box::pin(local.journal.fill_gaps(&*local.transport, || local.peers())) => {}
        () = Box::pin(repair::run(local, leadership, repair, &duties.comparisons)) => {}
        () = Box::pin(refresh_tokens(&core.resolver)) => {}
        () = core.bootstrapper.run() => {}
        () = label("tombstones", tombstones::run(local, leadership, proposer, &signals.replaced)) => {}
        () = label("wan", wan::run(local, leadership)) => {}
    }
}
