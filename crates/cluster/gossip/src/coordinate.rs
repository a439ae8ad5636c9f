//! Network coordinates, which estimate round-trip times between members (Vivaldi).
//!
//! Each measured round trip acts as a spring between two members, and moves the local one a little to relax it.
//! A height models the access link that every packet of a member passes; an adjustment averages what the
//! Euclidean space can't express; and a weak gravity keeps the pool from drifting away from the origin.
//!
//! Whatever peers report, the local coordinate stays finite and within [`COMPONENT_MAX`]: invalid coordinates
//! are rejected, and so are updates that would exceed the bounds.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

/// Number of dimensions of the Euclidean part.
pub const DIMENSIONS: usize = 8;

/// The maximum error, which is also the initial one.
pub const ERROR_MAX: f64 = 1.5;

/// The minimum height, in seconds.
pub const HEIGHT_MIN: f64 = 10e-6;

/// The maximum round-trip time that is accepted.
pub const ROUND_TRIP_MAX: Duration = Duration::from_secs(10);

/// The maximum absolute value of a dimension, the height and the adjustment, in seconds. It is several times
/// what round trips of [`ROUND_TRIP_MAX`] lead to.
pub const COMPONENT_MAX: f64 = 60.0;

/// Vivaldi's c_e: the maximum effect of a sample on the error.
const VIVALDI_CE: f64 = 0.25;

/// Vivaldi's c_c: the maximum effect of a sample on the position.
const VIVALDI_CC: f64 = 0.25;

/// Number of samples over which the adjustment is averaged.
const ADJUSTMENT_WINDOW: usize = 20;

/// Number of samples per peer of which the median is used.
const LATENCY_WINDOW: usize = 3;

/// The distance from the origin, in seconds, at which gravity amounts to one second.
const GRAVITY_RHO: f64 = 150.0;

/// Values below this count as zero in divisions.
const ZERO_THRESHOLD: f64 = 1e-6;

/// Maximum number of peers with stored samples. In a larger pool some samples are dropped early.
const PEERS_MAX: usize = 16_384;

/// A network coordinate, in seconds.
#[derive(Debug, Clone, PartialEq)]
pub struct Coordinate {
    /// The Euclidean part, [`DIMENSIONS`] long.
    pub vec: Vec<f64>,
    /// The estimated error, from 0 to [`ERROR_MAX`].
    pub error: f64,
    /// The adjustment of estimates, which may be negative.
    pub adjustment: f64,
    /// The height: the latency of the member's access link.
    pub height: f64,
}

/// Reason why a measurement is rejected.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum CoordinateError {
    /// The peer's coordinate has another number of dimensions.
    #[error("coordinate has {0} dimensions instead of {DIMENSIONS}")]
    Dimensions(usize),
    /// A value of the peer's coordinate is not finite or out of bounds.
    #[error("coordinate is out of bounds")]
    Bounds,
    /// The round trip is longer than [`ROUND_TRIP_MAX`].
    #[error("round trip of {0:?} is too long")]
    RoundTrip(Duration),
    /// The update would move the local coordinate out of bounds.
    #[error("updated coordinate would be out of bounds")]
    Step,
}

impl Default for Coordinate {
    /// Returns the origin, with the maximum error.
    fn default() -> Self {
        Self { vec: vec![0.0; DIMENSIONS], error: ERROR_MAX, adjustment: 0.0, height: HEIGHT_MIN }
    }
}

impl Coordinate {
    /// Checks the number of dimensions and the bounds.
    pub fn check(&self) -> Result<(), CoordinateError> {
        if self.vec.len() != DIMENSIONS {
            return Err(CoordinateError::Dimensions(self.vec.len()));
        }
        // All these comparisons are false for NaN.
        let is_good = self.vec.iter().all(|part| part.abs() <= COMPONENT_MAX)
            && (0.0..=ERROR_MAX).contains(&self.error)
            && self.adjustment.abs() <= COMPONENT_MAX
            && (0.0..=COMPONENT_MAX).contains(&self.height);
        if is_good { Ok(()) } else { Err(CoordinateError::Bounds) }
    }

    /// Returns the estimated round-trip time to another coordinate, in seconds.
    ///
    /// Adjustments that would make it negative are ignored. The result is finite and not negative if both
    /// coordinates pass [`Self::check`]. Dimensions that only one of them has are ignored.
    pub fn distance(&self, other: &Self) -> f64 {
        let raw = self.raw_distance(other);
        let adjusted = raw + self.adjustment + other.adjustment;
        if adjusted > 0.0 { adjusted } else { raw }
    }

    /// Returns the distance without adjustments.
    fn raw_distance(&self, other: &Self) -> f64 {
        length(&self.difference(other)) + self.height + other.height
    }

    /// Returns the vector from another coordinate to this one.
    fn difference(&self, other: &Self) -> Vec<f64> {
        self.vec.iter().zip(&other.vec).map(|(a, b)| a - b).collect()
    }

    /// Moves away from another coordinate by `force` seconds, or towards it if negative.
    fn apply_force(&mut self, force: f64, from: &Self, rng: &mut ChaCha8Rng) {
        let mut direction = self.difference(from);
        let distance = length(&direction);
        if distance > ZERO_THRESHOLD {
            direction.iter_mut().for_each(|part| *part /= distance);
            self.height += (self.height + from.height) * force / distance;
            self.height = self.height.max(HEIGHT_MIN);
        } else {
            // Coordinates at the same position are pushed apart in a random direction.
            direction = random_direction(rng);
        }
        for (part, direction) in self.vec.iter_mut().zip(direction) {
            *part += direction * force;
        }
    }
}

