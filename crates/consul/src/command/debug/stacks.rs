//! The agent's CPU time by stack of labels, summed over the samples of `/v1/agent/profile`.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use crate::output::table::Table;

/// Microseconds by stack.
#[derive(Default)]
pub(super) struct Stacks(BTreeMap<String, u64>);

impl Stacks {
    /// Adds folded stacks.
    pub(super) fn add(&mut self, folded: &str) {
        for (stack, micros) in folded.lines().filter_map(|it| it.rsplit_once(' ')) {
            let total = self.0.entry(stack.to_owned()).or_default();
            *total = total.saturating_add(micros.parse().unwrap_or(0));
        }
    }

    /// Returns the input for flame graph tools.
    pub(super) fn folded(&self) -> String {
        self.0.iter().map(|(stack, micros)| format!("{stack} {micros}\n")).collect()
    }

    /// Returns a table with the largest times first; `None` without any time.
    pub(super) fn report(&self) -> Option<String> {
        let total: f64 = self.0.values().map(|it| *it as f64).sum();
        let mut rows: Vec<_> = self.0.iter().collect();
        rows.sort_by_key(|(_, micros)| Reverse(**micros));
        let mut table = Table::new(["Work", "CPU ms", "Share"]);
        for (stack, &micros) in rows {
            let (ms, percent) = (micros as f64 / 1000.0, micros as f64 / total * 100.0);
            table.row([stack, &format!("{ms:.1}"), &format!("{percent:.1} %")]);
        }
        (total > 0.0)
            .then(|| format!("CPU time by kind of work, without nested work:\n{table}\n\n"))
    }
}
