//! A closed-loop load generator: each connection sends its next request after the response to its last one.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Result, bail};

use super::connection::{Connection, Pool};

/// When a load ends.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Until<'a> {
    /// After this time; outstanding requests are still waited for.
    Time(Duration),
    /// After this number of requests.
    Count(u64),
    /// When the flag is set, and after two minutes at the latest.
    Stopped(&'a AtomicBool),
}

/// The result of a load.
#[derive(Debug)]
pub(crate) struct Report {
    pub(crate) requests: u64,
    pub(crate) took: Duration,
    /// Latencies in microseconds, sorted.
    pub(crate) latencies: Vec<f64>,
    /// The longest time between two responses, or from the start to the first.
    pub(crate) gap: Duration,
}

impl Report {
    /// Returns the latency quantile `part`, from 0 to 1.
    pub(crate) fn latency(&self, part: f64) -> f64 {
        if self.latencies.is_empty() {
            return f64::NAN;
        }
        #[allow(clippy::cast_possible_truncation, reason = "a position in a list")]
        let at = (self.latencies.len() as f64 * part) as usize;
        self.latencies[at.min(self.latencies.len() - 1)]
    }

    pub(crate) fn per_second(&self) -> f64 {
        self.requests as f64 / self.took.as_secs_f64()
    }
}

/// Runs a load over `connections` connections. `build` writes the n-th request.
///
/// A status other than 200 is an error, because the speed of failed requests means nothing.
pub(crate) fn run(
    address: SocketAddr,
    connections: usize,
    until: Until<'_>,
    mut build: impl FnMut(u64, &mut Vec<u8>),
) -> Result<Report> {
    let mut pool = Pool::open(address, connections)?;
    run_on(&mut pool, until, |number, connection| build(number, &mut connection.out))
}

/// Like [`run`], over open connections of any protocol.
pub(crate) fn run_on(
    pool: &mut Pool,
    until: Until<'_>,
    mut build: impl FnMut(u64, &mut Connection),
) -> Result<Report> {
    let start = Instant::now();
    let more = |sent: u64| match until {
        Until::Time(time) => start.elapsed() < time,
        Until::Count(count) => sent < count,
        Until::Stopped(stop) => {
            !stop.load(Ordering::Relaxed) && start.elapsed() < Duration::from_secs(120)
        }
    };
    let mut sent = 0;
    let mut outstanding = 0;
    for at in 0..pool.connections.len() {
        if more(sent) {
            build(sent, &mut pool.connections[at]);
            pool.send(at)?;
            sent += 1;
            outstanding += 1;
        }
    }
    let mut latencies = Vec::new();
    let mut last_response = start;
    let mut gap = Duration::ZERO;
    while outstanding > 0 {
        pool.poll(Duration::from_millis(100), |pool, at| {
            let connection = &mut pool.connections[at];
            let now = Instant::now();
            gap = gap.max(now.duration_since(last_response));
            last_response = now;
            latencies.push(now.duration_since(connection.sent).as_secs_f64() * 1e6);
            connection.response.expect_success()?;
            if more(sent) {
                build(sent, connection);
                sent += 1;
                pool.send(at)?;
            } else {
                outstanding -= 1;
            }
            Ok(())
        })?;
        // A server that stops responding must not block the benchmark.
        if last_response.elapsed() > Duration::from_secs(60) {
            bail!("{outstanding} requests got no response within a minute");
        }
    }
    let took = start.elapsed();
    latencies.sort_by(f64::total_cmp);
    Ok(Report { requests: latencies.len() as u64, took, latencies, gap })
}
