//! The command `soak`: a cluster under steady churn for a long time, whose memory and open files must stop growing.
//!
//! Services, sessions, keys and tokens get new names all the time, and only the newest [`LIVE`] of each kind exist. So whatever
//! an agent keeps for each name that it has ever seen shows as growth.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use serde_json::{Value, json};

use super::Setup;
use super::cluster::Cluster;
use super::connection::succeed;
use super::process::Agent;
use super::table::median;
use xtask::arguments::Arguments;
use xtask::build_for_host;

const MASTER_TOKEN: &str = "root";

/// The number of services, sessions and tokens that exist at once.
const LIVE: usize = 100;

const ROUND_INTERVAL: Duration = Duration::from_millis(100);

/// The interval of samples, and of transfers of the leadership.
const MINUTE: Duration = Duration::from_secs(60);

/// The minutes in which growth is expected: tombstones live for 15 minutes, and the cache of the log fills.
const WARM_UP_MINUTES: usize = 20;

/// The number of samples whose median counts, at the end of the warm-up and at the end of the run.
const WINDOW: usize = 3;

/// The allowed growth after the warm-up. The allocator returns memory in steps, and pools open connections when they need them.
const MEMORY_GROWTH_MAX: f64 = 0.1;
const FILES_GROWTH_MAX: f64 = 8.0;

/// The share of rounds that may fail, because a write met a change of the leader.
const FAILED_SHARE_MAX: f64 = 0.01;

pub(crate) fn soak(mut arguments: Arguments) -> Result<()> {
    let minutes = usize::try_from(arguments.number("--minutes")?.unwrap_or(30))?;
    let binary = arguments.path("--binary")?;
    arguments.expect_no_operands()?;
    let least = WARM_UP_MINUTES + WINDOW;
    ensure!(minutes >= least, "--minutes must be at least {least}, since memory grows at first");
    let setup = Setup::new(binary.map_or_else(build_for_host, Ok)?, false)?;
    let acl = json!({"acl_datacenter": "dc1", "acl_master_token": MASTER_TOKEN});
    let cluster = Cluster::start_with(&setup, acl)?;
    let client = cluster.client_agent_with(&setup, json!({"acl_datacenter": "dc1"}))?;
    let agents: Vec<&Agent> = cluster.servers.iter().chain([&client]).collect();
    let mut churn = Churn::new(client.address);
    let mut samples = Vec::new();
    println!("minute  rounds  private memory and open files of three servers and a client agent");
    for minute in 1..=minutes {
        churn.run_for(MINUTE);
        let usage = agents.iter().map(|agent| Usage::of(agent)).collect::<Result<Vec<_>>>()?;
        let columns: Vec<String> = usage.iter().map(Usage::to_string).collect();
        println!("{minute:>6}  {:>6}  {}", churn.rounds, columns.join("  "));
        samples.push(usage);
        let transfer = format!("/v1/operator/raft/transfer-leader?token={MASTER_TOKEN}");
        succeed(cluster.address(true)?, "POST", &transfer, b"")?;
    }
    println!("{} of {} rounds failed", churn.failed, churn.rounds);
    ensure!(
        churn.failed as f64 <= churn.rounds as f64 * FAILED_SHARE_MAX,
        "too many rounds failed"
    );
    check_growth(&samples)
}

/// What an agent holds at one moment.
#[derive(Clone, Copy, Debug)]
struct Usage {
    bytes: f64,
    files: f64,
}

impl Usage {
    fn of(agent: &Agent) -> Result<Self> {
        Ok(Self { bytes: agent.private_memory()?, files: agent.open_files()? as f64 })
    }

    /// Returns the medians of one agent's last [`WINDOW`] samples.
    fn latest(samples: &[Vec<Self>], agent: usize) -> Self {
        let window = || samples.iter().rev().take(WINDOW).map(|sample| sample[agent]);
        Self {
            bytes: median(window().map(|usage| usage.bytes).collect()),
            files: median(window().map(|usage| usage.files).collect()),
        }
    }
}

impl std::fmt::Display for Usage {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(out, "{:5.1} MB {:3}", self.bytes / 1e6, self.files)
    }
}

/// Compares the end of the warm-up with the end of the run. `samples` has a row for each minute and a column for each agent.
fn check_growth(samples: &[Vec<Usage>]) -> Result<()> {
    for agent in 0..samples[0].len() {
        let warm = Usage::latest(&samples[..WARM_UP_MINUTES], agent);
        let last = Usage::latest(samples, agent);
        if last.bytes > warm.bytes * (1.0 + MEMORY_GROWTH_MAX)
            || last.files > warm.files + FILES_GROWTH_MAX
        {
            bail!("agent {} grew after minute {WARM_UP_MINUTES}, from {warm} to {last}", agent + 1);
        }
    }
    Ok(())
}

