//! What applications do at each client agent during the soak.
//!
//! Services, checks, sessions, keys and tokens get new names all the time, and only the newest of each kind exist. So whatever
//! an agent keeps for each name that it has ever seen shows as growth. An object whose id a fault has swallowed expires.

use std::collections::VecDeque;
use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use harness::{Agent, Cluster};
use serde_json::{Value, json};

use super::cluster::{LASTING_SERVER, SERVERS, poll};
use super::worker::{Connection, Violation, Worker, WorkerProgress};
use crate::issuer;

/// The prefix of the keys whose writes must not be lost.
pub(super) const ACKNOWLEDGED: &str = "acknowledged/";

/// The number of rounds whose objects exist at once, for each worker. They outlive the longest fault.
const LIVE: usize = 100;

/// The time from the start of a worker's round to that of the next.
const PERIOD: Duration = Duration::from_millis(500);

/// The size of a locked key. It makes the log fill several segments in a run, which must then be removed.
const VALUE_BYTES: usize = 8 << 10;

/// The share of the time in which a worker may fail. Faults last for a fifth of the time, and most spare a given worker.
///
/// The share of its rounds would depend on the machine, since a refused round is quick and a successful one waits for disks.
const FAILED_PERCENT_MAX: u32 = 25;

/// The acknowledged keys of one writer that it has not begun to delete, oldest first.
type Keys = Arc<Mutex<VecDeque<String>>>;

pub(super) struct Traffic {
    workers: Vec<Worker>,
    keys: Vec<Keys>,
}

impl Traffic {
    pub(super) fn start(cluster: &Cluster) -> Result<Self> {
        let server = &cluster.agents[LASTING_SERVER];
        let put = |path: &str, body: &Value| {
            poll(path, || server.try_request("PUT", path, body.to_string().as_bytes()))
        };
        let rules =
            r#"key_prefix "locks/" { policy = "write" } session_prefix "" { policy = "write" }"#;
        put("/v1/acl/policy", &json!({"Name": "locks", "Rules": rules}))?;
        let method =
            json!({"Name": "jobs", "Type": "jwt", "MaxTokenTTL": "1m", "Config": issuer::config()});
        put("/v1/acl/auth-method", &method)?;
        let rule = json!({"AuthMethod": "jobs", "BindType": "service", "BindName": "${value.app}"});
        put("/v1/acl/binding-rule", &rule)?;
        let mut traffic = Self { workers: Vec::new(), keys: Vec::new() };
        cluster.agents[SERVERS..].iter().for_each(|agent| traffic.start_at(agent));
        traffic.wait_for_progress().map(|()| traffic)
    }

    fn start_at(&mut self, agent: &Agent) {
        let name = |job: &str| format!("{job} at {}", agent.spec.name);
        let keys = Keys::default();
        self.keys.push(Arc::clone(&keys));
        self.workers.extend([
            Worker::start(name("writes"), PERIOD, writes(agent, keys)),
            Worker::start(name("churn"), PERIOD, churn(agent)),
            Worker::start(name("logins"), PERIOD, logins(agent)),
            Worker::start(name("a watch of keys"), PERIOD, watch(agent, "/v1/kv/?keys&")),
            Worker::start(
                name("a watch of services"),
                PERIOD,
                watch(agent, "/v1/catalog/services?"),
            ),
            Worker::start(name("abandoned queries"), PERIOD, abandoned_queries(agent)),
            Worker::start(name("DNS"), PERIOD, lookups(agent)),
        ]);
    }

    /// Waits until each worker has completed another round.
    pub(super) fn wait_for_progress(&self) -> Result<()> {
        let before = Vec::from_iter(self.workers.iter().map(|it| it.progress().succeeded));
        for (worker, before) in self.workers.iter().zip(before) {
            worker.check()?;
            poll(&worker.name, || {
                let now = worker.progress();
                ensure!(now.succeeded > before, "{}", now.last_error);
                Ok(())
            })?;
        }
        Ok(())
    }

