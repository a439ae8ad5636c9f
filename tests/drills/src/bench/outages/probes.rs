//! Applications at each client agent: a writer, a DNS client, and watchers of a key and of a prefix, default and stale.

use std::net::{Ipv4Addr, UdpSocket};
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::{sleep, spawn};
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use harness::http::Response;
use harness::{Agent, AgentSpec, retry};
use serde_json::json;

use crate::bench::dns::question;

/// The pause between two probes.
const INTERVAL: Duration = Duration::from_millis(50);

/// The pause between two changes that DNS and watchers must show.
const CHANGE_INTERVAL: Duration = Duration::from_millis(200);

/// After this time without a response, a further write or question is sent beside the first.
const PATIENCE: Duration = Duration::from_millis(200);

/// The timeout of a request that doesn't block.
const TIMEOUT: Duration = Duration::from_secs(10);

/// A fault is observed until all probes have worked for this long without a gap of [`STEADY_GAP`].
const STEADY: Duration = Duration::from_secs(4);
const STEADY_GAP: Duration = Duration::from_secs(1);

const WATCHED: [&str; 4] = [
    "/v1/kv/watched/n?",
    "/v1/kv/watched/n?stale",
    "/v1/kv/watched/?recurse",
    "/v1/kv/watched/?recurse&stale",
];

/// The worst that any agent has shown.
#[derive(Debug)]
pub(super) struct Gaps {
    /// The longest time between two successful writes.
    pub(super) writes: Duration,
    /// The longest time between two answers, or for which answers were outdated.
    pub(super) dns: Duration,
    /// The longest time from the acknowledgement of a change until a watcher had it.
    pub(super) watchers: Duration,
    /// The number of requests that got an error.
    pub(super) failed: usize,
}

/// Times, each with the number of the change that was written or seen then.
type Series = Vec<(Instant, u32)>;

#[derive(Default)]
struct Record {
    /// The acknowledged changes of the service, and of the watched key.
    changes: [Series; 2],
    writes: Vec<Series>,
    answers: Vec<Series>,
    watched: Vec<Series>,
    failures: Vec<Instant>,
}

#[derive(Default)]
struct Shared {
    record: Mutex<Record>,
    has_ended: AtomicBool,
    changes: AtomicU32,
}

/// Its threads end when it is dropped, watchers with their agents.
pub(super) struct Probes(Arc<Shared>);

/// An application at one agent.
#[derive(Clone)]
struct Application {
    shared: Arc<Shared>,
    number: usize,
    agent: AgentSpec,
    token: Option<String>,
}

impl Probes {
    pub(super) fn start(agents: &[Agent]) -> Result<Self> {
        let probes = Self(Arc::default());
        let series = |count| vec![Series::new(); count];
        *probes.0.record() = Record {
            writes: series(agents.len()),
            answers: series(agents.len()),
            watched: series(agents.len() * WATCHED.len()),
            ..Record::default()
        };
        let at = |(number, agent): (usize, &Agent)| Application {
            shared: Arc::clone(&probes.0),
            number,
            agent: agent.spec.clone(),
            token: agent.token.clone(),
        };
        let all = Vec::from_iter(agents.iter().enumerate().map(at));
        retry(harness::TIMEOUT, "the first change is written", || {
            all[0].change(0, 0).and(all[0].change(1, 0))
        })?;
        for application in &all {
            application.repeat(INTERVAL, Application::write);
            application.repeat(INTERVAL, Application::ask);
            for kind in 0..WATCHED.len() {
                let application = application.clone();
                spawn(move || application.watch(kind));
            }
        }
        for subject in 0..2 {
            let all = all.clone();
            spawn(move || {
                // One change at a time, so that they are applied in order. An agent whose write hangs passes its turn on.
                for application in
                    all.iter().cycle().take_while(|it| !it.shared.has_ended.load(Relaxed))
                {
                    let _ = application
                        .change(subject, application.shared.changes.fetch_add(1, Relaxed) + 1);
                    sleep(CHANGE_INTERVAL);
                }
            });
        }
        Ok(probes)
    }

    /// Waits until all probes have worked for a while.
    pub(super) fn wait_until_steady(&self) -> Result<()> {
        let began = Instant::now();
        ensure!(
            self.become_steady(began, 3 * harness::TIMEOUT),
            "{:?}",
            self.0.record().gaps(began)
        );
        Ok(())
    }

    /// Waits until the probes work again, but at most for `limit`, and returns their gaps.
    pub(super) fn gaps_since(&self, began: Instant, limit: Duration) -> Gaps {
        self.become_steady(Instant::now(), limit);
        self.0.record().gaps(began)
    }

    fn become_steady(&self, since: Instant, limit: Duration) -> bool {
        sleep(STEADY);
        while since.elapsed() < limit {
            let gaps = self.0.record().gaps(since.max(Instant::now() - STEADY));
            if gaps.writes.max(gaps.dns).max(gaps.watchers) < STEADY_GAP {
                return true;
            }
            sleep(STEADY_GAP / 2);
        }
        false
    }
}

impl Drop for Probes {
    fn drop(&mut self) {
        self.0.has_ended.store(true, Relaxed);
    }
}

