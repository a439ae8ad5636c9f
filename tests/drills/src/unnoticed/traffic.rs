//! The application on a machine: two instances, a lock, and the requests that it repeats.

use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::{sleep, spawn};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use harness::http::Response;
use harness::{AgentSpec, TIMEOUT, retry};
use serde_json::{Value, json};

use super::lookup::{Answer, look_up};

/// `web` has an HTTP check, and `job` a TTL check.
pub(super) const SERVICES: [&str; 2] = ["web", "job"];

/// The pause between two lookups of a name, and between two heartbeats.
pub(super) const PAUSE: Duration = Duration::from_millis(100);

/// A request, and what came of it.
#[derive(Debug, Clone)]
pub(super) struct Seen {
    pub(super) began: Instant,
    pub(super) ended: Instant,
    pub(super) what: What,
}

#[derive(Debug, Clone)]
pub(super) enum What {
    Lookup(&'static str, Option<Answer>),
    Heartbeat(Result<(), String>),
}

pub(super) struct Application {
    pub(super) agent: AgentSpec,
    token: String,
    /// After this time a lookup has failed.
    pub(super) resolver_timeout: Duration,
    /// The session that it renews.
    session: Mutex<Option<String>>,
    /// Whether its heartbeats report a failure.
    pub(super) is_failing: AtomicBool,
    pub(super) has_ended: AtomicBool,
    seen: Mutex<Vec<Seen>>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Application {
    /// Registers the instances, and starts the requests. They go on until `has_ended` is set.
    pub(super) fn deploy(
        agent: &AgentSpec,
        token: String,
        web_check: Value,
        resolver_timeout: Duration,
    ) -> Result<Arc<Self>> {
        let (session, is_failing, has_ended, seen) = Default::default();
        let agent = agent.clone();
        let this =
            Arc::new(Self { agent, token, resolver_timeout, session, is_failing, has_ended, seen });
        for (name, check) in SERVICES.into_iter().zip([web_check, json!({"TTL": "10m"})]) {
            this.put("agent/service/register", &json!({"Name": name, "Check": check}))?;
        }
        for service in SERVICES {
            this.repeat(PAUSE, move |it| Some(What::Lookup(service, it.look_up(service))));
        }
        this.repeat(PAUSE, |it| {
            let status = if it.is_failing.load(SeqCst) { "fail" } else { "pass" };
            let sent = it.succeed("PUT", &format!("agent/check/{status}/service:job"), "");
            Some(What::Heartbeat(sent.map(drop).map_err(|error| error.to_string())))
        });
        this.repeat(Duration::from_secs(1), |it| {
            let _ = it.request("PUT", &format!("session/renew/{}", it.session()?), "");
            None
        });
        Ok(this)
    }

    fn repeat(
        self: &Arc<Self>,
        pause: Duration,
        request: impl Fn(&Self) -> Option<What> + Send + 'static,
    ) {
        let this = Arc::clone(self);
        spawn(move || {
            while !this.has_ended.load(SeqCst) {
                let began = Instant::now();
                let seen = request(&this).map(|what| Seen { began, ended: Instant::now(), what });
                lock(&this.seen).extend(seen);
                sleep(pause);
            }
        });
    }

    pub(super) fn look_up(&self, service: &str) -> Option<Answer> {
        look_up(self.agent.dns(), service, self.resolver_timeout)
    }

    /// Sends a request to a path below `/v1/`.
    pub(super) fn request(&self, method: &str, path: &str, body: &str) -> Result<Response> {
        let mut client = self.agent.connect(Some(&self.token))?;
        Ok(client.request(method, &format!("/v1/{path}"), body.as_bytes(), TIMEOUT)?)
    }

    pub(super) fn succeed(&self, method: &str, path: &str, body: &str) -> Result<Response> {
        let response = self.request(method, path, body)?;
        ensure!(response.status == 200, "{path}: {} {}", response.status, response.text());
        Ok(response)
    }

    /// Repeats a write until it succeeds, and returns the response's text.
    pub(super) fn put(&self, path: &str, body: &Value) -> Result<String> {
        Ok(retry(TIMEOUT, path, || self.succeed("PUT", path, &body.to_string()))?.text())
    }

    pub(super) fn session(&self) -> Option<String> {
        lock(&self.session).clone()
    }

    /// Takes a lock with a new session, unless it has one. The key is new too, so that no lock delay applies.
    pub(super) fn hold_lock(&self, ttl: &str) -> Result<()> {
        if self.session().is_none() {
            let created: Value = self.put("session/create", &json!({"TTL": ttl}))?.parse()?;
            let id = created["ID"].as_str().context("a new session")?;
            let acquired = self.put(&format!("kv/lock/{id}?acquire={id}"), &Value::Null)?;
            ensure!(acquired.trim() == "true", "a free lock was refused");
            *lock(&self.session) = Some(id.to_owned());
        }
        Ok(())
    }

    /// Stops renewing its session, as a dead process does, and returns that.
    pub(super) fn abandon_lock(&self) -> Result<String> {
        lock(&self.session).take().context("the application has no lock")
    }

    /// Asks whether a session holds its lock.
    pub(super) fn sees_lock_of(&self, session: &str) -> Result<bool> {
        Ok(self.succeed("GET", &format!("kv/lock/{session}"), "")?.json()[0]["Session"] == session)
    }

    /// Waits until each kind of request was sent after this call, and has ended.
    pub(super) fn wait_for_round(&self) -> Result<()> {
        let since = Instant::now();
        retry(2 * TIMEOUT, "each request has ended", || {
            let kinds = self.seen_since(since).into_iter().filter(|it| it.began >= since);
            let kinds = kinds.map(|it| match it.what {
                What::Lookup(service, _) => service,
                What::Heartbeat(_) => "heartbeat",
            });
            let kinds = std::collections::BTreeSet::from_iter(kinds);
            ensure!(kinds.len() > SERVICES.len(), "only {kinds:?} have");
            Ok(())
        })
    }

    /// Returns the requests that have ended since then.
    pub(super) fn seen_since(&self, since: Instant) -> Vec<Seen> {
        lock(&self.seen).iter().filter(|it| it.ended >= since).cloned().collect()
    }
}