    /// Returns the number of all rounds so far, and that of the failed ones.
    pub(super) fn rounds(&self) -> (u64, u64) {
        let progress = self.workers.iter().map(Worker::progress);
        progress
            .fold((0, 0), |(all, failed), it| (all + it.succeeded + it.failed, failed + it.failed))
    }

    /// Fails if a worker has failed for longer than the faults explain.
    pub(super) fn judge(&self) -> Result<()> {
        for worker in &self.workers {
            let WorkerProgress { time, failed_time, last_error, .. } = worker.progress();
            ensure!(
                failed_time * 100 <= time * FAILED_PERCENT_MAX,
                "{} failed for {failed_time:.0?} of {time:.0?}, at last with: {last_error}",
                worker.name
            );
        }
        Ok(())
    }

    /// Stops all workers, and returns the keys that must exist.
    pub(super) fn stop(self) -> Result<Vec<String>> {
        self.workers.into_iter().try_for_each(Worker::stop)?;
        let keys = |keys: &Keys| keys.lock().unwrap_or_else(PoisonError::into_inner).clone();
        Ok(self.keys.iter().flat_map(keys).collect())
    }
}

/// Writes one key after the other. Each is read back [`LIVE`] writes later, and then deleted.
fn writes(agent: &Agent, keys: Keys) -> impl FnMut(u64) -> Result<()> + use<> {
    let (mut connection, name) = (Connection::new(agent), agent.spec.name.clone());
    let mut written = 0_u64;
    let mut to_delete: Option<String> = None;
    move |_| {
        let mut keys = keys.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(key) = &to_delete {
            connection.call(None, ("DELETE", &format!("/v1/kv/{key}")), &Value::Null)?;
            to_delete = None;
        }
        if keys.len() >= LIVE {
            let key = &keys[0];
            let read =
                connection.send(None, ("GET", &format!("/v1/kv/{key}?raw&consistent")), b"")?;
            ensure!(matches!(read.status, 200 | 404), "{key}: {} {}", read.status, read.text());
            if read.json() != *key {
                return Err(Violation(format!("the acknowledged write of {key} is lost")).into());
            }
            to_delete = keys.pop_front();
        }
        // A failed write is repeated with the same key, so that it leaves none behind.
        let key = format!("{ACKNOWLEDGED}{name}/{written}");
        connection.call(None, ("PUT", &format!("/v1/kv/{key}")), &json!(key))?;
        keys.push_back(key);
        written += 1;
        Ok(())
    }
}

/// Creates a token, and with it a service with a check and a session that holds a key. Reads them, and removes the oldest.
fn churn(agent: &Agent) -> impl FnMut(u64) -> Result<()> + use<> {
    /// The number of requests that remove the objects of one round.
    const REMOVALS: usize = 3;
    let (mut connection, node) = (Connection::new(agent), agent.spec.name.clone());
    // The method and the path of each pending removal, oldest first.
    let mut removals = VecDeque::<(&str, String)>::new();
    move |number| {
        while removals.len() > LIVE * REMOVALS {
            let (method, path) = &removals[0];
            let removed = connection.send(None, (*method, path.as_str()), b"")?;
            // A fault may have hidden that an earlier attempt has succeeded.
            let is_gone = matches!(removed.status, 200 | 404);
            ensure!(is_gone, "{method} {path}: {} {}", removed.status, removed.text());
            removals.pop_front();
        }
        let name = format!("{node}-{number}");
        let token = json!({
            "ServiceIdentities": [{"ServiceName": name}],
            "Policies": [{"Name": "locks"}],
            "ExpirationTTL": "10m",
        });
        let token = connection.call(None, ("PUT", "/v1/acl/token"), &token)?.json();
        removals.push_back(("PUT", format!("/v1/agent/service/deregister/{name}")));
        removals.push_back(("DELETE", format!("/v1/acl/token/{}", text(&token, "AccessorID")?)));
        let secret = text(&token, "SecretID")?;
        let mut call = |method: &str, path: &str, body: Value| {
            connection.call(Some(secret), (method, path), &body)
        };
        let service = json!({"Name": name, "Port": 80, "Check": {"TTL": "10m"}});
        call("PUT", "/v1/agent/service/register", service)?;
        call("PUT", &format!("/v1/agent/check/pass/service:{name}"), Value::Null)?;
        let session = json!({"Name": name, "TTL": "120s", "Behavior": "delete"});
        let session = call("PUT", "/v1/session/create", session)?.json();
        let session = text(&session, "ID")?;
        removals.push_back(("PUT", format!("/v1/session/destroy/{session}")));
        let value = json!("x".repeat(VALUE_BYTES));
        call("PUT", &format!("/v1/kv/locks/{name}?acquire={session}"), value)?;
        call("GET", &format!("/v1/kv/locks/{name}"), Value::Null)?;
        // With an index, the agent subscribes to the list.
        call("GET", &format!("/v1/health/service/{name}?index=1&wait=10ms"), Value::Null).map(drop)
    }
}

