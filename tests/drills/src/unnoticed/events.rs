//! What can befall a cluster.

use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use harness::{Agent, TIMEOUT, retry};
use serde_json::json;

use super::outage::{self, Course};
use super::site::{AFFECTED, Maker, OTHER, SPARE, Site};
use super::traffic::SERVICES;
use super::verdict::{Outcome, Phase, Phases};

/// The time for a stopped machine to leave: a second, and one for a busy machine.
const STOPPED: Duration = Duration::from_secs(2);

/// The time for a dead machine to leave. HashiCorp's agents need 6 to 8 s.
const DEAD: Duration = Duration::from_secs(10);

/// The time until the catalog is true again after a restore. Agents spread their comparisons over 3 s.
const MENDED: Duration = Duration::from_secs(6);

pub(crate) struct Event {
    pub(crate) name: &'static str,
    cause: fn(&mut Site) -> Result<()>,
    /// The longest time until the affected machine is gone, if it has to be.
    pub(super) departure_max: Option<Duration>,
}

const fn event(name: &'static str, cause: fn(&mut Site) -> Result<()>) -> Event {
    Event { name, cause, departure_max: None }
}

pub(super) const RESTART: Event = event("restart", restart_client);
pub(super) const CRASH: Event = event("crash", crash);
pub(super) const ROLLING: Event = event("rolling", rolling);
pub(super) const REBOOT: Event = Event { departure_max: Some(DEAD), ..event("reboot", reboot) };
pub(super) const SHUTDOWN: Event =
    Event { departure_max: Some(STOPPED), ..event("shutdown", shutdown) };
pub(super) const MACHINE_DEAD: Event =
    Event { departure_max: Some(DEAD), ..event("machine-dead", machine_dead) };

/// The three outages below in one.
pub(super) const EVENTFUL_OUTAGE: Event = event("outage", |site| {
    outage::run(site, Course { inspects: true, restarts: true, fails: true, rebuilds: false })
});

/// The events of the page of benchmarks, the longest first.
pub(crate) static EVENTS: [Event; 16] = [
    event("restore", restore),
    event("rebuild", |site| outage::run(site, Course { rebuilds: true, ..Course::default() })),
    event("outage", |site| outage::run(site, Course { inspects: true, ..Course::default() })),
    event("outage-restart", |it| outage::run(it, Course { restarts: true, ..Course::default() })),
    event("outage-failure", |it| outage::run(it, Course { fails: true, ..Course::default() })),
    Event { departure_max: Some(DEAD), ..event("cut-off", cut_off) },
    ROLLING,
    REBOOT,
    event("leader-silent", |site| lose_leader(site, true)),
    event("leader-killed", |site| lose_leader(site, false)),
    event("pause", pause),
    CRASH,
    RESTART,
    MACHINE_DEAD,
    SHUTDOWN,
    event("reload", reload),
];

impl Event {
    /// Causes the event under the applications' requests, and returns what they have noticed.
    pub(super) fn run(&self, site: &mut Site) -> Result<Outcome> {
        site.wait_until_steady()?;
        let began = Instant::now();
        site.phases = Phases::default();
        (self.cause)(site)?;
        // Some harm shows only when the leader has heard of the event.
        sleep(Duration::from_secs(if site.layout.is_timed { 5 } else { 1 }));
        if site.agent(AFFECTED).is_running() {
            let mut all = SERVICES
                .into_iter()
                .flat_map(|it| [(AFFECTED, it), (OTHER, it)])
                .collect::<Vec<_>>();
            // Until then the lookups count as wrong.
            let _ = retry(TIMEOUT, "DNS is right", || {
                all.retain(|(client, service)| site.check_served(*client, service).is_err());
                all.is_empty().then_some(()).ok_or("it is not")
            });
        }
        let mut outcome = std::mem::take(&mut site.outcome);
        for (client, application) in site.applications.iter().enumerate() {
            application.wait_for_round()?;
            let mut seen = application.seen_since(began);
            seen.retain(|it| it.began >= began);
            site.phases.judge(client, &seen, site.machines(), &mut outcome);
            let Some(session) = application.session() else { continue };
            if !retry(TIMEOUT, "a read", || site.applications[OTHER].sees_lock_of(&session))? {
                outcome.lost_locks += 1;
                outcome.faults.insert(format!("the holder at c{client} has lost its lock"));
            }
        }
        Ok(outcome)
    }
}

