//! The longest gaps that applications at client agents see during each kind of outage, in the production set-up.
//!
//! `site.rs` gives each agent a network namespace, `probes.rs` are the applications, and this file has the faults.
//!
//! `outages` runs only if it is named. Applications at three client agents write and ask DNS every 50 ms, and watch
//! keys. A figure is the longest gap at the worst agent. A fault is observed until all have worked for 4 s, and for at
//! most 45 s.

mod probes;
mod site;

use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};

use self::probes::{Gaps, Probes};
use self::site::{SERVERS, Site};
use super::table::Measure;
use super::{Benchmark, Setup};

/// It needs namespaces, in which no other benchmark was measured, so it runs only if it is named.
pub(super) const BENCHMARK: Benchmark = Benchmark {
    name: "outages",
    about: "gaps of writes, DNS and watchers at client agents during six kinds of outage; only by name",
    measure: outages,
};

/// The longest time for which a fault is observed. A gap that has not ended by then counts up to that point.
const OBSERVED_MAX: Duration = Duration::from_secs(45);

/// How long a total outage lasts. Gossip has called everyone failed by then.
const TOTAL_OUTAGE: Duration = Duration::from_secs(25);

/// A fault, with the targets in seconds for writes, DNS and watchers.
struct Outage {
    name: &'static str,
    targets: [f64; 3],
    /// Causes it, and returns the time from which gaps count.
    cause: fn(&mut Site) -> Result<Instant>,
    /// Whether no request may fail.
    is_planned: bool,
}

/// The target where the fault must not be noticed: the pause between two probes, and the jitter of a busy machine.
const NONE: f64 = 0.3;

const OUTAGES: [Outage; 7] = [
    Outage {
        name: "planned restarts",
        targets: [0.3, NONE, 1.0],
        cause: restart_each,
        is_planned: true,
    },
    unplanned("leader powered off", [2.5, 0.5, 4.0], |site| site.power_off(site.leader()?)),
    unplanned("leader paused", [2.5, 0.5, 4.0], |site| site.pause(site.leader()?)),
    unplanned("follower powered off", [NONE, 0.5, 4.0], |site| {
        site.power_off(site.busiest_follower()?)
    }),
    unplanned("leader cut from the servers", [3.0, 5.0, 5.0], |site| {
        site.cut_from_servers(site.leader()?)
    }),
    unplanned("connections forgotten", [5.0, 5.0, 6.0], Site::forget_connections),
    unplanned("after a total outage", [3.0, 2.0, 4.0], total_outage),
];

const fn unplanned(
    name: &'static str,
    targets: [f64; 3],
    cause: fn(&mut Site) -> Result<Instant>,
) -> Outage {
    Outage { name, targets, cause, is_planned: false }
}

fn outages(setup: &Setup) -> Result<Vec<Measure>> {
    let mut site = Site::start(setup)?;
    let probes = Probes::start(site.clients())?;
    let mut rows = Vec::new();
    for Outage { name, targets, cause, is_planned } in OUTAGES {
        let mut measure = || {
            site.heal()?;
            probes.wait_until_steady()?;
            let began = cause(&mut site)?;
            anyhow::Ok(probes.gaps_since(began, OBSERVED_MAX))
        };
        let Gaps { writes, dns, watchers, failed } = measure().context(name)?;
        let gaps = [("writes", writes), ("DNS", dns), ("watchers", watchers)];
        for ((what, gap), target) in gaps.into_iter().zip(targets) {
            rows.push(Measure::at_most(format!("{name}: {what}"), "s", gap.as_secs_f64(), target));
        }
        if is_planned {
            rows.push(Measure::at_most(format!("{name}: failed requests"), "", failed as f64, 0.0));
        }
    }
    Ok(rows)
}

/// Restarts the servers as the upgrade guide says: the leader last, and each when the one before is ready.
fn restart_each(site: &mut Site) -> Result<Instant> {
    let (began, leader) = (Instant::now(), site.leader()?);
    for server in (1..=SERVERS).map(|offset| (leader + offset) % SERVERS) {
        site.restart(server)?;
    }
    Ok(began)
}

fn total_outage(site: &mut Site) -> Result<Instant> {
    site.cut_all_servers()?;
    sleep(TOTAL_OUTAGE);
    site.reconnect()?;
    Ok(Instant::now())
}
