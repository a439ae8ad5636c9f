//! The command `takeover`: our servers take a datacenter over from HashiCorp's, and hand it back, under load and with a
//! checker. HashiCorp's client agents run throughout.
//!
//! A round fails if an acknowledged write or a session is lost, a lock is held twice, a watcher misses a change, or DNS
//! denies a service. The pause of writes is the longest time between two acknowledged ones at a client, which rests 50
//! ms between writes. A DNS lookup without a response counts for 2 s.

mod agent;
mod datacenter;
mod federation;
mod in_place;
mod load;
mod operator;
pub(crate) mod pool;
mod supervisor;

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use harness::{Agent, namespace};
use serde_json::json;
use tempfile::TempDir;

use self::datacenter::{Datacenter, Layout, Way, wait_until_formed};
use self::federation::{Role, Tokens};
use self::in_place::{Direction, Kill, Residents};
use self::load::{Load, Tally};
use self::operator::{BACK_STEPS, Fault, Operator, TAKEOVER_STEPS};
use crate::bench;
use crate::bench::connection::request;
use crate::bench::kv::load_keys;
use crate::bench::load::Until;
use crate::bench::random::Rng;
use xtask::arguments::{Arguments, UsageError, unknown_name};
use xtask::cargo::{cargo, root, run};

/// The longest wait for a condition.
const TIMEOUT: Duration = Duration::from_secs(180);

/// The two programs.
#[derive(Debug)]
struct Programs {
    hashicorp: PathBuf,
    ours: PathBuf,
}

impl Programs {
    /// Takes `--binary` and the operand, after all other flags. Without the flag, builds ours before the namespace is entered.
    fn read(mut arguments: Arguments) -> Result<Self> {
        let binary = arguments.path("--binary")?;
        let [hashicorp] = &arguments.operands()?[..] else {
            return Err(UsageError::new("exactly one binary of HashiCorp's is required").into());
        };
        if binary.is_none() && !namespace::is_inside() {
            run(&mut cargo(&["build", "-p", "consul", "--locked"]))?;
        }
        let ours = binary.unwrap_or_else(|| root().join("target/debug/consul"));
        Ok(Self { hashicorp: std::path::absolute(hashicorp)?, ours: std::path::absolute(ours)? })
    }
}

/// Runs `cargo xtask takeover HASHICORP_BINARY`.
pub(crate) fn takeover(mut arguments: Arguments) -> Result<()> {
    let rounds = arguments.number("--rounds")?.unwrap_or(20);
    let first = arguments.number("--seed")?.unwrap_or(1);
    let jobs = u8::try_from(arguments.number("--jobs")?.unwrap_or(1).clamp(1, 16))?;
    let trial =
        Trial { has_kills: arguments.switch("--kills"), is_large: arguments.switch("--large") };
    let way = if arguments.switch("--in-place") { Way::InPlace } else { Way::NewMachines };
    let clients = u8::try_from(arguments.number("--clients")?.unwrap_or(2).clamp(2, 100))?;
    let has_auto_encrypt = arguments.switch("--auto-encrypt");
    let has_tls = arguments.switch("--tls") || has_auto_encrypt;
    let has_our_client = arguments.switch("--our-client");
    let role = match arguments.value("--role", "primary or secondary")?.as_deref() {
        None => Role::Alone,
        Some("primary") => Role::Primary,
        Some("secondary") => Role::Secondary,
        Some(other) => return Err(unknown_name(other, &["primary", "secondary"])),
    };
    let programs = Programs::read(arguments)?;
    if !namespace::enter()? {
        return Ok(());
    }
    let next = AtomicU64::new(first);
    let work = |subnet| {
        let seeds = std::iter::repeat_with(|| next.fetch_add(1, Ordering::Relaxed));
        let layout =
            Layout { subnet, clients, has_tls, has_auto_encrypt, has_our_client, role, way };
        let play = |seed| {
            with_logs("takeover-", |folder| round(&programs, folder, layout, seed, trial))
                .inspect_err(|error| println!("seed {seed}: FAILED: {error:#}"))
                .ok()
        };
        Vec::from_iter(seeds.take_while(|seed| seed - first < rounds).filter_map(play))
    };
    let passed = std::thread::scope(|scope| {
        let workers = Vec::from_iter((0..jobs).map(|job| scope.spawn(move || work(job))));
        Vec::from_iter(workers.into_iter().flat_map(|it| it.join().unwrap_or_default()))
    });
    for (at, name) in ["takeover", "way back"].into_iter().enumerate() {
        summarize(name, "writes", passed.iter().map(|it| it[at].pause).collect());
        summarize(name, "DNS", passed.iter().map(|it| it[at].dns_pause).collect());
    }
    println!("{} of {rounds} rounds passed", passed.len());
    ensure!(passed.len() as u64 == rounds, "some rounds have failed");
    Ok(())
}

