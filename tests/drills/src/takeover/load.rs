//! The applications at the client agents, and their checker: a writer, a worker that contends for locks, a watcher of a
//! service, and DNS lookups.

use std::collections::BTreeSet;
use std::fmt;
use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};

use super::agent::{call, items};
use super::datacenter::Datacenter;
use super::retry;
use crate::bench::connection::{once, succeed};

/// The pause between two steps of an application.
const PAUSE: Duration = Duration::from_millis(50);

/// The number of client agents that have applications. The others only have an instance and a session.
const BUSY_CLIENTS_MAX: usize = 4;

/// How long the applications run on before a check. Late effects, such as a sweep of the new leader, fall into it.
const SETTLING: Duration = Duration::from_secs(5);

/// The lock that the first worker holds from beginning to end, and the one that the workers take in turns.
const HELD: &str = "/v1/kv/lock/held";
const CONTENDED: &str = "/v1/kv/lock/contended";

/// A query for the addresses of `web.service.consul`.
const QUERY: &[u8] = b"\0\0\x01\0\0\x01\0\0\0\0\0\0\x03web\x07service\x06consul\0\0\x01\0\x01";

/// What the applications have seen between two checks.
#[derive(Debug, Default, Clone, Copy)]
pub(super) struct Tally {
    /// The longest time between two acknowledged writes of one writer.
    pub(super) pause: Duration,
    /// The longest time between two answers of one client agent in DNS.
    pub(super) dns_pause: Duration,
    writes: u64,
    locks: u64,
    lookups: u64,
    /// Lookups with SERVFAIL or without a response.
    failed_lookups: u64,
}

impl fmt::Display for Tally {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { pause, dns_pause, writes, locks, lookups, failed_lookups } = self;
        write!(
            f,
            "pause {pause:.1?}, of DNS {dns_pause:.1?}, {writes} writes, {locks} locks, {lookups} lookups and {failed_lookups} failed ones"
        )
    }
}

#[derive(Debug, Default)]
struct Record {
    tally: Tally,
    acknowledged: Vec<String>,
    /// The time of each writer's last acknowledged write.
    last_writes: Vec<Instant>,
    /// The time of each client agent's last answer in DNS.
    last_answers: Vec<Instant>,
    /// The port of the first instance, as each watcher has last seen it.
    watched_ports: Vec<u64>,
    /// The worker that knows that it holds the contended lock.
    holder: Option<usize>,
    violations: BTreeSet<String>,
}

fn lock(record: &Mutex<Record>) -> MutexGuard<'_, Record> {
    record.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The running applications. They end when this is dropped.
#[derive(Debug)]
pub(super) struct Load {
    record: Arc<Mutex<Record>>,
    /// Each client agent, and the session of its worker.
    clients: Vec<(SocketAddr, String)>,
}

impl Load {
    /// Registers a service and a session at each client agent, and starts its applications.
    pub(super) fn start(datacenter: &Datacenter<'_>) -> Result<Self> {
        let mut clients = Vec::new();
        for client in &datacenter.clients {
            let address = client.spec.http();
            register(address, 0)?;
            let session = json!({"TTL": "300s", "LockDelay": "0s"});
            let session =
                retry("a session", || call(address, "PUT", "/v1/session/create", &session))?;
            clients.push((address, session["ID"].as_str().context("a session's id")?.to_owned()));
        }
        let (entry, session) = &clients[0];
        ensure!(retry("a lock", || put(*entry, &format!("{HELD}?acquire={session}")))?);
        retry("the service in all catalogs", || {
            datacenter
                .old
                .agents
                .iter()
                .try_for_each(|server| expect_instances(server.spec.http(), clients.len()))
        })?;
        let (instances, busy) = (clients.len(), clients.len().min(BUSY_CLIENTS_MAX));
        let (last_writes, watched_ports) = (vec![Instant::now(); busy], vec![0; busy]);
        let load = Self {
            record: Arc::new(Mutex::new(Record {
                last_answers: last_writes.clone(),
                last_writes,
                watched_ports,
                ..Record::default()
            })),
            clients,
        };
        for (number, (address, session)) in load.clients.iter().take(busy).cloned().enumerate() {
            let mut keys = (0_u64..).map(move |count| format!("written/{number}/{count}"));
            load.repeat(move |record| {
                write(record, address, number, keys.next().unwrap_or_default())
            });
            let mut worker = Worker { address, number, session, state: State::Waiting };
            load.repeat(move |record| worker.step(record));
            let mut watcher = Watcher { address, number, instances, index: 0 };
            load.repeat(move |record| watcher.step(record));
            load.repeat(move |record| look_up(record, address, number));
        }
        load.check().context("before the takeover")?;
        Ok(load)
    }

