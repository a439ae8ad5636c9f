//! What befalls the applications. An event is a function and a row of [`EVENTS`].

use std::net::SocketAddr;
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use harness::{TIMEOUT, retry};
use serde_json::{Value, json};

use super::deployment::{Deployment, EDGE, PRICE_KEY, SHOP_PORT};
use super::flood::{self, Flood, Rows};
use super::users::get_price;
use super::verdict::{Limits, UNNOTICED, Verdict};
use crate::unnoticed::lookup::look_up;

/// The time in which Spring must have a change. It pauses for a second between two rounds of its watch.
const SETTING_AGE_MAX: Duration = Duration::from_secs(2);

/// The time in which Patroni reacts to a change of its keys: two of its loops, and the delay of HAProxy's check.
const REACTION: Duration = Duration::from_secs(13);

/// How long the servers are away. Patroni's session would have expired by then.
const OUTAGE: Duration = Duration::from_secs(35);

/// The snapshot that [`fail_over`] saves first.
const BEFORE_FAILOVER: &str = "before-failover.snap";

/// The memory of the servers during a flood, as an option of prlimit(1).
const SMALL_MEMORY: &str = "--data=268435456";

/// Patroni's session ends after 30 s. Replication is asynchronous, so the commits of the last second may be lost.
/// A lock ends when gossip has noticed, and is free after its lock-delay of 15 s.
const MACHINE_LOST: Limits = Limits {
    commits: Duration::from_secs(50),
    lost_commits: 4,
    requests: Duration::from_secs(15),
    lookups: Duration::from_secs(55),
    job: Duration::from_secs(35),
};

/// A lookup fails while the agent that it asks restarts.
const AGENTS_RESTART: Limits = Limits { lookups: Duration::from_secs(3), ..UNNOTICED };

/// `consul lock` ends a job whose lock it can't confirm. After the outage and an election, the session that it has left
/// behind expires within 30 s, and the lock-delay of 15 s follows.
const SERVERS_LOST: Limits = Limits { job: Duration::from_secs(100), ..UNNOTICED };

/// Like [`SERVERS_LOST`], with an outage that lasts until `recovery.after` has passed.
const SERVERS_REPLACED: Limits = Limits { job: Duration::from_secs(135), ..UNNOTICED };

/// A machine is lost during an outage, and the other one's application starts again. Patroni demotes a primary that reaches
/// neither Consul nor its replica, so nothing commits until the servers are back.
const MACHINE_LOST_WITHOUT_SERVERS: Limits = Limits {
    commits: Duration::from_secs(150),
    lost_commits: 4,
    requests: Duration::from_secs(60),
    lookups: Duration::from_secs(150),
    job: Duration::from_secs(180),
};

/// The time in which gossip and HAProxy notice a dead machine.
const DEATH_NOTICED: Duration = Duration::from_secs(30);

pub(super) struct Event {
    pub(super) name: &'static str,
    cause: fn(&mut Deployment) -> Result<()>,
    limits: Limits,
    /// Sets up what the event needs from an earlier one, if that hasn't run.
    prepare: Option<fn(&mut Deployment) -> Result<()>>,
}

const fn event(
    name: &'static str,
    cause: fn(&mut Deployment) -> Result<()>,
    limits: Limits,
) -> Event {
    Event { name, cause, limits, prepare: None }
}

const FAILOVER: Event = event("failover", fail_over, MACHINE_LOST);

/// The events, in the order in which they befall one deployment.
pub(super) const EVENTS: &[Event] = &[
    event("setting", change_setting, UNNOTICED),
    event("stopped-lock", stop_lock, Limits { job: Duration::from_secs(3), ..UNNOTICED }),
    event("restore", restore_recent, UNNOTICED),
    FAILOVER,
    Event { prepare: Some(have_failover), ..event("restore-older", restore_older, UNNOTICED) },
    event("rolling", restart_agents, AGENTS_RESTART),
    event("outage", interrupt_servers, SERVERS_LOST),
    event("offline", start_without_servers, MACHINE_LOST_WITHOUT_SERVERS),
    event("rebuild", rebuild, SERVERS_LOST),
    event("replacement", replace_servers, SERVERS_REPLACED),
    event("setting-again", change_setting, UNNOTICED),
    Event { prepare: Some(shrink_servers), ..event("flood", fail_over_in_flood, MACHINE_LOST) },
];