impl Shared {
    fn record(&self) -> MutexGuard<'_, Record> {
        self.record.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Record {
    fn gaps(&self, since: Instant) -> Gaps {
        let now = Instant::now();
        let longest = |all: &[Series], gap: &dyn Fn(&Series) -> Duration| {
            all.iter().map(gap).max().unwrap_or_default()
        };
        let silence = |series: &Series| longest_silence(series, since, now);
        let delay = |subject: usize, series: &Series| {
            longest_delay(&self.changes[subject], series, since, now)
        };
        Gaps {
            writes: longest(&self.writes, &silence),
            dns: longest(&self.answers, &|it| silence(it).max(delay(0, it))),
            watchers: longest(&self.watched, &|it| delay(1, it)),
            failed: self.failures.iter().filter(|at| **at >= since).count(),
        }
    }
}

fn after(series: &[(Instant, u32)], since: Instant) -> &[(Instant, u32)] {
    &series[series.partition_point(|(at, _)| *at < since)..]
}

fn longest_silence(series: &[(Instant, u32)], since: Instant, now: Instant) -> Duration {
    let times = || after(series, since).iter().map(|(at, _)| *at);
    let gaps = [since].into_iter().chain(times()).zip(times().chain([now]));
    gaps.map(|(from, to)| to - from).max().unwrap_or_default()
}

/// Returns the longest time from a change until it or a later one was seen.
fn longest_delay(
    changes: &[(Instant, u32)],
    seen: &[(Instant, u32)],
    since: Instant,
    now: Instant,
) -> Duration {
    let delay = |&(acknowledged, number): &(Instant, u32)| {
        let earlier = &seen[..seen.len() - after(seen, acknowledged).len()];
        if earlier.last().is_some_and(|(_, shown)| *shown >= number) {
            return Duration::ZERO;
        }
        let first = after(seen, acknowledged).iter().find(|(_, shown)| *shown >= number);
        first.map_or(now, |(at, _)| *at) - acknowledged
    };
    after(changes, since).iter().map(delay).max().unwrap_or_default()
}

impl Application {
    /// Runs a probe again and again. One that takes long goes on beside the next.
    fn repeat(&self, interval: Duration, probe: fn(&Self)) {
        let application = self.clone();
        spawn(move || {
            while !application.shared.has_ended.load(Relaxed) {
                let (own, (done, is_done)) =
                    (application.clone(), std::sync::mpsc::channel::<()>());
                spawn(move || {
                    probe(&own);
                    drop(done);
                });
                let _ = is_done.recv_timeout(PATIENCE);
                sleep(interval);
            }
        });
    }

    fn request(&self, method: &str, path: &str, body: &str, timeout: Duration) -> Result<Response> {
        let mut client = self.agent.connect(self.token.as_deref())?;
        let response = client.request(method, path, body.as_bytes(), timeout)?;
        if response.status != 200 {
            self.shared.record().failures.push(Instant::now());
        }
        ensure!(response.status == 200, "{path}: {}", response.text());
        Ok(response)
    }

    fn write(&self) {
        if self.request("PUT", &format!("/v1/kv/written/{}", self.number), "", TIMEOUT).is_ok() {
            self.shared.record().writes[self.number].push((Instant::now(), 0));
        }
    }

    /// Puts a number into the address of the service (subject 0), or into the flags of the watched key.
    fn change(&self, subject: usize, number: u32) -> Result<()> {
        let (path, body) = if subject == 0 {
            let service = json!({"Service": "probe", "Address": Ipv4Addr::from(10 << 24 | number)});
            let body = json!({"Node": "external", "Address": "10.0.0.0", "Service": service});
            ("/v1/catalog/register".to_owned(), body.to_string())
        } else {
            (format!("/v1/kv/watched/n?flags={number}"), String::new())
        };
        self.request("PUT", &path, &body, PATIENCE)?;
        self.shared.record().changes[subject].push((Instant::now(), number));
        Ok(())
    }

    fn ask(&self) {
        let answer = || {
            let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0))?;
            socket.set_read_timeout(Some(TIMEOUT))?;
            let (asked, mut answer) = (question(&["probe", "service", "consul"], 1), [0; 512]);
            socket.send_to(&asked, self.agent.dns())?;
            let size = socket.recv(&mut answer)?;
            // An address record ends with its length and the four bytes.
            let mut endings = answer[asked.len().min(size)..size].windows(6);
            let address = endings.find(|it| it.starts_with(&[0, 4, 10]));
            std::io::Result::Ok(address.map(|it| u32::from_be_bytes([0, it[3], it[4], it[5]])))
        };
        let (answer, mut record) = (answer(), self.shared.record());
        match answer {
            Ok(Some(number)) => record.answers[self.number].push((Instant::now(), number)),
            Ok(None) | Err(_) => record.failures.push(Instant::now()),
        }
    }

    fn watch(&self, kind: usize) {
        let mut index = 0;
        while !self.shared.has_ended.load(Relaxed) {
            let path = format!("{}&index={index}&wait=10m", WATCHED[kind]);
            let Ok(response) = self.request("GET", &path, "", Duration::from_secs(700)) else {
                sleep(INTERVAL);
                continue;
            };
            index = response.index();
            let number = response.json()[0]["Flags"].as_u64().and_then(|it| it.try_into().ok());
            let mut record = self.shared.record();
            record.watched[self.number * WATCHED.len() + kind]
                .push((Instant::now(), number.unwrap_or(0)));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gaps_count_until_they_end_or_until_now() {
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let seen = [(at(1), 1), (at(2), 1), (at(6), 3), (at(7), 4)];
        assert_eq!(longest_silence(&seen, at(0), at(8)).as_secs(), 4);
        assert_eq!(longest_silence(&seen, at(7), at(20)).as_secs(), 13);
        let changes = [(at(2), 1), (at(3), 2), (at(5), 3), (at(8), 4), (at(9), 5)];
        assert_eq!(longest_delay(&changes, &seen, at(0), at(10)).as_secs(), 3);
        assert_eq!(longest_delay(&changes, &seen, at(4), at(14)).as_secs(), 5);
    }
}
