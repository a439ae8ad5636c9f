//! The bulk writers, and the operator who changes their budget.

use std::collections::BTreeSet;
use std::ops::Range;

use model::{Command, KvEntry, KvOp, KvVerb, Lane, Text};
use rand::RngExt;

use super::client::Client;
use crate::history::overload::{Kind, VALUE_BYTES};

/// Budgets for keys, in operations per second. All are below what the disks can write.
pub(super) const BUDGETS: Range<u64> = 40..140;

/// The prefix of the keys that show which bulk writes took effect.
const MARKERS: &str = "markers/";

/// Writes as fast as one connection can, until the run ends.
pub(super) async fn write(mut client: Client, source: usize) {
    let value = Text::from(vec![b'x'; VALUE_BYTES as usize]);
    let set = |key: String, value| KvOp { verb: KvVerb::Set, key: key.into(), value, flags: 0 };
    while !client.world.is_stopping() {
        let marker = client.world.value();
        let ops = vec![
            set(format!("bulk/{source}"), value.clone()),
            set(format!("{MARKERS}{marker}"), Text::default()),
        ];
        client.write(Kind::Bulk { source, marker }, Command::Txn(ops)).await;
    }
}

/// Returns the markers among these entries.
pub(super) fn markers(entries: &[KvEntry]) -> BTreeSet<u64> {
    let keys = entries.iter().filter_map(|entry| str::from_utf8(entry.key()).ok());
    keys.filter_map(|key| key.strip_prefix(MARKERS)?.parse().ok()).collect()
}

/// Sets and removes budgets until the faults end. That of sessions is far below the rate of renewals.
pub(super) async fn change_budgets(mut client: Client) {
    while !client.world.with(|state| state.faults_are_over) {
        let budgets = [(Lane::Keys, BUDGETS), (Lane::Sessions, 1..20)].map(|(lane, range)| {
            (lane, if client.rng.random_bool(0.5) { client.rng.random_range(range) } else { 0 })
        });
        client.world.record("budgets", || format!("{budgets:?}"));
        client.write(Kind::Operator, Command::LimitsSet(budgets.into())).await;
        client.pause(500..6_000).await;
    }
}
