//! Waits for a started agent, and for the backup of its cluster.

use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use anyhow::{Result, anyhow, bail, ensure};
use client::{BackupStatus, Client, Config, QueryOptions};
use config::{Listener, Settings};
use model::backup::State;
use serde_json::Value;
use tokio::time::{Instant, sleep, timeout};
use wording::labeled;

use crate::http::block_on;

/// How long a started agent may take to be ready, and to have a backup.
const READY_TIMEOUT: Duration = Duration::from_secs(120);
const POLL: Duration = Duration::from_millis(200);

/// How long a rebuild waits for the stores that fail, or that are behind another.
const STORES_GRACE: Duration = Duration::from_secs(10);

/// How long an agent has to say whether it is ready.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);

/// The least time between two lines about the reason to wait, which may count seconds.
const REASON_INTERVAL: Duration = Duration::from_secs(3);

/// What is expected of the backup, with the token that may read its verdict.
pub(super) enum Backup {
    Nothing,
    /// It works.
    Works(String),
    /// It has begun wherever it can. A disaster may have taken some stores.
    HasBegun(String),
}

/// Returns the address of an agent's plain HTTP. That of an agent which has joined is on loopback, whatever its files say.
pub(super) fn http_address(settings: &Settings) -> Option<String> {
    settings.network.http.first().map(|listener| match listener {
        Listener::Tcp(at) if at.ip().is_loopback() => at.to_string(),
        Listener::Tcp(at) => SocketAddr::new(Ipv4Addr::LOCALHOST.into(), at.port()).to_string(),
        Listener::Unix(path) => format!("unix://{}", path.display()),
    })
}

async fn ask_if_ready(client: &Client) -> Result<(), client::Error> {
    let path = ("/v1/agent/ready", "");
    client.send_json(client::Method::GET, path, None, &Default::default()).await.map(drop)
}

/// Waits until an agent that finds its cluster by itself serves requests, and passes its reasons to wait to `show`.
///
/// An answer counts only after `has_started`, since during a restart the former process may give it.
pub(super) fn wait_for_cluster(
    address: &str,
    limit: Duration,
    has_started: &mut dyn FnMut() -> Result<bool>,
    show: &mut dyn FnMut(&str),
) -> Result<()> {
    let client = Client::new(Config { address: address.parse()?, ..Config::default() })?;
    block_on(async {
        let deadline = Instant::now() + limit;
        let (mut shown, mut next_line) = (String::new(), Instant::now());
        loop {
            let is_current = has_started()?;
            let reason = match timeout(RESPONSE_TIMEOUT, ask_if_ready(&client)).await {
                Ok(Ok(())) if is_current => return Ok(()),
                Ok(Ok(())) => "the service has not finished its start".to_owned(),
                Ok(Err(client::Error::Unexpected { code: 503, body })) => {
                    let reason = reason_in(body);
                    if reason != shown && Instant::now() >= next_line {
                        show(&reason);
                        (shown, next_line) = (reason.clone(), Instant::now() + REASON_INTERVAL);
                    }
                    reason
                }
                Ok(Err(error)) => error.to_string(),
                Err(_) => "the agent doesn't respond".to_owned(),
            };
            ensure!(
                Instant::now() < deadline,
                labeled!(
                    "the cluster doesn't serve after {limit:?}: {reason}\n\
                     The service goes on trying. See 'journalctl -u consul', or repeat this command to wait again"
                )
            );
            sleep(POLL).await;
        }
    })
}

/// Returns the reason in a response of `/v1/agent/ready`, or else all of it.
fn reason_in(body: String) -> String {
    let response: Value = serde_json::from_str(&body).unwrap_or_default();
    response["Reason"].as_str().map_or(body, str::to_owned)
}

