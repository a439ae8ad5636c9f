//! Metrics of gossip, under the original's names: those of its two layers, `memberlist` and `serf`.

use std::sync::LazyLock;
use std::time::Duration;

use metrics::{Counter, Histogram, counter, histogram};

use crate::item::Item;

type StaticCounter = LazyLock<Counter>;
type StaticHistogram = LazyLock<Histogram>;

/// Bytes sent in datagrams.
pub(crate) static UDP_SENT: StaticCounter = LazyLock::new(|| counter!("memberlist.udp.sent"));
/// Bytes received in datagrams.
pub(crate) static UDP_RECEIVED: StaticCounter =
    LazyLock::new(|| counter!("memberlist.udp.received"));
/// Accepted connections.
pub(crate) static TCP_ACCEPT: StaticCounter = LazyLock::new(|| counter!("memberlist.tcp.accept"));
/// Outgoing connections.
pub(crate) static TCP_CONNECT: StaticCounter = LazyLock::new(|| counter!("memberlist.tcp.connect"));
/// Bytes sent over connections.
pub(crate) static TCP_SENT: StaticCounter = LazyLock::new(|| counter!("memberlist.tcp.sent"));

/// Probes started while the local health score was above 0.
pub(crate) static DEGRADED_PROBE: StaticCounter =
    LazyLock::new(|| counter!("memberlist.degraded.probe"));
/// Members declared down with fewer confirmations than expected.
pub(crate) static DEGRADED_TIMEOUT: StaticCounter =
    LazyLock::new(|| counter!("memberlist.degraded.timeout"));

static PROBED: StaticHistogram = LazyLock::new(|| histogram!("memberlist.probeNode"));
static SYNCED: StaticHistogram = LazyLock::new(|| histogram!("memberlist.pushPullNode"));
static SENT: StaticHistogram = LazyLock::new(|| histogram!("serf.msgs.sent"));
static RECEIVED: StaticHistogram = LazyLock::new(|| histogram!("serf.msgs.received"));

static ALIVE: StaticCounter = LazyLock::new(|| counter!("memberlist.msg.alive"));
static SUSPECT: StaticCounter = LazyLock::new(|| counter!("memberlist.msg.suspect"));
static DEAD: StaticCounter = LazyLock::new(|| counter!("memberlist.msg.dead"));

/// Counts a received member update.
pub(crate) fn count_message(item: &Item) {
    match item {
        Item::Alive(_) => ALIVE.increment(1),
        Item::Suspect(_) => SUSPECT.increment(1),
        Item::Down(_) => DEAD.increment(1),
        Item::Leave(_)
        | Item::User(_)
        | Item::Nack { .. }
        | Item::WhoAreYou
        | Item::Coordinate(_) => {}
    }
}

/// Records the duration of a probe, acked or not.
pub(crate) fn record_probe(took: Duration) {
    PROBED.record(milliseconds(took));
}

/// Records the duration of a full state sync, from request to response.
pub(crate) fn record_sync(took: Duration) {
    SYNCED.record(milliseconds(took));
}

/// Records the size of a forced leave or user event that is broadcast.
pub(crate) fn record_sent(bytes: usize) {
    SENT.record(count(bytes));
}

/// Records the size of a forced leave or user event that was received.
pub(crate) fn record_received(bytes: usize) {
    RECEIVED.record(count(bytes));
}

fn milliseconds(time: Duration) -> f64 {
    time.as_secs_f64() * 1000.0
}

/// Converts a size to the type of histogram samples.
#[expect(clippy::cast_precision_loss, reason = "a packet has a few kB")]
fn count(bytes: usize) -> f64 {
    bytes as f64
}