/// Creates and removes objects through one agent.
struct Churn {
    address: SocketAddr,
    /// The method and the path that remove each existing object, oldest first.
    removals: VecDeque<(&'static str, String)>,
    rounds: u64,
    failed: u64,
}

impl Churn {
    fn new(address: SocketAddr) -> Self {
        Self { address, removals: VecDeque::new(), rounds: 0, failed: 0 }
    }

    fn run_for(&mut self, time: Duration) {
        let start = Instant::now();
        let mut next = start;
        while start.elapsed() < time {
            self.rounds += 1;
            if let Err(error) = self.create().and_then(|()| self.remove_oldest()) {
                println!("round {}: {error:#}", self.rounds);
                self.failed += 1;
            }
            next += ROUND_INTERVAL;
            std::thread::sleep(next.saturating_duration_since(Instant::now()));
        }
    }

    /// Creates a token, and with it a service and a session that holds a key. Then reads them.
    fn create(&mut self) -> Result<()> {
        let name = format!("soak-{}", self.rounds);
        let token =
            self.call("PUT", "/v1/acl/token", MASTER_TOKEN, &json!({"Description": name}))?;
        self.removals
            .push_back(("DELETE", format!("/v1/acl/token/{}", text(&token, "AccessorID")?)));
        let secret = text(&token, "SecretID")?;
        let service = json!({"Name": name, "Check": {"TTL": "10m", "Status": "passing"}});
        self.call("PUT", "/v1/agent/service/register", secret, &service)?;
        self.removals.push_back(("PUT", format!("/v1/agent/service/deregister/{name}")));
        let session = json!({"Name": name, "TTL": "60s", "Behavior": "delete"});
        let session = self.call("PUT", "/v1/session/create", secret, &session)?;
        let session = text(&session, "ID")?;
        self.removals.push_back(("PUT", format!("/v1/session/destroy/{session}")));
        self.call("PUT", &format!("/v1/kv/soak/{name}?acquire={session}"), secret, &json!(name))?;
        self.call("GET", &format!("/v1/kv/soak/{name}"), secret, &Value::Null)?;
        self.call("GET", &format!("/v1/health/service/{name}"), secret, &Value::Null).map(drop)
    }

    /// Removes objects until [`LIVE`] of each kind are left, in the reverse order of a round: a token goes last.
    fn remove_oldest(&mut self) -> Result<()> {
        const KINDS: usize = 3;
        while self.removals.len() >= (LIVE + 1) * KINDS {
            let oldest: Vec<_> = self.removals.drain(..KINDS).collect();
            for (method, path) in oldest.iter().rev() {
                self.call(method, path, MASTER_TOKEN, &Value::Null)?;
            }
        }
        Ok(())
    }

    fn call(&self, method: &str, path: &str, token: &str, body: &Value) -> Result<Value> {
        let path = format!("{path}{}token={token}", if path.contains('?') { '&' } else { '?' });
        let body = if body.is_null() { String::new() } else { body.to_string() };
        let response = succeed(self.address, method, &path, body.as_bytes())?.into_body()?;
        // Some routes answer without a body.
        Ok(serde_json::from_slice(&response).unwrap_or_default())
    }
}

fn text<'a>(object: &'a Value, field: &str) -> Result<&'a str> {
    object[field].as_str().with_context(|| format!("the response has no {field}: {object}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn run(usage: impl Fn(f64) -> (f64, f64)) -> Result<()> {
        let sample = |minute| {
            let (megabytes, files) = usage(f64::from(minute));
            vec![Usage { bytes: 5e6, files: 20.0 }, Usage { bytes: megabytes * 1e6, files }]
        };
        check_growth(&(1..=30).map(sample).collect::<Vec<_>>())
    }

    #[test]
    fn only_growth_after_the_warm_up_fails() {
        run(|minute| (4.0 + minute.min(16.0) / 4.0, 20.0)).unwrap();
        run(|minute| (if minute > 29.0 { 20.0 } else { 8.0 }, 20.0)).unwrap();
        let error = run(|minute| (4.0 + minute / 4.0, 20.0)).unwrap_err();
        assert!(error.to_string().starts_with("agent 2 grew"), "{error}");
        run(|minute| (8.0, 20.0 + minute)).unwrap_err();
    }
}