/// Does something to the affected agent, whose requests don't count meanwhile.
fn while_down(site: &mut Site, work: impl FnOnce(&mut Site, usize) -> Result<()>) -> Result<()> {
    let at = site.position(AFFECTED);
    site.phases.begin(AFFECTED, Phase::Down);
    work(site, at)?;
    site.phases.end(AFFECTED, Phase::Down);
    Ok(())
}

pub(super) fn restart_client(site: &mut Site) -> Result<()> {
    while_down(site, Site::restart)
}

fn crash(site: &mut Site) -> Result<()> {
    while_down(site, |site, at| {
        site.cluster.agents[at].kill();
        sleep(site.restart_delay()?);
        site.boot(at)
    })
}

fn pause(site: &mut Site) -> Result<()> {
    while_down(site, |site, at| {
        site.cluster.agents[at].pause();
        sleep(Duration::from_millis(4500));
        site.cluster.agents[at].resume();
        Ok(())
    })
}

fn reload(site: &mut Site) -> Result<()> {
    site.cluster.agents.iter().filter(|it| it.is_running()).for_each(Agent::hang_up);
    Ok(())
}

fn rolling(site: &mut Site) -> Result<()> {
    for server in site.servers() {
        site.restart(server)?;
        site.cluster.agents[server].wait_until_answers("PUT", "/v1/kv/ready")?;
        site.wait_until_whole()?;
    }
    Ok(())
}

fn lose_leader(site: &mut Site, is_silent: bool) -> Result<()> {
    let leader = site.leader()?;
    if is_silent {
        site.cut_off(leader..leader + 1)?;
    }
    site.cluster.agents[leader].kill();
    site.wait_until_writable()
}

/// Takes the affected machine away, and measures when the other one sees that. A machine that reboots may stay in DNS.
fn depart(
    site: &mut Site,
    leaves_dns: bool,
    cause: impl FnOnce(&mut Site, usize) -> Result<()>,
) -> Result<()> {
    let (session, at) = (site.applications[AFFECTED].abandon_lock()?, site.position(AFFECTED));
    for service in SERVICES {
        site.phases.begin(OTHER, Phase::Unsure(service));
    }
    let (began, other) = (Instant::now(), std::sync::Arc::clone(&site.applications[OTHER]));
    let [gone, _] = site.machines();
    let time_until = |what: &str, is_so: &dyn Fn() -> bool| {
        retry(TIMEOUT, what, || is_so().then(|| began.elapsed()).ok_or("it is not so"))
    };
    let lacks = |service| {
        other.look_up(service).is_some_and(|it| it.is_definite() && !it.addresses.contains(&gone))
    };
    // The cause may take longer than its effects, as a stop does.
    let (caused, lock, dns) = std::thread::scope(|scope| {
        let lock = scope.spawn(|| {
            time_until("the lock ends", &|| other.sees_lock_of(&session).is_ok_and(|held| !held))
        });
        let dns = scope.spawn(|| {
            let is_out = || SERVICES.into_iter().all(lacks);
            leaves_dns.then(|| time_until("the machine leaves DNS", &is_out)).transpose()
        });
        (cause(site, at), lock.join().ok(), dns.join().ok())
    });
    caused?;
    site.outcome.lock_ended = Some(lock.context("a panic")??);
    site.outcome.left_dns = dns.context("a panic")??;
    for service in SERVICES.into_iter().filter(|_| leaves_dns) {
        site.phases.begin(OTHER, Phase::Gone(service));
    }
    Ok(())
}

