//! Clients that use one key in every datacenter, through a server or a client agent at home.
//!
//! Each value names the datacenter that it was written for. After a restore or a rebuild the clients
//! move on to a new key, so that the history of each key is that of one state.

use std::sync::Arc;

use rand::RngExt;
use rpc::{Cluster, RemoteBackend, ServerList};

use super::federation::{Federation, write_options};
use crate::check::{self, Violation};
use crate::clients::Client;
use crate::history::datacenters::{DATACENTERS, Datacenter, Period, name};
use crate::history::{Action, Moment, Outcome, Value};
use crate::network::server_addresses;
use crate::site::SERVERS;

/// Number of values that are reserved for each datacenter.
const VALUES: Value = 1_000_000;

/// Returns the value before the first one that is written to a datacenter.
pub(super) fn first_value(datacenter: Datacenter) -> Value {
    VALUES * (datacenter as Value + 1)
}

/// Sends requests from `home` until the faults end.
pub(super) async fn run(federation: &Federation, home: Datacenter) {
    let calls = Arc::new(federation.worlds[home].network.start_process(SERVERS).pool());
    let backend = RemoteBackend::new(calls, ServerList::new(federation.fork_rng().random()));
    backend.servers().set(server_addresses(SERVERS, &name(home)));
    let client_agent = Cluster::new(backend);
    let mut clients: [Client; DATACENTERS] =
        std::array::from_fn(|target| client(federation, home, target));
    while federation.pause(100..1_200).await {
        let target = federation.draw(DATACENTERS);
        let Some((mut handle, key)) = federation.any_server(home).zip(key(federation, target))
        else {
            continue;
        };
        if federation.happens(0.3) {
            handle.cluster = client_agent.clone();
        }
        let action = clients[target].draw_action(key);
        clients[target].perform(&handle, key, action).await;
    }
}

fn client(federation: &Federation, home: Datacenter, target: Datacenter) -> Client {
    let world = federation.worlds[target].clone();
    Client::new(home as u64 + 1, world, federation.fork_rng()).with_options(write_options(target))
}

fn replacements(federation: &Federation, datacenter: Datacenter) -> Vec<Period> {
    let history = federation.history.borrow();
    history.replacements.iter().filter(|it| it.datacenter == datacenter).copied().collect()
}

/// Returns the key in use, which is the number of past replacements; `None` during a replacement.
fn key(federation: &Federation, datacenter: Datacenter) -> Option<u32> {
    let replacements = replacements(federation, datacenter);
    let is_settled = replacements.iter().all(|period| period.to < Moment::MAX);
    u32::try_from(replacements.len()).ok().filter(|_| is_settled)
}

/// Reads a datacenter's key once more and checks its history. Returns the number of answered requests.
pub(super) async fn check(
    federation: &Federation,
    datacenter: Datacenter,
) -> Result<usize, Violation> {
    let world = &federation.worlds[datacenter];
    if let Some((handle, key)) = world.leader().zip(key(federation, datacenter)) {
        client(federation, datacenter, datacenter).perform(&handle, key, Action::Get).await;
    }
    let replacements = replacements(federation, datacenter);
    let mut history = world.take_history();
    for operation in &mut history.operations {
        if let Outcome::Found(Some(row)) = operation.outcome
            && row.value - row.value % VALUES != first_value(datacenter)
        {
            let what = format!("a read for {}: {operation:?}", name(datacenter));
            return Err(Violation::new("no request reaches a wrong datacenter", what));
        }
        let replaced = replacements.get(operation.key as usize);
        if replaced.is_some_and(|period| period.from <= operation.returned) {
            operation.outcome = Outcome::Unknown;
        }
    }
    check::check(&history, |_, _| None).map_err(|Violation { property, what }| {
        Violation::new(property, format!("{}: {what}", name(datacenter)))
    })?;
    Ok(history.operations.iter().filter(|it| it.outcome != Outcome::Unknown).count())
}
