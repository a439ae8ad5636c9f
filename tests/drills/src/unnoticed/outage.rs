//! The events in which all servers lose power.

use std::sync::atomic::Ordering::SeqCst;
use std::thread::{scope, sleep};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use harness::{TIMEOUT, retry};

use super::events::restart_client;
use super::lookup::{SERVFAIL, look_up};
use super::testbed::{AFFECTED, Maker, OTHER, Testbed};
use super::verdict::Phase;

/// How long the servers are away. Gossip has called them failed by then, and cached tokens have expired.
pub(super) const DURATION: Duration = Duration::from_secs(30);

/// The time for responses that the servers have sent before their end.
const IN_FLIGHT: Duration = Duration::from_millis(500);

/// What happens during an outage.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Course {
    /// An operator looks at the affected agent, and its application asks for what only servers may tell.
    pub(super) inspects: bool,
    /// That agent restarts.
    pub(super) restarts: bool,
    /// Its `job` fails.
    pub(super) fails: bool,
    /// The servers' disks are lost too.
    pub(super) rebuilds: bool,
}

pub(super) fn run(testbed: &mut Testbed, course: Course) -> Result<()> {
    let is_ours = testbed.maker == Maker::Ours;
    let revoked = is_ours.then(|| revoked_token(testbed)).transpose()?;
    let strict_requests = strict_requests(testbed)?;
    let snapshot = course.rebuilds.then(|| testbed.back_up()).transpose()?;
    let began = Instant::now();
    testbed.cluster.power_off(testbed.servers())?;
    begin_alone(testbed, &[AFFECTED, OTHER]);
    testbed.applications.iter().try_for_each(|it| it.wait_for_round())?;
    if course.inspects && is_ours {
        inspect(testbed, &strict_requests)?;
    } else if testbed.layout.is_timed {
        sleep((DURATION / 3).saturating_sub(began.elapsed()));
    }
    if course.restarts {
        restart_client(testbed)?;
        testbed.applications[AFFECTED].wait_for_round()?;
    }
    if let Some(token) = revoked {
        let status = status_with(testbed, &token, "PUT", "/v1/agent/check/pass/service:old")?;
        ensure!(status == 403, "a heartbeat with a revoked token gets {status}");
    }
    if course.fails {
        fail_job(testbed)?;
    }
    if testbed.layout.is_timed {
        sleep(DURATION.saturating_sub(began.elapsed()));
    }
    testbed.phases.end(AFFECTED, Phase::Gone("job"));
    testbed.applications[AFFECTED].is_failing.store(false, SeqCst);
    for client in [AFFECTED, OTHER] {
        testbed.phases.end(client, Phase::Alone);
    }
    testbed.cluster.reconnect()?;
    match snapshot {
        Some(snapshot) => testbed.rebuild(&snapshot)?,
        None => testbed.servers().try_for_each(|server| testbed.boot(server))?,
    }
    testbed.wait_until_writable()
}

/// Notes that no server answers these agents any more.
pub(super) fn begin_alone(testbed: &mut Testbed, clients: &[usize]) {
    sleep(IN_FLIGHT);
    clients.iter().for_each(|client| testbed.phases.begin(*client, Phase::Alone));
}

fn status_with(testbed: &Testbed, token: &str, method: &str, path: &str) -> Result<u16> {
    let mut client = testbed.agent(AFFECTED).spec.connect(Some(token))?;
    Ok(client.request(method, path, b"", TIMEOUT)?.status)
}

/// Returns a token that has registered the service `old`, and whose revocation the agent has seen in a read of a key.
fn revoked_token(testbed: &Testbed) -> Result<String> {
    let ((accessor, token), agent) = (testbed.new_token()?, testbed.agent(AFFECTED));
    retry(TIMEOUT, "a registration", || {
        let body = br#"{"Name": "old", "Check": {"TTL": "10m"}}"#;
        let mut client = agent.spec.connect(Some(&token))?;
        let response = client.request("PUT", "/v1/agent/service/register", body, TIMEOUT)?;
        ensure!(response.status == 200, "{}", response.text());
        Ok(())
    })?;
    agent.try_request("DELETE", &format!("/v1/acl/token/{accessor}"), b"")?;
    retry(TIMEOUT, "the token is refused", || {
        ensure!(status_with(testbed, &token, "GET", "/v1/kv/ready")? == 403, "it is not");
        Ok(())
    })?;
    Ok(token)
}

/// Returns the requests that need a server. Each has succeeded twice, so that the agent could have kept its response.
fn strict_requests(testbed: &Testbed) -> Result<Vec<(&'static str, String)>> {
    let application = &testbed.applications[AFFECTED];
    let session = application.session().context("a session")?;
    let requests = vec![
        ("GET", "health/service/web".to_owned()),
        ("GET", "catalog/service/web?consistent".to_owned()),
        ("GET", format!("kv/lock/{session}")),
        ("GET", "kv/lock/?recurse".to_owned()),
        ("GET", format!("session/info/{session}")),
        ("PUT", format!("session/renew/{session}")),
    ];
    for (method, path) in requests.iter().chain(&requests) {
        retry(TIMEOUT, path, || application.succeed(method, path, ""))?;
    }
    // The agent then knows the operator's token.
    testbed.agent(AFFECTED).try_request("GET", "/v1/agent/self", b"")?;
    Ok(requests)
}

/// Checks that the affected agent hides nothing. Each check may wait for the servers, so all run at once.
fn inspect(testbed: &Testbed, strict_requests: &[(&str, String)]) -> Result<()> {
    let (agent, application) = (testbed.agent(AFFECTED), &testbed.applications[AFFECTED]);
    scope(|scope| {
        let mut checks = Vec::new();
        for (method, path) in strict_requests {
            checks.push(scope.spawn(move || {
                let status = application.request(method, path, "")?.status;
                ensure!(status >= 500, "{method} {path} gets {status} without a server");
                Ok(())
            }));
        }
        for command in ["status", "doctor"] {
            checks.push(scope.spawn(move || {
                let ended = agent.run(&[command])?;
                let text = [ended.out, ended.err].concat().to_lowercase();
                let is_told = text.lines().any(|it| it.contains("dns") && it.contains("stale"));
                ensure!(is_told, "`consul {command}` hides the stale answers: {text}");
                Ok(())
            }));
        }
        checks.push(scope.spawn(move || {
            retry(TIMEOUT, "a metric of stale answers", || {
                let text = agent.try_request("GET", "/v1/agent/metrics?format=prometheus", b"")?;
                let counts = |it: &str| it.starts_with("consul_dns_stale") && !it.ends_with(" 0");
                ensure!(text.text().lines().any(counts), "there is none");
                Ok(())
            })
        }));
        let answer = look_up(agent.spec.dns(), "never-asked", TIMEOUT);
        let code = answer.as_ref().map(|it| it.code);
        ensure!(code == Some(SERVFAIL), "a name without a copy gets {answer:?}");
        checks.into_iter().try_for_each(|check| check.join().ok().context("a panic")?)
    })
}

/// Lets the affected machine's `job` report a failure, after which its own agent must not serve it.
fn fail_job(testbed: &mut Testbed) -> Result<()> {
    for client in [AFFECTED, OTHER] {
        testbed.phases.begin(client, Phase::Unsure("job"));
    }
    testbed.applications[AFFECTED].is_failing.store(true, SeqCst);
    testbed.applications[AFFECTED].wait_for_round()?;
    testbed.phases.begin(AFFECTED, Phase::Gone("job"));
    testbed.applications[AFFECTED].wait_for_round()
}
