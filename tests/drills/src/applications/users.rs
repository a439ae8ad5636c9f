//! The users of the applications, who repeat their requests all the time.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::{sleep, spawn};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use harness::http::{self, Response};
use harness::{TIMEOUT, retry};

use crate::unnoticed::lookup::look_up;

/// The pause between two requests of a user.
const PAUSE: Duration = Duration::from_millis(250);

/// The time after which a user gives a request up.
const PATIENCE: Duration = Duration::from_secs(10);

/// A request, and what came of it.
#[derive(Debug, Clone)]
pub(super) struct Attempt {
    pub(super) began: Instant,
    pub(super) ended: Instant,
    pub(super) result: Result<String, String>,
}

/// Repeats a request until it is dropped.
pub(super) struct User {
    attempts: Arc<Mutex<Vec<Attempt>>>,
}

impl User {
    pub(super) fn start(request: impl Fn() -> Result<String> + Send + 'static) -> Self {
        let attempts = Arc::new(Mutex::new(Vec::new()));
        let shared = Arc::downgrade(&attempts);
        spawn(move || {
            while let Some(attempts) = shared.upgrade() {
                let began = Instant::now();
                let result = request().map_err(|error| format!("{error:#}"));
                lock(&attempts).push(Attempt { began, ended: Instant::now(), result });
                sleep(PAUSE);
            }
        });
        Self { attempts }
    }

    /// Waits until a request that begins after this call has ended.
    pub(super) fn wait_for_attempt(&self) -> Result<()> {
        let now = Instant::now();
        retry(TIMEOUT, "a request ends", || {
            ensure!(lock(&self.attempts).last().is_some_and(|last| last.began >= now), "it hangs");
            Ok(())
        })
    }

    /// Returns the requests that have ended since the last call.
    pub(super) fn take_attempts(&self) -> Vec<Attempt> {
        std::mem::take(&mut lock(&self.attempts))
    }
}

pub(super) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Asks the Spring application, or HAProxy in front of it, for its setting.
pub(super) fn get_price(address: SocketAddr) -> Result<Response> {
    let response = http::request(address, "GET", "/price", b"", PATIENCE)?;
    ensure!(response.status == 200, "status {}", response.status);
    Ok(response)
}

/// Looks up the name that the guide gives for the primary, and returns its only address if the primary has that.
pub(super) fn find_primary(agent: SocketAddr) -> Result<Ipv4Addr> {
    let answer = look_up(agent, "primary.db", PATIENCE).context("no response")?;
    let addresses = answer.addresses;
    let only = addresses.first().filter(|_| addresses.len() == 1);
    let named = *only.with_context(|| format!("primary.db.service.consul is {addresses:?}"))?;
    // Patroni's REST API responds to this path with 200 only on the primary.
    let response =
        http::request(SocketAddr::from((named, 8008)), "GET", "/primary", b"", PATIENCE)?;
    ensure!(response.status == 200, "primary.db.service.consul is the replica {named}");
    Ok(named)
}
