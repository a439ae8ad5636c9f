//! Lets periodic timers of the event loop expire together. A process at rest spends its CPU time on waking up.
//!
//! tokio keeps a timer of more than 64 ms in a slot of that length, and wakes once at the start of the slot and once at the
//! deadline (`runtime/time/wheel`). A deadline at the start of a slot needs one wake-up, which it shares with others.

use std::sync::OnceLock;
use std::time::Duration;

use tokio::time::{Instant, Sleep, sleep_until};

const SLOT: Duration = Duration::from_millis(64);

/// The grid of timers that are at least [`LONG`] away.
const LONG_SLOT: Duration = Duration::from_millis(512);
const LONG: Duration = Duration::from_millis(450);

static START: OnceLock<Instant> = OnceLock::new();

/// Starts the grid. Call it right before the runtime of the event loop is built. Without it, no deadline moves.
pub fn start() {
    START.get_or_init(Instant::now);
}

/// Returns the time on the grid that is nearest to `length` after `now`, for work whose exact time doesn't matter.
pub fn after(now: Instant, length: Duration) -> Instant {
    START.get().map_or(now + length, |start| nearest(*start, now, length))
}

/// Sleeps until [`after`] this time.
pub fn sleep(length: Duration) -> Sleep {
    sleep_until(after(Instant::now(), length))
}

fn nearest(start: Instant, now: Instant, length: Duration) -> Instant {
    let slot = match length {
        _ if length < SLOT => return now + length,
        _ if length < LONG => SLOT,
        _ => LONG_SLOT,
    };
    let latest = now + length + slot / 2;
    let beyond = latest.saturating_duration_since(start).as_nanos() % slot.as_nanos();
    latest - Duration::from_nanos(u64::try_from(beyond).unwrap_or(0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_deadline_moves_by_half_a_slot_at_most() {
        let (ms, start) = (Duration::from_millis, Instant::now());
        for (now, length, expected) in
            [(1, 20, 21), (1, 101, 128), (129, 200, 320), (513, 500, 1024), (300, 1000, 1536)]
        {
            assert_eq!(nearest(start, start + ms(now), ms(length)), start + ms(expected));
        }
    }
}
