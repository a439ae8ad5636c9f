//! Writes that need all servers on the new release: refused until the upgrade is complete, and kept afterwards.

use anyhow::{Result, ensure};
use harness::{Exit, retry};

use super::{Agent, Cluster, Release, TIMEOUT, get_json};
use crate::bench::connection::{once, succeed};

/// A write that earlier releases can't store.
struct Case {
    /// The name of the feature in a refusal.
    feature: &'static str,
    /// The first release with the feature.
    since: Release,
    path: &'static str,
    body: &'static str,
    /// A path whose response contains `marker` once the write is stored.
    read: &'static str,
    marker: &'static str,
}

const REGISTER: &str = "/v1/catalog/register?token=root";
const LIMITS: &str = "/v1/operator/limits?token=root";
const INSTANCES: &str = "/v1/health/service/weighted?stale";

static CASES: [Case; 5] = [
    Case {
        feature: "policies",
        since: [0, 2],
        path: "/v1/acl/policy?token=root",
        body: r#"{"Name":"rolling","Rules":"key_prefix \"a\" { policy = \"read\" }"}"#,
        read: "/v1/acl/policies?stale&token=root",
        marker: r#""Name":"rolling""#,
    },
    Case {
        feature: "service weights",
        since: [0, 2],
        path: REGISTER,
        body: r#"{"Node":"external","Address":"127.0.0.99","Service":{"Service":"weighted","Weights":{"Passing":7,"Warning":2}}}"#,
        read: INSTANCES,
        marker: r#""Passing":7"#,
    },
    Case {
        feature: "check definitions",
        since: [0, 2],
        path: REGISTER,
        body: r#"{"Node":"external","Address":"127.0.0.99","Check":{"Name":"defined","Definition":{"TCP":"127.0.0.99:1"}}}"#,
        read: INSTANCES,
        marker: "127.0.0.99:1",
    },
    Case {
        feature: "unenforced policies",
        since: [0, 3],
        path: "/v1/acl/policy?token=root",
        body: r#"{"Name":"trial","Rules":"key_prefix \"a\" { policy = \"deny\" }","Enforce":false}"#,
        read: "/v1/acl/policy/name/trial?stale&token=root",
        marker: r#""Enforce":false"#,
    },
    Case {
        feature: "write limits",
        since: [0, 3],
        path: LIMITS,
        body: r#"{"Keys":54321}"#,
        read: LIMITS,
        marker: r#""Limit":54321"#,
    },
];

/// Returns the cases that the old program doesn't have.
fn new_cases(old: Release) -> impl Iterator<Item = &'static Case> {
    CASES.iter().filter(move |case| case.since > old)
}

impl Case {
    /// Returns whether the write was accepted, and the body of the response.
    fn write(&self, agent: &Agent) -> Result<(bool, String)> {
        let response = once(agent.http(), "PUT", self.path, self.body.as_bytes())?;
        Ok((response.status == 200, String::from_utf8_lossy(response.body()).into_owned()))
    }

    /// Returns the start of its refusal. That of limits names the release instead of the feature.
    fn refusal(&self) -> String {
        match self.path {
            LIMITS => "this needs all servers on release 0.3.0; ".to_owned(),
            _ => format!("{} need all servers on this release; ", self.feature),
        }
    }

    fn is_stored(&self, agent: &Agent) -> bool {
        get_json(agent, self.read).is_ok_and(|found| found.to_string().contains(self.marker))
    }
}

/// Writes what the old cluster accepts: its own features, and registrations, whose newer fields it drops.
pub(super) fn write_before(cluster: &Cluster<'_>) -> Result<()> {
    let agent = &cluster.agents[cluster.leader()?];
    for case in
        CASES.iter().filter(|case| case.since <= cluster.old_release || case.path == REGISTER)
    {
        println!("writing {} with the old program", case.feature);
        let (is_accepted, body) = case.write(agent)?;
        ensure!(is_accepted, "{}: unexpected {body:?}", case.feature);
    }
    Ok(())
}

/// Checks that every new agent refuses the writes, and names the feature and an older server.
pub(super) fn expect_refusals(cluster: &Cluster<'_>) -> Result<()> {
    for case in new_cases(cluster.old_release) {
        println!("expecting refusals of {}", case.feature);
        for agent in cluster.agents.iter().filter(|agent| agent.is_new) {
            let (is_accepted, body) = case.write(agent)?;
            let mut older = cluster.agents.iter().filter(|it| it.spec.is_server && !it.is_new);
            let is_explained = older.any(|server| body.contains(&server.spec.name))
                && body.contains(&case.refusal());
            ensure!(
                !is_accepted && is_explained,
                "{} at {}: {body}",
                case.feature,
                agent.spec.name
            );
        }
    }
    Ok(())
}

/// Upgrades the last old server, uses the features, and downgrades that server again.
///
/// It must lose nothing, and stop if the old program lacks one of the features.
pub(super) fn use_and_downgrade(cluster: &mut Cluster<'_>, last: usize) -> Result<()> {
    cluster.agents[last].is_legacy = false;
    cluster.replace(last, true)?;
    for case in new_cases(cluster.old_release) {
        ensure!(!case.is_stored(&cluster.agents[last]), "refused {} were stored", case.feature);
    }
    let client = cluster.find(|_, agent| !agent.spec.is_server && agent.is_new)?;
    for case in new_cases(cluster.old_release) {
        println!("writing {} with the new program", case.feature);
        // The level of the last server arrives by gossip.
        wait_until(&format!("{} are accepted", case.feature), || {
            let (is_accepted, body) = case.write(&cluster.agents[client])?;
            ensure!(is_accepted || body.contains(" older"), "{}: {body}", case.feature);
            Ok(is_accepted)
        })?;
    }
    expect_stored(cluster)?;

    if new_cases(cluster.old_release).next().is_some() {
        let agent = &mut cluster.agents[last];
        println!("restarting {} with the old program, which must stop", agent.spec.name);
        agent.stop()?;
        agent.start(cluster.old, false)?;
        ensure!(agent.exit_within(TIMEOUT)? != Exit::Exited(0), "it has stopped without an error");
    } else {
        cluster.replace(last, false)?;
        expect_stored(cluster)?;
    }
    succeed(cluster.agents[client].http(), "PUT", "/v1/kv/after-downgrade", b"1")?;
    cluster.replace(last, true)?;
    wait_until("the server catches up", || {
        Ok(get_json(&cluster.agents[last], "/v1/kv/after-downgrade?stale").is_ok())
    })?;
    expect_stored(cluster)
}

/// Checks that agents with current responses show the writes, and that the others, old ones too, read the instance.
fn expect_stored(cluster: &Cluster<'_>) -> Result<()> {
    cluster.agents.iter().try_for_each(|agent| {
        wait_until(&format!("{} shows the writes", agent.spec.name), || {
            Ok(if !agent.is_legacy {
                CASES.iter().all(|case| case.is_stored(agent))
            } else {
                get_json(agent, INSTANCES).unwrap_or_default()[0]["Checks"][0]["Name"] == "defined"
            })
        })
    })
}

/// Waits until a condition is true. An error ends the wait.
fn wait_until(what: &str, mut condition: impl FnMut() -> Result<bool>) -> Result<()> {
    retry(TIMEOUT, what, || match condition() {
        Ok(false) => Err("it is not so"),
        outcome => Ok(outcome.map(drop)),
    })?
}