/// Logs in, and reads with the new token. Every second token is logged out, and the others expire.
fn logins(agent: &Agent) -> impl FnMut(u64) -> Result<()> + use<> {
    let mut connection = Connection::new(agent);
    move |number| {
        let login = json!({"AuthMethod": "jobs", "BearerToken": issuer::JWT});
        let token = connection.call(Some(""), ("POST", "/v1/acl/login"), &login)?.json();
        let secret = Some(text(&token, "SecretID")?);
        connection.call(secret, ("GET", "/v1/catalog/nodes"), &Value::Null)?;
        if number.is_multiple_of(2) {
            connection.call(secret, ("POST", "/v1/acl/logout"), &Value::Null)?;
        }
        Ok(())
    }
}

/// Waits for the next change of a list that changes all the time. `path` ends where a parameter may follow.
fn watch(agent: &Agent, path: &'static str) -> impl FnMut(u64) -> Result<()> + use<> {
    let mut connection = Connection::new(agent);
    move |_| {
        let mut get = |index: u64| {
            let path = format!("{path}index={index}&wait=10s");
            connection.call(None, ("GET", &path), &Value::Null).map(|it| it.index())
        };
        let index = get(0)?;
        ensure!(get(index)? > index, "{path} has stayed at index {index}");
        Ok(())
    }
}

/// Closes a connection while its blocking query waits for a key that is never written.
fn abandoned_queries(agent: &Agent) -> impl FnMut(u64) -> Result<()> + use<> {
    let (spec, token) = (agent.spec.clone(), agent.token.clone());
    move |number| {
        let mut client = spec.connect(token.as_deref())?;
        let path = format!("/v1/kv/absent/{number}");
        let index = client.request("GET", &path, b"", Duration::from_secs(12))?.index();
        let blocking = format!("{path}?index={index}&wait=10m");
        // The timeout is the purpose.
        let _ = client.request("GET", &blocking, b"", Duration::from_millis(500));
        Ok(())
    }
}

/// Asks for the servers, and for a name that is never asked for again.
fn lookups(agent: &Agent) -> impl FnMut(u64) -> Result<()> + use<> {
    let address = agent.spec.dns();
    move |number| {
        count_addresses(address, &format!("absent-{number}"))?;
        ensure!(count_addresses(address, "consul")? > 0, "DNS has no address of a server");
        Ok(())
    }
}

/// Returns the number of answers to a query for the A records of a service (RFC 1035, section 4.1).
fn count_addresses(server: SocketAddr, service: &str) -> Result<u16> {
    let mut query = vec![0, 1, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0];
    for label in [service, "service", "consul", ""] {
        query.push(u8::try_from(label.len())?);
        query.extend(label.bytes());
    }
    query.extend([0, 1, 0, 1]);
    let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0))?;
    socket.set_read_timeout(Some(Duration::from_secs(2)))?;
    socket.send_to(&query, server)?;
    let mut response = [0; 512];
    socket.recv(&mut response).context("waiting for a DNS response")?;
    Ok(u16::from_be_bytes([response[6], response[7]]))
}

fn text<'a>(object: &'a Value, field: &str) -> Result<&'a str> {
    object[field].as_str().with_context(|| format!("the response has no {field}: {object}"))
}
