//! Waits for a started agent, and for the backup of its cluster.

use std::time::Duration;

use anyhow::{Result, anyhow, bail, ensure};
use client::{BackupStatus, Client, Config, QueryOptions};
use model::backup::State;
use tokio::time::{Instant, sleep, timeout};
use wording::labeled;

use crate::http::block_on;

/// How long a started agent may take to be ready, and to have a backup.
const READY_TIMEOUT: Duration = Duration::from_secs(120);
const POLL: Duration = Duration::from_millis(200);

/// How long a rebuild waits for the stores that fail, or that are behind another.
const STORES_GRACE: Duration = Duration::from_secs(10);

/// What is expected of the backup, with the token that may read its verdict.
pub(super) enum Backup {
    Nothing,
    /// It works.
    Works(String),
    /// It has begun wherever it can. A disaster may have taken some stores.
    HasBegun(String),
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
        client
            .send_json(client::Method::GET, ("/v1/agent/ready", ""), None, &Default::default())
            .await?;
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
    use serde_json::json;

    use super::*;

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
