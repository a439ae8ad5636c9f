//! Where the time went, from the increase of the metrics.

use std::collections::BTreeMap;

use tokio::time::Instant;

use crate::output::table::Table;

/// Parts of the names of samples that are no durations, that measure the event loop itself, or that repeat another one.
const NOT_OPERATIONS: [&str; 10] = [
    ".serf.msgs.",
    ".queue.",
    ".coordinate.adjustment",
    ".saturation",
    ".leader.lastContact",
    ".runtime.",
    ".api.http",
    ".ResolveToken",
    ".dns.query",
    "_query{",
];

/// The value and the count of each series, by its name in the manual and its labels.
type Totals = BTreeMap<String, [f64; 2]>;

/// The increase of the metrics over a recording.
#[derive(Default)]
pub(super) struct Profile {
    previous: Option<(Instant, Totals)>,
    increase: Totals,
    seconds: f64,
}

impl Profile {
    /// Adds a sample in the text format of Prometheus.
    pub(super) fn add(&mut self, now: Instant, text: &str) {
        let totals = parse(text);
        if let Some((then, previous)) = &self.previous {
            self.seconds += (now - *then).as_secs_f64();
            for (name, [value, count]) in &totals {
                // A total that fell has restarted from zero.
                let before = previous.get(name).filter(|it| it[0] <= *value && it[1] <= *count);
                let before = before.copied().unwrap_or_default();
                let increase = self.increase.entry(name.clone()).or_default();
                increase[0] += value - before[0];
                increase[1] += count - before[1];
            }
        }
        self.previous = Some((now, totals));
    }

    /// Returns the tables, largest times first; `None` before the second sample.
    pub(super) fn report(&self) -> Option<String> {
        let mut rows: Vec<_> = self.increase.iter().collect();
        rows.sort_by(|a, b| b.1[0].total_cmp(&a.1[0]));
        let mut threads = Table::new(["Thread", "CPU ms"]);
        let [mut endpoints, mut operations] = ["Endpoint", "Operation"]
            .map(|kind| Table::new([kind, "Total ms", "Calls", "Mean ms"]));
        for (name, &[ms, calls]) in rows {
            if let Some((_, thread)) = name.split_once(".runtime.cpu_ms{thread=\"") {
                threads.row([thread.trim_end_matches("\"}"), &ms.to_string()]);
            } else if calls > 0.0 && !NOT_OPERATIONS.iter().any(|part| name.contains(part)) {
                let table = if name.contains(".http.") { &mut endpoints } else { &mut operations };
                table.row([
                    name,
                    &format!("{ms:.1}"),
                    &calls.to_string(),
                    &format!("{:.3}", ms / calls),
                ]);
            }
        }
        let seconds = self.seconds;
        (seconds > 0.0).then(|| {
            format!(
                "The increase of the agent's metrics over {seconds:.1} s.\n\n\
                 CPU time by thread, which an agent on Linux measures every 10 s:\n{threads}\n\n\
                 Wall time by endpoint, including the waits of blocking queries:\n{endpoints}\n\n\
                 Wall time by operation; operations overlap and contain each other:\n{operations}\n"
            )
        })
    }
}

fn parse(text: &str) -> Totals {
    let mut totals = Totals::new();
    let (mut family, mut name) = ("", "");
    for line in text.lines() {
        if let Some(help) = line.strip_prefix("# HELP ") {
            (family, name) = help.split_once(' ').unwrap_or_default();
        } else if let Some((series, value)) =
            line.strip_prefix(family).and_then(|it| it.rsplit_once(' '))
            && let Ok(value) = value.parse::<f64>()
        {
            let (suffix, labels) = series.split_at(series.find('{').unwrap_or(series.len()));
            totals.entry(format!("{name}{labels}")).or_default()[usize::from(suffix == "_count")] =
                value;
        }
    }
    totals
}
