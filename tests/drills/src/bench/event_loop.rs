//! The metrics `runtime.delay` and `runtime.longest_step` of the measured agents. A step is in CPU time of the thread.
//!
//! Every benchmark ends with the values of its worst agent, over that agent's whole life. A value is the upper bound of
//! a bucket, and shows as `?` above 1 s. A step above 10 ms names its task, or `other` if no labelled poll has taken
//! half of it.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex, PoisonError};

use super::connection::{Response, succeed};
use super::table::Measure;

pub(super) const PATH: &str = "/v1/agent/metrics?format=prometheus";

/// Counts by upper bound in milliseconds, sorted by bound and not cumulative.
#[derive(Debug)]
struct Histogram(Vec<(f64, f64)>);

impl Histogram {
    fn parse(text: &str, name: &str) -> Self {
        let bucket = |line: &str| {
            let rest = line.strip_prefix(name)?.strip_prefix("{max_ms=\"")?;
            let (bound, count) = rest.split_once("\"} ")?;
            Some((bound.parse().ok()?, count.parse().ok()?))
        };
        let mut buckets: Vec<(f64, f64)> = text.lines().filter_map(bucket).collect();
        buckets.sort_by(|a, b| a.0.total_cmp(&b.0));
        Self(buckets)
    }

    fn since(mut self, earlier: &Self) -> Self {
        for (bound, count) in &mut self.0 {
            *count -= earlier.0.iter().find(|old| old.0 == *bound).map_or(0.0, |old| old.1);
        }
        self
    }

    /// Returns the bound of the bucket that contains the quantile `part`; none without values.
    fn quantile(&self, part: f64) -> Option<f64> {
        let rank = part * self.0.iter().map(|(_, count)| count).sum::<f64>();
        let mut sum = 0.0;
        self.0.iter().find_map(|&(bound, count)| {
            sum += count;
            (sum > 0.0 && sum >= rank).then_some(bound)
        })
    }
}

/// The counts of `runtime.long_steps`, each with its upper bound in milliseconds and its task.
fn long_steps(text: &str) -> Vec<(f64, String, f64)> {
    let series = |line: &str| {
        let (labels, count) = line.strip_prefix("consul_runtime_long_steps{")?.split_once("} ")?;
        let label = |name: &str| labels.split_once(&format!("{name}=\""))?.1.split('"').next();
        Some((label("max_ms")?.parse().ok()?, label("task")?.to_owned(), count.parse().ok()?))
    };
    text.lines().filter_map(series).collect()
}

/// The event loop metrics of one agent.
#[derive(Debug)]
pub(super) struct LoopMetrics {
    delays: Histogram,
    steps: Histogram,
    long_steps: Vec<(f64, String, f64)>,
}

impl LoopMetrics {
    /// Reads the totals since the agent's start. They are empty if the agent doesn't report them.
    pub(super) fn scrape(address: SocketAddr) -> Self {
        let body =
            succeed(address, "GET", PATH, b"").and_then(Response::into_body).unwrap_or_default();
        Self::parse(&String::from_utf8_lossy(&body))
    }

    /// Reads the totals from the response to [`PATH`].
    pub(super) fn parse(text: &str) -> Self {
        Self {
            delays: Histogram::parse(text, "consul_runtime_delays"),
            steps: Histogram::parse(text, "consul_runtime_steps"),
            long_steps: long_steps(text),
        }
    }

    /// Returns the rows for the time since this scrape.
    pub(super) fn measures_since(&self, address: SocketAddr, name: &str) -> [Measure; 2] {
        let Self { delays, steps, mut long_steps } = Self::scrape(address);
        long_steps.retain(|series| !self.long_steps.contains(series));
        let (delays, steps) = (delays.since(&self.delays), steps.since(&self.steps));
        let span = Self { delays, steps, long_steps };
        measures(name, &[span])
    }
}

/// Collects the last metrics of all agents of a run.
#[derive(Debug, Clone, Default)]
pub(super) struct Collector(Arc<Mutex<Vec<LoopMetrics>>>);

impl Collector {
    pub(super) fn add(&self, metrics: LoopMetrics) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).push(metrics);
    }

    /// Returns the rows for the agents that have ended since the last call.
    pub(super) fn take(&self, name: &str) -> [Measure; 2] {
        let agents = std::mem::take(&mut *self.0.lock().unwrap_or_else(PoisonError::into_inner));
        measures(name, &agents)
    }
}

/// Returns the worst values of any agent, so that idle followers don't hide a slow leader. A step above its target is
/// followed by its task.
pub(super) fn measures(name: &str, agents: &[LoopMetrics]) -> [Measure; 2] {
    let worst = |value: fn(&LoopMetrics) -> Option<f64>| {
        agents.iter().filter_map(value).fold(f64::NAN, f64::max)
    };
    let delay = worst(|agent| agent.delays.quantile(0.999));
    let step = worst(|agent| agent.steps.quantile(1.0));
    let long_steps = agents.iter().flat_map(|agent| &agent.long_steps);
    let longest = long_steps.max_by(|a, b| a.0.total_cmp(&b.0));
    let task = longest.map(|(_, task, _)| format!(", in {task}")).unwrap_or_default();
    [
        Measure::at_most(format!("{name}: runtime.delay, p99.9"), "ms", delay, 20.0).optional(),
        Measure::at_most(format!("{name}: runtime.longest_step{task}"), "ms", step, 10.0)
            .optional(),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quantiles_are_bucket_bounds_of_the_span() {
        let text =
            "# TYPE d counter\nd{max_ms=\"10\"} 5\nd{max_ms=\"2\"} 1994\nd{max_ms=\"inf\"} 1\n";
        let all = || Histogram::parse(text, "d");
        assert_eq!(all().quantile(0.999), Some(10.0));
        assert_eq!(all().quantile(1.0), Some(f64::INFINITY));
        let earlier = Histogram::parse("d{max_ms=\"inf\"} 1", "d");
        assert_eq!(all().since(&earlier).quantile(1.0), Some(10.0));
        assert_eq!(all().since(&all()).quantile(1.0), None);
    }

    #[test]
    fn the_longest_step_of_all_agents_names_its_task() {
        let agent = |bound: u32, task: &str| {
            LoopMetrics::parse(&format!(
                "consul_runtime_steps{{max_ms=\"{bound}\"}} 1\nconsul_runtime_long_steps{{max_ms=\"{bound}\",task=\"{task}\"}} 1\n"
            ))
        };
        let [_, step] = measures("get", &[agent(100, "rpc client"), agent(15, "http")]);
        assert_eq!(
            (step.name.as_str(), step.value),
            ("get: runtime.longest_step, in rpc client", 100.0)
        );
    }

    #[test]
    fn a_binary_without_the_metrics_shows_a_dash_and_misses_no_target() {
        let [delay, step] = Collector::default().take("get");
        assert_eq!(delay.to_string(), "get: runtime.delay, p99.9: – (target ≤ 20 ms)");
        assert!(delay.is_met() && step.is_met());
    }
}
