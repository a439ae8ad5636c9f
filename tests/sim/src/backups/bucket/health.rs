//! Draws what happens to each request on its way to a store.

use std::time::Duration;

use rand::RngExt;
use rand_chacha::ChaCha8Rng;
use storage::sim::{Fault, Operation, Request};

use crate::backups::keys::Key;

/// The longest time that a healthy store takes for a request, in milliseconds.
const LATENCY_MAX_MS: u64 = 20;

/// The longest time after which a repeated request arrives again, in milliseconds.
const REPETITION_MAX_MS: u64 = 500;

/// The fault mode of a store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Health {
    /// No fault.
    Good,
    /// Requests take up to this many milliseconds.
    Slow(u64),
    /// All requests fail.
    Refuses,
    /// Requests block until the store recovers.
    Hangs,
    /// Some requests or their responses are lost, and some requests arrive twice.
    Flaky,
    /// Uploads fail beyond this many bytes.
    Full(usize),
    /// Downloads of snapshots and change objects are truncated, break off, or have a flipped bit.
    Garbles,
    /// The credentials lack one permission.
    Denies(Access),
}

/// A permission that credentials may lack while uploads go on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Access {
    List,
    Read,
    Remove,
}

/// What happens to one request.
pub(super) struct Delivery {
    pub(super) latency: Duration,
    pub(super) fault: Option<Fault>,
    /// The time after which it arrives a second time, as the first attempt of a retry does.
    pub(super) repetition: Option<Duration>,
}

impl Health {
    pub(super) fn draw(self, request: &Request, rng: &mut ChaCha8Rng) -> Delivery {
        let latency_max_ms = if let Self::Slow(longest) = self { longest } else { LATENCY_MAX_MS };
        let latency = Duration::from_millis(rng.random_range(1..=latency_max_ms));
        let is_data = matches!(Key::parse(&request.key), Key::Snapshot(_) | Key::Changes(_));
        let fault = match (self, &request.operation) {
            (Self::Refuses, _) => Some(Fault::Refused),
            (Self::Flaky, _) => match rng.random_range(0..6) {
                0 => Some(Fault::RequestLost),
                1 => Some(Fault::ResponseLost),
                _ => None,
            },
            (Self::Full(room), Operation::Write { end, .. }) if *end > room => Some(Fault::Refused),
            (Self::Garbles, Operation::Get) if is_data => Some(
                [Fault::Truncated, Fault::BrokenOff, Fault::FlippedBit][rng.random_range(0..3)],
            ),
            (Self::Denies(Access::List), Operation::List(_))
            | (Self::Denies(Access::Read), Operation::Get)
            | (Self::Denies(Access::Remove), Operation::Delete) => Some(Fault::Denied),
            _ => None,
        };
        let mut repetition = None;
        if self == Self::Flaky && fault.is_none() && rng.random_bool(0.25) {
            repetition = Some(Duration::from_millis(rng.random_range(1..=REPETITION_MAX_MS)));
        }
        Delivery { latency, fault, repetition }
    }
}
