//! Quantiles of the recent values of a sample, from a histogram with logarithmic buckets.
//!
//! The leading bits of a float are its bucket, so recording takes a shift and a binary search. Only buckets in use take
//! memory. A quantile is a value that was recorded: the largest of its bucket, at most 3.2 % above the exact one.

/// The quantiles that a current Consul exports.
const QUANTILES: [f64; 3] = [0.5, 0.9, 0.99];

/// The bits of the mantissa that don't choose the bucket. The other five make 32 buckets for each power of two.
const DROPPED_BITS: u32 = 47;

/// The values of the newest interval that has any, and of the one before it.
#[derive(Debug, Default)]
pub(super) struct Window {
    interval: i64,
    newest: Vec<Bucket>,
    previous: Vec<Bucket>,
}

#[derive(Debug, Clone, Copy)]
struct Bucket {
    largest: f64,
    count: u64,
}

fn bucket_of(value: f64) -> u64 {
    value.to_bits() >> DROPPED_BITS
}

impl Window {
    /// Adds a value, which must not be negative, in the interval with this number.
    pub(super) fn add(&mut self, value: f64, interval: i64) {
        if interval != self.interval {
            std::mem::swap(&mut self.newest, &mut self.previous);
            self.newest.clear();
            if interval != self.interval + 1 {
                self.previous.clear();
            }
            self.interval = interval;
        }
        match self.newest.binary_search_by_key(&bucket_of(value), |it| bucket_of(it.largest)) {
            Ok(at) => {
                let Bucket { largest, count } = self.newest[at];
                self.newest[at] = Bucket { largest: largest.max(value), count: count + 1 };
            }
            Err(at) => self.newest.insert(at, Bucket { largest: value, count: 1 }),
        }
    }

    /// Returns each quantile with its value over this interval and the one before it; NaN if they have no values.
    #[expect(clippy::cast_precision_loss, reason = "counts stay below 2^53")]
    pub(super) fn quantiles(&self, interval: i64) -> Vec<(f64, f64)> {
        let mut buckets = match interval - self.interval {
            ..=0 => [&self.newest[..], &self.previous].concat(),
            1 => self.newest.clone(),
            _ => Vec::new(),
        };
        buckets.sort_by(|a, b| a.largest.total_cmp(&b.largest));
        let total: u64 = buckets.iter().map(|bucket| bucket.count).sum();
        let value = |quantile: f64| {
            let mut seen = 0;
            let reached = buckets.iter().find(|bucket| {
                seen += bucket.count;
                seen as f64 >= quantile * total as f64
            });
            (quantile, reached.map_or(f64::NAN, |bucket| bucket.largest))
        };
        QUANTILES.map(value).into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quantiles_are_near_the_exact_ones() {
        let mut window = Window::default();
        for number in 0..10_000 {
            window.add(f64::from(number * 7919 % 10_000 + 1) / 100.0, 1 + i64::from(number / 5000));
        }
        for (quantile, value) in window.quantiles(2) {
            assert!((1.0..=1.032).contains(&(value / (quantile * 100.0))), "{quantile}: {value}");
        }
        assert!(window.newest.len() < 300);
    }

    #[test]
    fn values_count_for_two_intervals() {
        let mut window = Window::default();
        let largest = |window: &Window, interval| window.quantiles(interval)[2].1;
        window.add(9.0, 10);
        window.add(0.3, 11);
        assert_eq!([largest(&window, 11), largest(&window, 12)], [9.0, 0.3]);
        assert!(largest(&window, 13).is_nan());
        window.add(0.0, 13);
        assert_eq!(largest(&window, 13), 0.0);
    }
}
