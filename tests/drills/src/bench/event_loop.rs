//! The metrics `runtime.delay` and `runtime.longest_step` of the measured agents.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex, PoisonError};

use super::connection::{Response, succeed};
use super::table::Measure;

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

/// The event loop metrics of one agent.
#[derive(Debug)]
pub(super) struct LoopMetrics {
    delays: Histogram,
    steps: Histogram,
}

impl LoopMetrics {
    /// Reads the totals since the agent's start. They are empty if the agent doesn't report them.
    pub(super) fn scrape(address: SocketAddr) -> Self {
        let body = succeed(address, "GET", "/v1/agent/metrics?format=prometheus", b"")
            .and_then(Response::into_body)
            .unwrap_or_default();
        let text = String::from_utf8_lossy(&body);
        Self {
            delays: Histogram::parse(&text, "consul_runtime_delays"),
            steps: Histogram::parse(&text, "consul_runtime_steps"),
        }
    }

    /// Returns the rows for the time since this scrape.
    pub(super) fn measures_since(&self, address: SocketAddr, name: &str) -> [Measure; 2] {
        let Self { delays, steps } = Self::scrape(address);
        let span = Self { delays: delays.since(&self.delays), steps: steps.since(&self.steps) };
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

/// Returns the worst values of any agent, so that idle followers don't hide a slow leader.
fn measures(name: &str, agents: &[LoopMetrics]) -> [Measure; 2] {
    let worst = |value: fn(&LoopMetrics) -> Option<f64>| {
        agents.iter().filter_map(value).fold(f64::NAN, f64::max)
    };
    let delay = worst(|agent| agent.delays.quantile(0.999));
    let step = worst(|agent| agent.steps.quantile(1.0));
    [
        Measure::at_most(format!("{name}: runtime.delay, p99.9"), "ms", delay, 20.0).optional(),
        Measure::at_most(format!("{name}: runtime.longest_step"), "ms", step, 5.0).optional(),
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
    fn a_binary_without_the_metrics_shows_a_dash_and_misses_no_target() {
        let [delay, step] = Collector::default().take("get");
        assert_eq!(delay.to_string(), "get: runtime.delay, p99.9: – (target ≤ 20 ms)");
        assert!(delay.is_met() && step.is_met());
    }
}