/// Waits until the agent at an address serves requests, and for the backup. Returns the problems that the backup has then.
pub(super) fn wait(address: &str, backup: &Backup) -> Result<Vec<String>> {
    let token = match backup {
        Backup::Nothing => String::new(),
        Backup::Works(token) | Backup::HasBegun(token) => token.clone(),
    };
    let client = Client::new(Config { address: address.parse()?, token, ..Config::default() })?;
    let mut settled_at = None;
    let mut look = async || {
        ask_if_ready(&client).await?;
        if matches!(backup, Backup::Nothing) {
            return Ok(Vec::new());
        }
        let status = client.backup_status(&QueryOptions::default()).await?;
        let is_settled = matches!(backup, Backup::HasBegun(_)) && has_begun(&status);
        settled_at = is_settled.then(|| settled_at.unwrap_or_else(Instant::now));
        let problems = problems(&status);
        ensure!(
            status.is_ok() || settled_at.is_some_and(|it| it.elapsed() >= STORES_GRACE),
            "the backup is {}. {}",
            status.state,
            problems.join("; ")
        );
        Ok(problems)
    };
    block_on(async {
        let deadline = Instant::now() + READY_TIMEOUT;
        loop {
            let looked = timeout(READY_TIMEOUT, look()).await;
            match looked.unwrap_or_else(|_| Err(anyhow!("it doesn't respond"))) {
                Ok(problems) => return Ok(problems),
                Err(_) if Instant::now() < deadline => sleep(POLL).await,
                Err(error) => bail!(labeled!(
                    "the agent runs, but is not ready after {READY_TIMEOUT:?}: {error:#}\nSee 'consul doctor', and then repeat this command"
                )),
            }
        }
    })
}

/// Returns whether one store has the backup, or none is about to get it.
fn has_begun(status: &BackupStatus) -> bool {
    let has = |state: State| status.destinations.iter().any(|it| it.state == state.name());
    has(State::Ok) || !has(State::Starting)
}

/// Returns why the verdict isn't good, with the name of each store.
fn problems(status: &BackupStatus) -> Vec<String> {
    let mut problems = Vec::new();
    for it in status.destinations.iter().filter(|it| it.state != State::Ok.name()) {
        let store = it.location();
        problems.push(match it.problems.is_empty() {
            true => format!("the backup to {store} has not begun"),
            false => format!("the backup to {store} fails: {}", it.problems.join("; ")),
        });
    }
    problems.extend(status.problems.iter().cloned());
    if problems.is_empty() && !status.is_ok() {
        problems.push("the cluster has no backup; 'consul snapshot configure' adds a store".into());
    }
    problems
}

#[cfg(test)]
mod tests {
    use fakes::http::{MockServer, Response};
    use serde_json::json;

    use super::*;

    #[test]
    fn a_waiting_agent_says_why_until_the_limit() {
        let body = r#"{"Ready":false,"Reason":"2 of 3 servers have met"}"#;
        let agent = MockServer::start(move |_| Response::status(503, body));
        let mut shown = Vec::new();
        let mut show = |reason: &str| shown.push(reason.to_owned());
        let waited = wait_for_cluster(&agent.url(), POLL, &mut || Ok(false), &mut show);
        let error = waited.unwrap_err().to_string();
        assert!(error.contains("doesn't serve after 200ms: 2 of 3 servers have met"), "{error}");
        assert_eq!(shown, ["2 of 3 servers have met"]);
    }

    #[test]
    fn the_process_before_a_restart_does_not_end_the_wait() {
        let agent = MockServer::start(|_| Response::status(200, r#"{"Ready":true}"#));
        let mut starts = [false, true].into_iter();
        let mut has_started = || Ok(starts.next().unwrap());
        wait_for_cluster(&agent.url(), READY_TIMEOUT, &mut has_started, &mut |_| {}).unwrap();
        assert_eq!(agent.requests().len(), 2);

        let mut has_failed = || Err(anyhow!("it has ended"));
        let waited = wait_for_cluster(&agent.url(), READY_TIMEOUT, &mut has_failed, &mut |_| {});
        assert_eq!(waited.unwrap_err().to_string(), "it has ended");
    }

    #[test]
    fn a_rebuild_waits_for_one_store_and_names_the_others() {
        for (states, expected, named) in [
            (["starting", "failing"], false, vec!["/a", "/b"]),
            (["ok", "failing"], true, vec!["/b"]),
            (["ok", "starting"], true, vec!["/b"]),
            (["failing", "failing"], true, vec!["/a", "/b"]),
        ] {
            let all = [("/a", states[0]), ("/b", states[1])];
            let all = all.map(|(store, state)| json!({"Store": store, "State": state}));
            let status = json!({"State": "failing", "Destinations": all});
            let status: BackupStatus = serde_json::from_value(status).unwrap();
            let problems = problems(&status);
            let stores = Vec::from_iter(problems.iter().flat_map(|it| it.split(' ').nth(3)));
            assert_eq!((has_begun(&status), stores), (expected, named), "{states:?}");
        }
    }
}
