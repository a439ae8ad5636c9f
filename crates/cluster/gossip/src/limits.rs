//! Intervals, and the limits that bound the damage of forged packets.

use std::time::Duration;

/// Interval at which members past their timeout are reaped.
pub(crate) const REAP_INTERVAL: Duration = Duration::from_secs(15);

/// Delay before this member claims its name again after a name conflict. It doubles with each claim, since each
/// claim is broadcast to the whole pool.
pub(crate) const CLAIM_INTERVAL: Duration = Duration::from_secs(5);

/// Maximum number of times that the delay doubles.
pub(crate) const CLAIM_DOUBLINGS: u32 = 4;

/// Time without a name conflict after which the delay starts from the beginning.
pub(crate) const CLAIM_RESET: Duration = Duration::from_secs(600);

/// Interval of log lines about a persistent condition.
pub(crate) const LOG_INTERVAL: Duration = Duration::from_secs(60);

/// Interval of replies to unknown members. Source addresses may be forged, and such a reply is many times as
/// long as the request.
pub(crate) const UNKNOWN_REPLY_INTERVAL: Duration = Duration::from_millis(20);

/// Maximum burst of replies to unknown members.
pub(crate) const UNKNOWN_REPLY_BURST: u32 = 100;

/// Number of recent user events that are kept, to detect duplicates and to pass them on in syncs.
pub(crate) const EVENTS_REMEMBERED: usize = 512;

/// Maximum number of known members. A pool that seems larger is most likely forged, so no more are added.
pub(crate) const MEMBERS_MAX: usize = 65_536;

/// Upper bound of the Lamport clocks.
pub(crate) const LTIME_MAX: u64 = 1 << 62;

/// How far a received Lamport time may be ahead of the local clock, so that no packet can exhaust the clock.
/// A pool whose address this member was given is exempt.
pub(crate) const LTIME_STEP_MAX: u64 = 1 << 32;

/// How far a received incarnation may be ahead of the known one, so that no packet can exhaust the
/// numbers of a name. A member that refuted every minute would need two years for as many.
pub(crate) const VERSION_STEP_MAX: u32 = 1 << 20;

/// Whether a received incarnation is plausible, given the known one.
pub(crate) const fn is_plausible(received: u32, known: u32) -> bool {
    received <= known.saturating_add(VERSION_STEP_MAX)
}