impl Event {
    /// Causes the event, waits until everything works again, and returns what the users have seen meanwhile.
    pub(super) fn run(&self, deployment: &mut Deployment) -> Verdict {
        let ended = self.try_run(deployment);
        let mut verdict = std::mem::take(&mut deployment.verdict);
        verdict.has_recovered = ended.is_ok();
        verdict.faults.extend(ended.err().map(|error| format!("{error:#}")));
        verdict
    }

    fn try_run(&self, deployment: &mut Deployment) -> Result<()> {
        if let Some(prepare) = self.prepare {
            prepare(deployment)?;
        }
        let before = deployment.leaders()?;
        let recovered = (self.cause)(deployment).and_then(|()| deployment.wait_until_steady());
        let judged = deployment.judge(self.limits, &before);
        recovered.and(judged)
    }
}

fn change_setting(deployment: &mut Deployment) -> Result<()> {
    for _ in 0..3 {
        // After a write of another program, the folders that Spring doesn't find have a higher index.
        deployment.consul(&["kv", "put", "reports/last", &price(deployment)?])?;
        sleep(SETTING_AGE_MAX);
        raise_price(deployment)?;
    }
    Ok(())
}

fn price(deployment: &Deployment) -> Result<String> {
    Ok(deployment.consul(&["kv", "get", PRICE_KEY])?.trim().to_owned())
}

fn raise_price(deployment: &mut Deployment) -> Result<()> {
    let raised = (price(deployment)?.parse::<u32>()? + 1).to_string();
    deployment.consul(&["kv", "put", PRICE_KEY, &raised])?;
    expect_price(deployment, &raised);
    Ok(())
}

/// Measures the time until both instances respond with a price that was written just now.
fn expect_price(deployment: &mut Deployment, expected: &str) {
    let written = Instant::now();
    let arrived = retry(5 * SETTING_AGE_MAX, "both instances have the price", || {
        for address in deployment.testbed.machines() {
            let served = get_price(SocketAddr::from((address, SHOP_PORT)))?.text();
            ensure!(served == expected, "{address} has {served}, not {expected}");
        }
        Ok(())
    });
    let age = written.elapsed();
    let verdict = &mut deployment.verdict;
    match arrived {
        Ok(()) => {
            verdict.figures.push(format!("a setting after {age:.1?}"));
            verdict.require(age <= SETTING_AGE_MAX, format_args!("a setting has taken {age:.1?}"));
        }
        Err(error) => verdict.faults.push(error.to_string()),
    }
}

fn stop_lock(deployment: &mut Deployment) -> Result<()> {
    let status = deployment.hand_job_over()?;
    deployment.verdict.require(status.success(), format_args!("a stopped lock ends with {status}"));
    Ok(())
}

/// Saves a snapshot, and returns its path.
fn save(deployment: &Deployment, name: &str) -> Result<String> {
    let path = deployment.folder().join(name).display().to_string();
    deployment.consul(&["snapshot", "save", &path])?;
    Ok(path)
}

fn restore_recent(deployment: &mut Deployment) -> Result<()> {
    let snapshot = save(deployment, "recent.snap")?;
    restore_and_undo(deployment, &snapshot)
}

fn restore_older(deployment: &mut Deployment) -> Result<()> {
    let snapshot = deployment.folder().join(BEFORE_FAILOVER).display().to_string();
    restore_and_undo(deployment, &snapshot)
}