/// Estimates this member's coordinate from measured round-trip times.
#[derive(Debug)]
pub struct Client {
    /// Always passes [`Coordinate::check`].
    coordinate: Coordinate,
    /// Differences between the last measured and estimated round trips, oldest first.
    adjustment_samples: VecDeque<f64>,
    /// The last round trips of each peer in seconds, oldest first.
    latencies: BTreeMap<String, VecDeque<f64>>,
    rng: ChaCha8Rng,
}

impl Client {
    /// Creates a client at the origin.
    pub fn new(seed: u64) -> Self {
        Self {
            coordinate: Coordinate::default(),
            adjustment_samples: VecDeque::with_capacity(ADJUSTMENT_WINDOW),
            latencies: BTreeMap::new(),
            rng: ChaCha8Rng::seed_from_u64(seed),
        }
    }

    /// Returns this member's coordinate.
    pub fn coordinate(&self) -> &Coordinate {
        &self.coordinate
    }

    /// Restores the coordinate from before a restart.
    pub fn restore(&mut self, coordinate: Coordinate) -> Result<(), CoordinateError> {
        coordinate.check()?;
        self.coordinate = coordinate;
        self.adjustment_samples.clear();
        Ok(())
    }

    /// Updates the coordinate from a round trip to a peer and the peer's coordinate, and returns it.
    /// A rejected measurement changes nothing.
    pub fn update(
        &mut self,
        peer: &str,
        other: &Coordinate,
        round_trip: Duration,
    ) -> Result<&Coordinate, CoordinateError> {
        other.check()?;
        if round_trip > ROUND_TRIP_MAX {
            return Err(CoordinateError::RoundTrip(round_trip));
        }
        let round_trip = self.median_latency(peer, round_trip.as_secs_f64());
        let mut next = self.coordinate.clone();
        relax(&mut next, other, round_trip, &mut self.rng);

        let shortfall = round_trip - next.raw_distance(other);
        let skipped = usize::from(self.adjustment_samples.len() == ADJUSTMENT_WINDOW);
        let sum = self.adjustment_samples.iter().skip(skipped).sum::<f64>() + shortfall;
        // Each end of a path contributes half of the adjustment. Missing samples count as exact.
        next.adjustment = sum / (2.0 * ADJUSTMENT_WINDOW as f64);

        let origin = Coordinate::default();
        let pull = -(next.distance(&origin) / GRAVITY_RHO).powi(2);
        next.apply_force(pull, &origin, &mut self.rng);

        next.check().map_err(|_| CoordinateError::Step)?;
        self.coordinate = next;
        keep_last(&mut self.adjustment_samples, shortfall, ADJUSTMENT_WINDOW);
        Ok(&self.coordinate)
    }

    /// Drops the samples of a peer.
    pub fn forget(&mut self, peer: &str) {
        self.latencies.remove(peer);
    }

    /// Adds a sample and returns the median of the peer's last ones, so that a single late packet has no
    /// effect.
    fn median_latency(&mut self, peer: &str, round_trip: f64) -> f64 {
        if !self.latencies.contains_key(peer) {
            if self.latencies.len() >= PEERS_MAX {
                self.latencies.pop_first();
            }
            self.latencies.insert(peer.to_owned(), VecDeque::new());
        }
        let samples = self.latencies.entry(peer.to_owned()).or_default();
        keep_last(samples, round_trip, LATENCY_WINDOW);
        let mut sorted: Vec<f64> = samples.iter().copied().collect();
        sorted.sort_by(f64::total_cmp);
        sorted[sorted.len() / 2]
    }
}

/// Moves the coordinate so that the estimate approaches the measured round trip. The step is large if the local
/// error is large and the peer's is small.
fn relax(coordinate: &mut Coordinate, other: &Coordinate, round_trip: f64, rng: &mut ChaCha8Rng) {
    let distance = coordinate.distance(other);
    let round_trip = round_trip.max(ZERO_THRESHOLD);
    let relative_error = (distance - round_trip).abs() / round_trip;
    let weight = coordinate.error / (coordinate.error + other.error).max(ZERO_THRESHOLD);
    let share = VIVALDI_CE * weight;
    coordinate.error = (relative_error * share + coordinate.error * (1.0 - share)).min(ERROR_MAX);
    let force = VIVALDI_CC * weight * (round_trip - distance);
    coordinate.apply_force(force, other, rng);
}

fn keep_last(samples: &mut VecDeque<f64>, sample: f64, count: usize) {
    if samples.len() == count {
        samples.pop_front();
    }
    samples.push_back(sample);
}

fn length(vec: &[f64]) -> f64 {
    vec.iter().map(|part| part * part).sum::<f64>().sqrt()
}

/// Returns a random unit vector.
fn random_direction(rng: &mut ChaCha8Rng) -> Vec<f64> {
    let mut direction: Vec<f64> = (0..DIMENSIONS).map(|_| rng.random::<f64>() - 0.5).collect();
    let drawn = length(&direction);
    if drawn > ZERO_THRESHOLD {
        direction.iter_mut().for_each(|part| *part /= drawn);
    } else {
        direction = vec![0.0; DIMENSIONS];
        direction[0] = 1.0;
    }
    direction
}

#[cfg(test)]
mod tests;