    /// Repeats a step in a thread. Failed requests are expected, and a step records what it learns from them.
    fn repeat(&self, mut step: impl FnMut(&Mutex<Record>) -> Result<()> + Send + 'static) {
        let record: Weak<_> = Arc::downgrade(&self.record);
        std::thread::spawn(move || {
            while let Some(record) = record.upgrade() {
                let _ = step(&record);
                drop(record);
                std::thread::sleep(PAUSE);
            }
        });
    }

    /// Waits until all applications work, checks all promises, and returns the tally since the last check.
    pub(super) fn check(&self) -> Result<Tally> {
        std::thread::sleep(SETTLING);
        let (now, before) = (Instant::now(), lock(&self.record).tally);
        retry("writes, locks and lookups", || {
            let record = lock(&self.record);
            let works =
                record.last_writes.iter().chain(&record.last_answers).all(|last| *last > now)
                    && record.tally.locks > before.locks;
            ensure!(works || !record.violations.is_empty(), "{}", record.tally);
            Ok(())
        })?;
        let port = lock(&self.record).watched_ports[0] + 1;
        register(self.clients[0].0, port)?;
        retry("the watchers to see a change", || {
            let seen = lock(&self.record).watched_ports.clone();
            ensure!(seen.iter().all(|it| *it == port), "they see the ports {seen:?}, not {port}");
            Ok(())
        })?;
        let acknowledged = lock(&self.record).acknowledged.clone();
        for (address, session) in &self.clients {
            let get = |path: &str| retry(path, || call(*address, "GET", path, &Value::Null));
            let keys = get("/v1/kv/written/?keys&consistent")?;
            let keys = BTreeSet::from_iter(items(&keys).iter().filter_map(Value::as_str));
            let lost = Vec::from_iter(acknowledged.iter().filter(|it| !keys.contains(it.as_str())));
            ensure!(lost.is_empty(), "acknowledged writes are lost: {lost:?}");
            let found = get(&format!("/v1/session/info/{session}?consistent"))?;
            ensure!(items(&found).len() == 1, "the session at {address} is lost");
            let held = get(&format!("{HELD}?consistent"))?;
            ensure!(held[0]["Session"] == *self.clients[0].1, "the held lock is now {held}");
            retry("all instances", || expect_instances(*address, self.clients.len()))?;
        }
        let mut record = lock(&self.record);
        ensure!(record.violations.is_empty(), "{:?}", record.violations);
        Ok(std::mem::take(&mut record.tally))
    }
}

fn register(address: SocketAddr, port: u64) -> Result<()> {
    let service = json!({"Name": "web", "Port": port, "Check": {"TTL": "1h", "Status": "passing"}});
    retry("a service", || call(address, "PUT", "/v1/agent/service/register", &service)).map(drop)
}

fn expect_instances(address: SocketAddr, count: usize) -> Result<()> {
    let found = call(address, "GET", "/v1/health/service/web?passing&stale", &Value::Null)?;
    ensure!(items(&found).len() == count, "{} healthy instances", items(&found).len());
    Ok(())
}