fn shutdown(site: &mut Site) -> Result<()> {
    site.phases.begin(AFFECTED, Phase::Down);
    depart(site, true, |site, at| site.cluster.agents[at].stop())
}

fn machine_dead(site: &mut Site) -> Result<()> {
    site.phases.begin(AFFECTED, Phase::Down);
    depart(site, true, |site, at| site.power_off(at..at + 1))
}

/// The machine is back before gossip can notice.
fn reboot(site: &mut Site) -> Result<()> {
    site.phases.begin(AFFECTED, Phase::Down);
    depart(site, false, |site, at| {
        site.cluster.agents[at].kill();
        // The kernel's boot id stays, so the one that the agent has recorded changes.
        let recorded = site.cluster.agents[at].data_dir().join("boot-id");
        if site.maker == Maker::Ours {
            std::fs::write(recorded, "0b7ff1f3-3c5c-4b1e-9d0e-6a3f5f1c2d11\n")?;
        }
        site.boot(at)
    })
}

fn cut_off(site: &mut Site) -> Result<()> {
    let began = Instant::now();
    depart(site, true, |site, at| {
        site.cut_off(at..at + 1)?;
        outage::begin_alone(site, &[AFFECTED]);
        Ok(())
    })?;
    sleep(outage::DURATION.saturating_sub(began.elapsed()));
    site.phases.end(AFFECTED, Phase::Alone);
    for service in SERVICES {
        site.phases.end(OTHER, Phase::Gone(service));
        site.phases.begin(AFFECTED, Phase::Unsure(service));
    }
    site.reconnect()?;
    site.wait_until_writable()
}

/// The snapshot has a machine that is long gone, and has the affected machine's `job` in maintenance.
fn restore(site: &mut Site) -> Result<()> {
    let unsure = |site: &mut Site, change: fn(&mut Phases, usize, Phase)| {
        for client in [AFFECTED, OTHER] {
            change(&mut site.phases, client, Phase::Unsure("job"));
        }
    };
    unsure(site, Phases::begin);
    let snapshot = older_snapshot(site)?;
    // The leader has known the pool for a minute.
    sleep(Duration::from_secs(62).saturating_sub(site.founded.elapsed()));
    site.agent(OTHER).try_request("PUT", "/v1/snapshot", &snapshot)?;
    sleep(MENDED);
    unsure(site, Phases::end);
    Ok(())
}

fn older_snapshot(site: &mut Site) -> Result<Vec<u8>> {
    let at = site.position(SPARE);
    site.boot(at)?;
    let maintain = |site: &Site, enable: bool| {
        let path = format!("agent/service/maintenance/job?enable={enable}");
        site.applications[AFFECTED].put(&path, &json!({}))
    };
    maintain(site, true)?;
    retry(TIMEOUT, "only the other two machines have a job", || {
        site.agent(SPARE).try_request("PUT", "/v1/agent/service/register", br#"{"Name":"job"}"#)?;
        let found = site.applications[OTHER].look_up("job").context("no response")?.addresses;
        let expected = [OTHER, SPARE].map(|it| site.agent(it).spec.address);
        ensure!(found.iter().eq(&expected), "{found:?}");
        Ok(())
    })?;
    let snapshot = site.agent(OTHER).try_request("GET", "/v1/snapshot", b"")?.body;
    site.cluster.agents[at].stop()?;
    maintain(site, false)?;
    let (name, leader) = (&site.agent(SPARE).spec.name, &site.cluster.agents[site.leader()?]);
    retry(TIMEOUT, "the machine is forgotten", || {
        let _ = leader.try_request("PUT", &format!("/v1/agent/force-leave/{name}?prune"), b"");
        let members = leader.try_request("GET", "/v1/agent/members", b"")?.json();
        let is_listed = members.as_array().into_iter().flatten().any(|it| it["Name"] == *name);
        ensure!(!is_listed, "the leader lists it");
        site.check_served(OTHER, "job")
    })?;
    Ok(snapshot)
}
