//! A replacement for the `base2histogram` crate, limited to the API that openraft uses.
//!
//! The upstream crate precomputes tables for sixteen widths when the first histogram is created.
//! They keep 26 MB resident, more than twice the budget of an idle agent, and delay a server's
//! first write. openraft creates histograms at startup, although we never read them.
//!
//! This version uses power-of-two buckets and no tables. A histogram takes half a kilobyte, and a
//! percentile is the lower bound of its bucket. Remove this crate once upstream builds its tables
//! on demand.

use std::fmt;
use std::marker::PhantomData;

/// One bucket for zero and one for each bit length.
const BUCKETS: usize = u64::BITS as usize + 1;

/// Counts of values by bit length. `T` is unused and only matches the upstream signature.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Histogram<T = ()> {
    counts: [u64; BUCKETS],
    slots: PhantomData<T>,
}

impl<T> Histogram<T> {
    /// Creates an empty histogram.
    pub fn new() -> Self {
        Self { counts: [0; BUCKETS], slots: PhantomData }
    }

    /// Records a value.
    pub fn record(&mut self, value: u64) {
        self.record_n(value, 1);
    }

    /// Records a value `count` times.
    pub fn record_n(&mut self, value: u64, count: u64) {
        let digits = u64::BITS - value.leading_zeros();
        let bucket = &mut self.counts[digits as usize];
        *bucket = bucket.saturating_add(count);
    }

    /// The percentiles that openraft shows.
    pub fn percentile_stats(&self) -> PercentileStats {
        let samples = self.counts.iter().fold(0_u64, |sum, count| sum.saturating_add(*count));
        PercentileStats {
            samples,
            p0_1: self.value_at(samples, 1),
            p1: self.value_at(samples, 10),
            p5: self.value_at(samples, 50),
            p10: self.value_at(samples, 100),
            p50: self.value_at(samples, 500),
            p90: self.value_at(samples, 900),
            p99: self.value_at(samples, 990),
            p99_9: self.value_at(samples, 999),
        }
    }

    /// The lower bound of the bucket that contains the quantile `per_mille` / 1000.
    fn value_at(&self, samples: u64, per_mille: u64) -> u64 {
        let wanted = u128::from(samples) * u128::from(per_mille);
        let mut seen = 0_u128;
        for (digits, count) in self.counts.iter().enumerate() {
            seen += u128::from(*count) * 1000;
            if *count > 0 && seen >= wanted {
                return if digits == 0 { 0 } else { 1 << (digits - 1) };
            }
        }
        0
    }
}

impl<T> Default for Histogram<T> {
    fn default() -> Self {
        Self::new()
    }
}

/// The sample count and percentiles of a histogram.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[allow(missing_docs, reason = "each name says which percentile it is")]
pub struct PercentileStats {
    /// The number of recorded values.
    pub samples: u64,
    pub p0_1: u64,
    pub p1: u64,
    pub p5: u64,
    pub p10: u64,
    pub p50: u64,
    pub p90: u64,
    pub p99: u64,
    pub p99_9: u64,
}

impl fmt::Display for PercentileStats {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { samples, p50, p90, p99, p99_9, .. } = self;
        write!(f, "{samples} values, p50 {p50}, p90 {p90}, p99 {p99}, p99.9 {p99_9}")
    }
}

/// A summary of several histograms, one line each. The upstream crate draws a chart.
#[derive(Debug, Default)]
pub struct AsciiChart {
    lines: Vec<String>,
}

impl AsciiChart {
    /// Creates an empty chart.
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds a histogram under a name.
    #[must_use]
    #[allow(clippy::needless_pass_by_value, reason = "matches the upstream signature")]
    pub fn add<T>(mut self, name: impl Into<String>, histogram: Histogram<T>) -> Self {
        let name: String = name.into();
        self.lines.push(format!("{name}: {}", histogram.percentile_stats()));
        self
    }
}

impl fmt::Display for AsciiChart {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.lines.join("\n"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentiles_are_the_lower_end_of_a_power_of_two() {
        let mut histogram = Histogram::<()>::new();
        assert_eq!(histogram.percentile_stats().samples, 0);
        assert_eq!(histogram.percentile_stats().p50, 0);
        histogram.record_n(0, 10);
        histogram.record_n(5, 80);
        histogram.record_n(u64::MAX, 10);
        let stats = histogram.percentile_stats();
        assert_eq!((stats.samples, stats.p10, stats.p50, stats.p90), (100, 0, 4, 4));
        assert_eq!(stats.p99, 1 << 63);
        let chart = AsciiChart::new().add("a", histogram.clone()).add("b", histogram);
        assert_eq!(chart.to_string().lines().count(), 2);
    }

    #[test]
    fn counts_do_not_overflow() {
        let mut histogram = Histogram::<()>::default();
        histogram.record_n(1, u64::MAX);
        histogram.record(1);
        histogram.record(u64::MAX);
        assert_eq!(histogram.percentile_stats().p50, 1);
    }
}
