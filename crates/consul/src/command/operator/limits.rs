//! `consul operator limits`.

use anyhow::{Context as _, Result};
use client::{Client, Lane, LaneUsage};

use crate::console::Console;
use crate::flags::{Parsed, Syntax, flags};
use crate::output::table::Table;
use crate::{http, output};

flags! {
    /// Flags of `operator limits`.
    struct Budgets {
        /// Limit writes of sessions and locks. Renewals are never limited.
        sessions: Option<u64> as "rate",
        /// Limit updates of checks.
        health: Option<u64> as "rate",
        /// Limit writes of nodes, services and prepared queries.
        catalog: Option<u64> as "rate",
        /// Limit all other writes of keys.
        keys: Option<u64> as "rate",
    }
}

pub(crate) const LIMITS: Syntax = Syntax {
    name: "operator limits",
    arguments: &[],
    summary: "Show and change the budgets for writes",
    about: "Show the budget and the load of each lane of writes, and the clients that write the most. A flag sets the \
            budget of its lane in writes per second, and 0 removes it. Writes beyond a budget get status 429.",
    example: "consul operator limits -keys=500",
    flags: &[Budgets::TABLE, output::FORMAT, http::STALE, http::DATACENTER, http::AGENT],
};

pub(crate) async fn limits(
    client: &Client,
    parsed: &Parsed,
    console: &mut Console<'_>,
) -> Result<()> {
    let wants_json = output::wants_json(parsed)?;
    let Budgets { sessions, health, catalog, keys } = Budgets::read(parsed);
    let budgets = [
        (Lane::Sessions, sessions),
        (Lane::Health, health),
        (Lane::Catalog, catalog),
        (Lane::Keys, keys),
    ];
    let changes = Vec::from_iter(budgets.into_iter().filter_map(|(lane, it)| Some((lane, it?))));
    if !changes.is_empty() {
        let written = client.set_limits(&changes, &http::write_options(parsed)).await;
        written.context("Error setting limits")?;
    }
    let limits = client.limits(&http::query_options(parsed)).await;
    let limits = limits.context("Error querying limits")?;
    if wants_json {
        output::print_json(console, &limits);
        return Ok(());
    }
    lanes_table(&limits.lanes).print(console);
    if limits.lanes.iter().any(|lane| !lane.sources.is_empty()) {
        console.println("");
        sources_table(&limits.lanes).print(console);
    }
    Ok(())
}

fn lanes_table(lanes: &[LaneUsage]) -> Table {
    let mut table = Table::new(["Lane", "Limit", "Writes/s", "InFlight", "Waiting", "Refused"]);
    for lane in lanes {
        let limit = if lane.limit == 0 { "none".to_owned() } else { format!("{}/s", lane.limit) };
        let [rate, in_flight, waiting, refused] =
            [lane.rate, lane.in_flight, lane.waiting, lane.refused].map(|it| it.to_string());
        table.row([&lane.name, &limit, &rate, &in_flight, &waiting, &refused]);
    }
    table
}

fn sources_table(lanes: &[LaneUsage]) -> Table {
    let mut table = Table::new(["Lane", "Source", "Writes/s", "Bytes/s", "Waiting", "Refused"]);
    for lane in lanes {
        for source in &lane.sources {
            let [rate, bytes, waiting, refused] =
                [source.rate, source.bytes, source.waiting, source.refused]
                    .map(|it| it.to_string());
            table.row([&lane.name, &source.address, &rate, &bytes, &waiting, &refused]);
        }
    }
    table
}
