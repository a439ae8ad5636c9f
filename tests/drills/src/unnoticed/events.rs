//! What can befall a cluster.

use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use harness::{Agent, TIMEOUT, retry};
use serde_json::json;

use super::outage::{self, Course};
use super::testbed::{AFFECTED, Maker, OTHER, SPARE, Testbed};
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
    cause: fn(&mut Testbed) -> Result<()>,
    /// The longest time until the affected machine is gone, if it has to be.
    pub(super) departure_max: Option<Duration>,
}

const fn event(name: &'static str, cause: fn(&mut Testbed) -> Result<()>) -> Event {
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
pub(super) const EVENTFUL_OUTAGE: Event = event("outage", |testbed| {
    outage::run(testbed, Course { inspects: true, restarts: true, fails: true, rebuilds: false })
});

/// The events of the page of benchmarks, the longest first.
pub(crate) static EVENTS: [Event; 16] = [
    event("restore", restore),
    event("rebuild", |testbed| {
        outage::run(testbed, Course { rebuilds: true, ..Course::default() })
    }),
    event("outage", |testbed| outage::run(testbed, Course { inspects: true, ..Course::default() })),
    event("outage-restart", |it| outage::run(it, Course { restarts: true, ..Course::default() })),
    event("outage-failure", |it| outage::run(it, Course { fails: true, ..Course::default() })),
    Event { departure_max: Some(DEAD), ..event("cut-off", cut_off) },
    ROLLING,
    REBOOT,
    event("leader-silent", |testbed| lose_leader(testbed, true)),
    event("leader-killed", |testbed| lose_leader(testbed, false)),
    event("pause", pause),
    CRASH,
    RESTART,
    MACHINE_DEAD,
    SHUTDOWN,
    event("reload", reload),
];

impl Event {
    /// Causes the event under the applications' requests, and returns what they have noticed.
    pub(super) fn run(&self, testbed: &mut Testbed) -> Result<Outcome> {
        testbed.wait_until_steady()?;
        let began = Instant::now();
        testbed.phases = Phases::default();
        (self.cause)(testbed)?;
        // Some harm shows only when the leader has heard of the event.
        sleep(Duration::from_secs(if testbed.layout.is_timed { 5 } else { 1 }));
        if testbed.agent(AFFECTED).is_running() {
            let mut all = SERVICES
                .into_iter()
                .flat_map(|it| [(AFFECTED, it), (OTHER, it)])
                .collect::<Vec<_>>();
            // Until then the lookups count as wrong.
            let _ = retry(TIMEOUT, "DNS is right", || {
                all.retain(|(client, service)| testbed.check_served(*client, service).is_err());
                all.is_empty().then_some(()).ok_or("it is not")
            });
        }
        let mut outcome = std::mem::take(&mut testbed.outcome);
        for (client, application) in testbed.applications.iter().enumerate() {
            application.wait_for_round()?;
            let mut seen = application.seen_since(began);
            seen.retain(|it| it.began >= began);
            testbed.phases.judge(client, &seen, testbed.machines(), &mut outcome);
            let Some(session) = application.session() else { continue };
            if !retry(TIMEOUT, "a read", || testbed.applications[OTHER].sees_lock_of(&session))? {
                outcome.lost_locks += 1;
                outcome.faults.insert(format!("the holder at c{client} has lost its lock"));
            }
        }
        Ok(outcome)
    }
}

/// Does something to the affected agent, whose requests don't count meanwhile.
fn while_down(
    testbed: &mut Testbed,
    work: impl FnOnce(&mut Testbed, usize) -> Result<()>,
) -> Result<()> {
    let at = testbed.position(AFFECTED);
    testbed.phases.begin(AFFECTED, Phase::Down);
    work(testbed, at)?;
    testbed.phases.end(AFFECTED, Phase::Down);
    Ok(())
}

pub(super) fn restart_client(testbed: &mut Testbed) -> Result<()> {
    while_down(testbed, Testbed::restart)
}

fn crash(testbed: &mut Testbed) -> Result<()> {
    while_down(testbed, |testbed, at| {
        testbed.cluster.agents[at].kill();
        sleep(testbed.restart_delay()?);
        testbed.boot(at)
    })
}

fn pause(testbed: &mut Testbed) -> Result<()> {
    while_down(testbed, |testbed, at| {
        testbed.cluster.agents[at].pause();
        sleep(Duration::from_millis(4500));
        testbed.cluster.agents[at].resume();
        Ok(())
    })
}

fn reload(testbed: &mut Testbed) -> Result<()> {
    testbed.cluster.agents.iter().filter(|it| it.is_running()).for_each(Agent::hang_up);
    Ok(())
}

fn rolling(testbed: &mut Testbed) -> Result<()> {
    for server in testbed.servers() {
        testbed.restart(server)?;
        testbed.cluster.agents[server].wait_until_answers("PUT", "/v1/kv/ready")?;
        testbed.wait_until_whole()?;
    }
    Ok(())
}

fn lose_leader(testbed: &mut Testbed, is_silent: bool) -> Result<()> {
    let leader = testbed.cluster.try_leader()?;
    if is_silent {
        testbed.cluster.cut_off(leader..leader + 1)?;
    }
    testbed.cluster.agents[leader].kill();
    testbed.wait_until_writable()
}

/// Takes the affected machine away, and measures when the other one sees that. A machine that reboots may stay in DNS.
fn depart(
    testbed: &mut Testbed,
    leaves_dns: bool,
    cause: impl FnOnce(&mut Testbed, usize) -> Result<()>,
) -> Result<()> {
    let (session, at) =
        (testbed.applications[AFFECTED].abandon_lock()?, testbed.position(AFFECTED));
    for service in SERVICES {
        testbed.phases.begin(OTHER, Phase::Unsure(service));
    }
    let (began, other) = (Instant::now(), std::sync::Arc::clone(&testbed.applications[OTHER]));
    let [gone, _] = testbed.machines();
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
        (cause(testbed, at), lock.join().ok(), dns.join().ok())
    });
    caused?;
    testbed.outcome.lock_ended = Some(lock.context("a panic")??);
    testbed.outcome.left_dns = dns.context("a panic")??;
    for service in SERVICES.into_iter().filter(|_| leaves_dns) {
        testbed.phases.begin(OTHER, Phase::Gone(service));
    }
    Ok(())
}