fn summarize(direction: &str, what: &str, mut pauses: Vec<Duration>) {
    pauses.sort();
    if let (Some(median), Some(longest)) = (pauses.get(pauses.len() / 2), pauses.last()) {
        println!("{direction}: {what} paused for {median:.1?} (median), {longest:.1?} at most");
    }
}

/// What makes a round harder.
#[derive(Debug, Clone, Copy)]
struct Trial {
    has_kills: bool,
    /// Whether the state has 3,000 nodes and 100,000 keys.
    is_large: bool,
}

/// Adds 3,000 nodes with five services and checks each, and 100,000 keys of 256 bytes.
fn fill(server: &Agent) -> Result<()> {
    bench::load::run(server.spec.http(), 32, Until::Count(15_000), |number, out| {
        let (node, service) = (number / 5, format!("service-{}", number % 500));
        let body = json!({
            "Node": format!("node-{node}"),
            "Address": format!("10.1.{}.{}", node / 250, node % 250 + 1),
            "Service": {"Service": service, "Tags": ["primary", "v1"], "Port": 8080},
            "Check": {"Name": service, "Status": "passing", "ServiceID": service},
        });
        request(out, "PUT", "/v1/catalog/register", body.to_string().as_bytes());
    })?;
    load_keys(server.spec.http(), 100_032, 256, 1).map(drop)
}

/// Runs a takeover and a way back on a new datacenter, and returns what the applications have seen in each.
fn round(
    programs: &Programs,
    folder: &Path,
    layout: Layout,
    seed: u64,
    trial: Trial,
) -> Result<[Tally; 2]> {
    let mut datacenter = Datacenter::start(programs, folder, layout)?;
    if trial.is_large {
        fill(&datacenter.old.agents[wait_until_formed(&datacenter.old)?])?;
    }
    let mut tokens = Tokens::default();
    tokens.check(&datacenter).context("before the takeover")?;
    let load = Load::start(&datacenter)?;
    let mut operator = Operator::new(&mut datacenter);
    let play = match layout.way {
        Way::InPlace => round_in_place,
        Way::NewMachines => round_with_new_machines,
    };
    let tallies = play(&mut operator, &load, &mut tokens, trial.has_kills.then_some(seed));
    let events = String::from_iter(operator.events.iter().map(|it| format!("\n    {it}")));
    let [there, back] = tallies.map_err(|error| anyhow!("{error:#}{events}"))?;
    println!("seed {seed}: takeover: {there}; way back: {back}{events}");
    Ok([there, back])
}

fn round_in_place(
    operator: &mut Operator<'_, '_>,
    load: &Load,
    tokens: &mut Tokens,
    seed_of_kills: Option<u64>,
) -> Result<[Tally; 2]> {
    let mut rng = seed_of_kills.map(harness::Rng::new);
    let residents = Residents::start(operator.datacenter)?;
    operator.create_token()?;
    let mut go = |direction| -> Result<Tally> {
        let kills = rng.as_mut().map(|rng| Kill::random(rng, operator.datacenter.old.agents.len()));
        operator.replace_servers(direction, kills.unwrap_or_default())?;
        let tally = load.check()?;
        residents.check(operator.datacenter)?;
        tokens.check(operator.datacenter)?;
        Ok(tally)
    };
    Ok([go(Direction::Takeover).context("takeover")?, go(Direction::Back).context("way back")?])
}

fn round_with_new_machines(
    operator: &mut Operator<'_, '_>,
    load: &Load,
    tokens: &mut Tokens,
    seed_of_kills: Option<u64>,
) -> Result<[Tally; 2]> {
    let mut rng = seed_of_kills.map(Rng::new);
    let fault = rng.as_mut().map(|rng| Fault::random(rng, TAKEOVER_STEPS));
    operator.take_over(fault).context("takeover")?;
    let there = load.check().context("after the takeover")?;
    if operator.datacenter.layout.role == Role::Secondary {
        operator.datacenter.restart_as_secondary().context("restarts")?;
        load.check().context("after the restarts")?;
    }
    tokens.check(operator.datacenter).context("after the takeover")?;
    let fault = rng.as_mut().map(|rng| Fault::random(rng, BACK_STEPS));
    operator.go_back(fault).context("way back")?;
    let back = load.check().context("after the way back")?;
    tokens.check(operator.datacenter).context("after the way back")?;
    Ok([there, back])
}

/// Runs `work` in a new folder, which is kept only after a failure.
fn with_logs<T>(prefix: &str, work: impl FnOnce(&Path) -> Result<T>) -> Result<T> {
    let folder = TempDir::with_prefix(prefix).context("creating a folder")?;
    work(folder.path()).with_context(|| format!("logs in {}", folder.keep().display()))
}

/// Repeats `attempt` until it succeeds. After [`TIMEOUT`] it returns the last error.
fn retry<T>(what: &str, attempt: impl FnMut() -> Result<T>) -> Result<T> {
    harness::retry(TIMEOUT, what, attempt)
}