fn put(address: SocketAddr, path: &str) -> Result<bool> {
    Ok(call(address, "PUT", path, &json!(1))? == true)
}

fn write(record: &Mutex<Record>, address: SocketAddr, number: usize, key: String) -> Result<()> {
    ensure!(put(address, &format!("/v1/kv/{key}"))?);
    let mut record = lock(record);
    let last = std::mem::replace(&mut record.last_writes[number], Instant::now());
    record.tally.pause = record.tally.pause.max(last.elapsed());
    record.tally.writes += 1;
    record.acknowledged.push(key);
    Ok(())
}

fn look_up(record: &Mutex<Record>, address: SocketAddr, number: usize) -> Result<()> {
    let socket = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0))?;
    socket.set_read_timeout(Some(Duration::from_secs(2)))?;
    socket.send_to(QUERY, (address.ip(), 8600))?;
    let mut response = [0; 512];
    let is_answered = socket.recv(&mut response).is_ok();
    let mut record = lock(record);
    // RFC 1035, section 4.1.1: the response code, and the number of answers.
    match (is_answered, response[3] & 15, response[7]) {
        (true, 0, 1..) => {
            let last = std::mem::replace(&mut record.last_answers[number], Instant::now());
            record.tally.dns_pause = record.tally.dns_pause.max(last.elapsed());
            record.tally.lookups += 1;
        }
        (true, code @ (0 | 3), _) => {
            let what = if code == 3 { "NXDOMAIN" } else { "an empty answer" };
            record.violations.insert(format!("{what} for a healthy service at {}", address.ip()));
        }
        _ => record.tally.failed_lookups += 1,
    }
    Ok(())
}

/// Follows the healthy instances with blocking queries, which clients from Consul 1.10 on serve from a stream.
struct Watcher {
    address: SocketAddr,
    number: usize,
    instances: usize,
    index: u64,
}

impl Watcher {
    fn step(&mut self, record: &Mutex<Record>) -> Result<()> {
        let path = format!("/v1/health/service/web?passing&wait=5s&index={}", self.index);
        let response = succeed(self.address, "GET", &path, b"")?;
        self.index = response.index;
        let found: Value = serde_json::from_slice(&response.into_body()?)?;
        let ports = items(&found).iter().filter_map(|it| it["Service"]["Port"].as_u64());
        let mut record = lock(record);
        record.watched_ports[self.number] = ports.max().unwrap_or_default();
        if items(&found).len() != self.instances {
            let count = items(&found).len();
            record.violations.insert(format!("watcher {} saw {count} instances", self.number));
        }
        Ok(())
    }
}

/// What a worker knows of the contended lock.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    Waiting,
    Holding,
    /// A release has failed, and may have happened.
    Releasing,
}

struct Worker {
    address: SocketAddr,
    number: usize,
    session: String,
    state: State,
}

impl Worker {
    fn step(&mut self, record: &Mutex<Record>) -> Result<()> {
        let Self { address, number, ref session, state } = *self;
        let violate = |what| lock(record).violations.insert(format!("worker {number}: {what}"));
        if state != State::Waiting {
            lock(record).holder.take_if(|holder| *holder == number);
            self.state = State::Releasing;
            if !put(address, &format!("{CONTENDED}?release={session}"))? && state == State::Holding
            {
                violate("has lost the lock that it held");
            }
            self.state = State::Waiting;
            if once(address, "PUT", &format!("/v1/session/renew/{session}"), b"")?.status == 404 {
                violate("its session is unknown");
            }
        } else if put(address, &format!("{CONTENDED}?acquire={session}"))? {
            self.state = State::Holding;
            lock(record).tally.locks += 1;
            let other = lock(record).holder.replace(number);
            if other.is_some() {
                violate("got the contended lock while another held it");
            }
        }
        if number > 0 && put(address, &format!("{HELD}?acquire={session}"))? {
            violate("got the lock that worker 0 never releases");
        }
        Ok(())
    }
}