/// Restores a snapshot, and runs the undo that the command prints. Each of them changes the price.
fn restore_and_undo(deployment: &mut Deployment, snapshot: &str) -> Result<()> {
    raise_price(deployment)?;
    // The time of the next change would include the rest of Spring's refresh.
    sleep(SETTING_AGE_MAX);
    let restored = deployment.operator().run(&["snapshot", "restore", snapshot])?;
    let printed = restored.out + &restored.err;
    ensure!(restored.code == 0, "the restore has failed: {printed}");
    expect_price(deployment, &price(deployment)?);
    sleep(REACTION);
    let undo = printed.split_once("consul history undo ");
    let (_, arguments) = undo.with_context(|| format!("the restore prints no undo: {printed}"))?;
    let arguments = arguments.lines().next().unwrap_or_default().split_whitespace();
    deployment.consul(&Vec::from_iter(["history", "undo"].into_iter().chain(arguments)))?;
    expect_price(deployment, &price(deployment)?);
    sleep(REACTION);
    Ok(())
}

/// The machine with the primary and the job loses power, and returns when the other one has taken over.
fn fail_over(deployment: &mut Deployment) -> Result<()> {
    let primary = deployment.primary()?;
    if deployment.job_holder()? != primary {
        deployment.hand_job_over()?;
    }
    save(deployment, BEFORE_FAILOVER)?;
    deployment.power_off(primary)?;
    retry(TIMEOUT, "a new primary", || deployment.primary())?;
    retry(TIMEOUT, "a new job", || deployment.job_holder())?;
    deployment.power_on(primary)
}

fn have_failover(deployment: &mut Deployment) -> Result<()> {
    if !deployment.folder().join(BEFORE_FAILOVER).exists() {
        FAILOVER.try_run(deployment)?;
        deployment.verdict.figures.clear();
    }
    Ok(())
}

/// Restarts the servers with little memory.
fn shrink_servers(deployment: &mut Deployment) -> Result<()> {
    let testbed = &mut deployment.testbed;
    for server in testbed.servers() {
        testbed.cluster.agents[server].spec.command_prefix =
            vec!["prlimit".to_owned(), SMALL_MEMORY.to_owned()];
        testbed.restart(server)?;
        testbed.wait_until_whole()?;
    }
    Ok(())
}

/// An application beside the replica runs into the capacity, and goes on trying while the primary's machine is lost.
fn fail_over_in_flood(deployment: &mut Deployment) -> Result<()> {
    let token = flood::install(deployment.operator())?;
    let beside_replica = deployment.testbed.agent(1 - deployment.primary()?).spec.clone();
    let mut floods = Vec::new();
    for rows in Rows::ALL {
        let flood = Flood::start(rows, beside_replica.clone(), token.clone());
        deployment.verdict.figures.push(flood.wait_for_refusals()?);
        floods.push(flood);
    }
    raise_price(deployment)?;
    fail_over(deployment)?;
    deployment.wait_until_steady()?;
    let status = deployment.operator().run(&["status"])?.out;
    let is_named = status.contains(&format!("{}/", flood::NAME));
    deployment
        .verdict
        .require(is_named, format_args!("the status doesn't name the flood: {status}"));
    drop(floods);

    deployment.consul(&["kv", "delete", "-recurse", &format!("{}/", flood::NAME)])?;
    retry(TIMEOUT, "the backup", || deployment.consul(&["snapshot", "sync"]))?;
    let store = deployment.testbed.cluster.store().display().to_string();
    let timelines =
        deployment.consul(&["snapshot", "list", "-timelines", "-format=json", &store])?;
    let timelines: Vec<Value> = serde_json::from_str(&timelines)?;
    let is_whole =
        !timelines.is_empty() && timelines.iter().all(|timeline| timeline["Gaps"] == json!([]));
    deployment.verdict.require(is_whole, format_args!("the backup has a gap: {timelines:?}"));
    for server in deployment.testbed.servers() {
        let has_ended = deployment.testbed.cluster.agents[server].has_exited();
        deployment.verdict.require(!has_ended, "the flood has ended a server");
    }
    Ok(())
}

