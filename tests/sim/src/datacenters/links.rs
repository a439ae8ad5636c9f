//! Faults of the network between datacenters.

use rand::RngExt;

use super::federation::Federation;
use crate::history::datacenters::{DATACENTERS, Datacenter, name};
use crate::site::{SERVERS, wan_slot};

/// Maximum one-way delay of a healthy WAN, in milliseconds.
const DELAY_MAX_MS: u64 = 40;

/// A fault at one datacenter. The variant names are part of the trace hash.
#[derive(Clone, Copy, Debug)]
enum Fault {
    /// It is cut off from the others.
    Isolation,
    /// It is cut off from one other, while both reach the third.
    Pair,
    /// Its packets to the others vanish.
    Outbound,
    /// The packets of the others to it vanish.
    Inbound,
    /// Some links between its servers and remote ones are cut in one direction.
    Partial,
    /// Calls to some of its addresses arrive at servers of another datacenter.
    Misdelivery,
    /// The whole WAN drops, delays and duplicates messages.
    Loss,
}

const FAULTS: &[Fault] = &[
    Fault::Isolation,
    Fault::Pair,
    Fault::Outbound,
    Fault::Inbound,
    Fault::Partial,
    Fault::Misdelivery,
    Fault::Loss,
];

/// Injects one fault after the other, and leaves a healthy network. Returns their number.
pub(super) async fn inject_faults(federation: &Federation) -> u64 {
    let mut count = 0;
    while federation.pause(500..12_000).await {
        let (fault, datacenter) =
            (FAULTS[federation.draw(FAULTS.len())], federation.draw(DATACENTERS));
        let from = federation.now();
        inject(federation, fault, datacenter);
        // Long faults outlast the token cache and gossip's suspicion.
        federation.pause(if federation.happens(0.2) { 30_000..70_000 } else { 500..12_000 }).await;
        heal(federation);
        for affected in 0..DATACENTERS {
            if affected == datacenter || matches!(fault, Fault::Loss) {
                federation.record_outage(affected, from);
            }
        }
        count += 1;
    }
    count
}

/// Ends all faults of the WAN.
pub(super) fn heal(federation: &Federation) {
    federation.worlds[0].record("wan", || "healthy".to_owned());
    federation.wan.heal();
    federation.wan.set_quality(0.0, 0.0, DELAY_MAX_MS);
}

/// Cuts a datacenter off from the others, so that all packets vanish.
pub(super) fn isolate(federation: &Federation, datacenter: Datacenter) {
    federation.wan.disable_resets();
    inject(federation, Fault::Isolation, datacenter);
}

fn inject(federation: &Federation, fault: Fault, here: Datacenter) {
    federation.worlds[here].record("wan", || format!("{fault:?} at {}", name(here)));
    let next = (here + 1) % DATACENTERS;
    match fault {
        Fault::Isolation => cut(federation, |link| link.contains(&here)),
        Fault::Pair => cut(federation, |link| link.contains(&here) && link.contains(&next)),
        Fault::Outbound => cut(federation, |[from, _]| from == here),
        Fault::Inbound => cut(federation, |[_, to]| to == here),
        Fault::Partial => cut(federation, |link| link.contains(&here) && federation.happens(0.4)),
        Fault::Misdelivery => {
            for slot in 0..=federation.draw(SERVERS) {
                federation.wan.redirect(wan_slot(here, slot), wan_slot(next, slot));
            }
        }
        Fault::Loss => {
            let mut rng = federation.fork_rng();
            let (loss, delay) = (rng.random_range(0.02..0.3), rng.random_range(DELAY_MAX_MS..400));
            federation.wan.set_quality(loss, 0.05, delay);
        }
    }
}

/// Cuts the links between servers of different datacenters for which `is_cut([from, to])` holds.
fn cut(federation: &Federation, is_cut: impl Fn([Datacenter; 2]) -> bool) {
    let servers = (0..DATACENTERS * SERVERS).map(|number| (number / SERVERS, number % SERVERS));
    for (from, sender) in servers.clone() {
        for (to, receiver) in servers.clone() {
            if from != to && is_cut([from, to]) {
                federation.wan.cut(wan_slot(from, sender), wan_slot(to, receiver));
            }
        }
    }
}