fn shutdown(testbed: &mut Testbed) -> Result<()> {
    testbed.phases.begin(AFFECTED, Phase::Down);
    depart(testbed, true, |testbed, at| testbed.cluster.agents[at].stop())
}

fn machine_dead(testbed: &mut Testbed) -> Result<()> {
    testbed.phases.begin(AFFECTED, Phase::Down);
    depart(testbed, true, |testbed, at| testbed.cluster.power_off(at..at + 1))
}

/// The machine is back before gossip can notice.
fn reboot(testbed: &mut Testbed) -> Result<()> {
    testbed.phases.begin(AFFECTED, Phase::Down);
    depart(testbed, false, |testbed, at| {
        testbed.cluster.agents[at].kill();
        // The kernel's boot id stays, so the one that the agent has recorded changes.
        let recorded = testbed.cluster.agents[at].data_dir().join("boot-id");
        if testbed.maker == Maker::Ours {
            std::fs::write(recorded, "0b7ff1f3-3c5c-4b1e-9d0e-6a3f5f1c2d11\n")?;
        }
        testbed.boot(at)
    })
}

fn cut_off(testbed: &mut Testbed) -> Result<()> {
    let began = Instant::now();
    depart(testbed, true, |testbed, at| {
        testbed.cluster.cut_off(at..at + 1)?;
        outage::begin_alone(testbed, &[AFFECTED]);
        Ok(())
    })?;
    sleep(outage::DURATION.saturating_sub(began.elapsed()));
    testbed.phases.end(AFFECTED, Phase::Alone);
    for service in SERVICES {
        testbed.phases.end(OTHER, Phase::Gone(service));
        testbed.phases.begin(AFFECTED, Phase::Unsure(service));
    }
    testbed.cluster.reconnect()?;
    testbed.wait_until_writable()
}

/// The snapshot has a machine that is long gone, and has the affected machine's `job` in maintenance.
fn restore(testbed: &mut Testbed) -> Result<()> {
    let unsure = |testbed: &mut Testbed, change: fn(&mut Phases, usize, Phase)| {
        for client in [AFFECTED, OTHER] {
            change(&mut testbed.phases, client, Phase::Unsure("job"));
        }
    };
    unsure(testbed, Phases::begin);
    let snapshot = older_snapshot(testbed)?;
    // The leader has known the pool for a minute.
    sleep(Duration::from_secs(62).saturating_sub(testbed.founded.elapsed()));
    testbed.agent(OTHER).try_request("PUT", "/v1/snapshot", &snapshot)?;
    sleep(MENDED);
    unsure(testbed, Phases::end);
    Ok(())
}

fn older_snapshot(testbed: &mut Testbed) -> Result<Vec<u8>> {
    let at = testbed.position(SPARE);
    testbed.boot(at)?;
    let maintain = |testbed: &Testbed, enable: bool| {
        let path = format!("agent/service/maintenance/job?enable={enable}");
        testbed.applications[AFFECTED].put(&path, &json!({}))
    };
    maintain(testbed, true)?;
    retry(TIMEOUT, "only the other two machines have a job", || {
        testbed.agent(SPARE).try_request(
            "PUT",
            "/v1/agent/service/register",
            br#"{"Name":"job"}"#,
        )?;
        let found = testbed.applications[OTHER].look_up("job").context("no response")?.addresses;
        let expected = [OTHER, SPARE].map(|it| testbed.agent(it).spec.address);
        ensure!(found.iter().eq(&expected), "{found:?}");
        Ok(())
    })?;
    let snapshot = testbed.agent(OTHER).try_request("GET", "/v1/snapshot", b"")?.body;
    testbed.cluster.agents[at].stop()?;
    maintain(testbed, false)?;
    let (name, leader) =
        (&testbed.agent(SPARE).spec.name, &testbed.cluster.agents[testbed.cluster.try_leader()?]);
    retry(TIMEOUT, "the machine is forgotten", || {
        let _ = leader.try_request("PUT", &format!("/v1/agent/force-leave/{name}?prune"), b"");
        let members = leader.try_request("GET", "/v1/agent/members", b"")?.json();
        let is_listed = members.as_array().into_iter().flatten().any(|it| it["Name"] == *name);
        ensure!(!is_listed, "the leader lists it");
        testbed.check_served(OTHER, "job")
    })?;
    Ok(snapshot)
}