/// Restarts the servers, and then the client agents.
fn restart_agents(deployment: &mut Deployment) -> Result<()> {
    let testbed = &mut deployment.testbed;
    for position in 0..=testbed.position(EDGE) {
        testbed.restart(position)?;
        testbed.cluster.agents[position].wait_until_answers("PUT", "/v1/kv/ready")?;
        testbed.wait_until_whole()?;
    }
    sleep(REACTION);
    Ok(())
}

fn interrupt_servers(deployment: &mut Deployment) -> Result<()> {
    let testbed = &mut deployment.testbed;
    testbed.cluster.power_off(testbed.servers())?;
    sleep(OUTAGE);
    testbed.cluster.reconnect()?;
    testbed.servers().try_for_each(|server| testbed.boot(server))?;
    wait_for_servers(deployment)
}

/// All servers stop. One machine restarts its agent, the other one dies, and then the first one starts its Spring application.
fn start_without_servers(deployment: &mut Deployment) -> Result<()> {
    let living = deployment.primary()?;
    let dead = 1 - living;
    let address = deployment.testbed.machines()[living];
    raise_price(deployment)?;
    let price = price(deployment)?;

    let testbed = &mut deployment.testbed;
    testbed.cluster.power_off(testbed.servers())?;
    testbed.restart(testbed.position(living))?;
    deployment.power_off(dead)?;
    let edge = deployment.operator().spec.clone();
    retry(DEATH_NOTICED, "DNS leaves out the dead machine", || {
        let named = look_up(edge.dns(), "shop", DEATH_NOTICED).context("no response")?.addresses;
        ensure!(named.iter().eq([&address]), "shop.service.consul is {named:?}");
        Ok(())
    })?;

    let began = Instant::now();
    deployment.restart_shop(living)?;
    let routed = || get_price(SocketAddr::from((edge.address, 80)));
    retry(TIMEOUT, "the application has started", routed)?;
    deployment.verdict.figures.push(format!("Spring has started after {:.1?}", began.elapsed()));
    // HAProxy would send one of two requests to the dead machine, and repeat it only after its timeout of 2 s.
    for _ in 0..10 {
        let (sent, response) = (Instant::now(), routed()?);
        let instance = response.header("x-instance").unwrap_or_default().to_owned();
        let (served, took) = (response.text(), sent.elapsed());
        let is_right = instance == address.to_string() && served == price && took < SETTING_AGE_MAX;
        let fault = format_args!("{instance} has served {served} for {price} after {took:.1?}");
        deployment.verdict.require(is_right, fault);
    }

    let testbed = &mut deployment.testbed;
    testbed.cluster.reconnect()?;
    testbed.servers().try_for_each(|server| testbed.boot(server))?;
    deployment.power_on(dead)?;
    wait_for_servers(deployment)
}

fn rebuild(deployment: &mut Deployment) -> Result<()> {
    let testbed = &mut deployment.testbed;
    let backup = testbed.back_up()?;
    testbed.cluster.power_off(testbed.servers())?;
    sleep(OUTAGE);
    testbed.cluster.reconnect()?;
    testbed.rebuild(&backup)?;
    wait_for_servers(deployment)
}

/// All servers are lost, and empty ones with new names start. Nobody runs a command.
fn replace_servers(deployment: &mut Deployment) -> Result<()> {
    let testbed = &mut deployment.testbed;
    testbed.cluster.sync_backup()?;
    testbed.cluster.power_off(testbed.servers())?;
    testbed.cluster.replace_servers();
    sleep(OUTAGE);
    testbed.cluster.reconnect()?;
    testbed.servers().for_each(|server| testbed.cluster.start(server));
    wait_for_servers(deployment)
}

fn wait_for_servers(deployment: &mut Deployment) -> Result<()> {
    deployment.testbed.wait_until_writable()?;
    deployment.testbed.wait_until_whole()?;
    sleep(REACTION);
    Ok(())
}
