//! `bench --page`: measures this program beside the peers, and writes the manual's page of benchmarks.
//!
//! A run ends in one file of figures. The page, its chart and the README's section on speed are
//! rendered from that file alone. A run of some parts keeps the figures of the others.

mod applications;
mod chart;
mod failover;
mod figures;
mod loads;
mod peers;
mod plain;
mod program;
mod render;
mod spread;
mod system;
mod watchers;

use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::process::Command;
use std::thread::{scope, sleep};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, ensure};
use harness::{Network, namespace};
use serde_json::{Value, json};
use xtask::arguments::{Arguments, unknown_name};
use xtask::build_for_host;
use xtask::cargo::root;

use self::figures::{Figures, OURS, Samples};
use self::loads::{LOADS, Load};
use self::program::{Kind, Program};
use self::system::{CLIENT, System};
use super::datacenter::{Instance, instances};
use super::load::{Until, run};
use super::million::{self, MEGABYTE};
use super::table::number;
use super::{Setup, raise_open_files};

/// The parts of the page. Each has a fact of its name, which says which build was measured, and when.
const PARTS: [&str; 6] = ["requests", "plain", "spread", "failover", "applications", "sizes"];

/// The sizes of a run.
struct Scale {
    rounds: u32,
    /// The duration of a load.
    time: Duration,
    /// How long ZooKeeper gets the loads before they are measured.
    warm_up: Duration,
    watchers: usize,
    /// The keys with which plain servers restart.
    keys: u64,
    /// The nodes of the catalog in which a check fails.
    nodes: u64,
}

const FULL: Scale = Scale {
    rounds: 3,
    time: Duration::from_secs(1),
    warm_up: Duration::from_secs(60),
    watchers: 10_000,
    keys: 200_000,
    nodes: 10_000,
};

/// Only shows that the measurements work.
const QUICK: Scale = Scale {
    rounds: 1,
    time: Duration::from_millis(250),
    warm_up: Duration::from_secs(1),
    watchers: 300,
    keys: 1_280,
    nodes: 100,
};

/// The time by which the last round of loads should end. On a slow machine there are fewer rounds.
const ROUNDS_TIME: Duration = Duration::from_secs(260);

/// The time that the failures of one program may take in one row. That row is then not tried again.
const FAILURES_TIME: Duration = Duration::from_secs(60);

/// A program, and its running processes.
struct Contender<'a> {
    program: &'a Program,
    system: Option<System>,
    /// The time that its failures have taken in each row.
    lost: BTreeMap<String, Duration>,
    samples: Samples,
}

impl<'a> Contender<'a> {
    fn start(program: &'a Program, setup: &Setup, network: Network) -> Self {
        let start = || reported(program, || System::start(program, setup.scratch.path(), network));
        let system = start().or_else(start);
        Self { program, system, lost: BTreeMap::new(), samples: Samples::default() }
    }

    /// Adds a sample to each of these rows. Work that fails is tried once more; a row without any sample says that it failed.
    fn measure<const N: usize>(
        &mut self,
        rows: [&str; N],
        work: impl Fn(&mut System) -> Result<[f64; N]>,
    ) {
        let (row, mut values) = (rows.concat(), None);
        for _ in 0..2 {
            let (lost, start) = (self.lost.get(&row).copied().unwrap_or_default(), Instant::now());
            if lost > FAILURES_TIME {
                break;
            }
            values = self.attempt(&work);
            if values.is_some() {
                break;
            }
            self.lost.insert(row.clone(), lost + start.elapsed());
        }
        self.samples.add(&self.program.name, rows, values);
    }

    /// Adds samples of a load's CPU time and rate, in rows with this prefix.
    fn measure_load(&mut self, prefix: &str, load: &Load, time: Duration) {
        let row = format!("{prefix}{}", load.name);
        self.measure([&row, &format!("{row}.rate")], |system| load.measure(system, time));
    }

    /// Does work without which the further rows would mean nothing. If it fails, so do they.
    fn prepare(&mut self, work: impl Fn(&mut System) -> Result<()>) {
        if self.attempt(work).is_none() {
            self.system = None;
        }
    }

    /// Does work once. After a failure, a cluster that doesn't become whole again is left out.
    fn attempt<T>(&mut self, work: impl Fn(&mut System) -> Result<T>) -> Option<T> {
        let system = self.system.as_mut()?;
        let outcome = reported(self.program, || work(system));
        if outcome.is_none() && reported(self.program, || system.heal()).is_none() {
            self.system = None;
        }
        outcome
    }
}

/// Prints an error instead of returning it. The harness reports some failures by a panic.
fn reported<T>(program: &Program, work: impl FnOnce() -> Result<T>) -> Option<T> {
    let outcome = catch_unwind(AssertUnwindSafe(work)).unwrap_or_else(|_| Err(anyhow!("a panic")));
    outcome.inspect_err(|error| println!("   {} has failed: {error:#}", program.name)).ok()
}

/// Does the work for all items at the same time.
fn at_once<I: Send, T: Send>(
    items: impl IntoIterator<Item = I>,
    work: impl Fn(I) -> T + Sync,
) -> Vec<T> {
    let work = &work;
    scope(|scope| {
        let threads = Vec::from_iter(items.into_iter().map(|it| scope.spawn(move || work(it))));
        threads.into_iter().filter_map(|thread| thread.join().ok()).collect()
    })
}

pub(super) fn page(mut arguments: Arguments) -> Result<()> {
    let quick = arguments.switch("--quick");
    let binary = arguments.path("--binary")?;
    let mut peers = Vec::new();
    while let Some(path) = arguments.path("--peer")? {
        let peer = Program::peer(&path)?;
        ensure!(
            peers.iter().all(|it: &Program| it.name != peer.name),
            "two peers are {}",
            peer.name
        );
        peers.push(peer);
    }
    let named = arguments.operands()?;
    if let Some(name) = named.iter().find(|name| !PARTS.contains(&name.as_str())) {
        return Err(unknown_name(name, &PARTS));
    }
    let mut figures = if named.is_empty() { Figures::default() } else { Figures::load()? };
    let path = binary.map_or_else(build_for_host, Ok)?;
    if !namespace::enter()? {
        return Ok(());
    }
    raise_open_files()?;
    let scale = if quick { &QUICK } else { &FULL };
    let (setup, ours) = (Setup::new(path.clone(), quick)?, Program::ours(&path)?);
    for part in PARTS.into_iter().filter(|it| named.is_empty() || named.iter().any(|n| n == it)) {
        println!("== {part}");
        let start = Instant::now();
        figures.update(&measure_part(part, &ours, &peers, &setup, scale)?);
        // If a later part is interrupted, the file has this one.
        figures.save()?;
        println!("== {part} took {:.0?}", start.elapsed());
    }
    for (file, text) in render::files(&figures)? {
        std::fs::write(root().join(file), text).with_context(|| format!("writing {file}"))?;
        println!("wrote {file}");
    }
    let failed = figures.failures(OURS);
    ensure!(failed.is_empty(), "this program has failed in {}", failed.join(", "));
    Ok(())
}

/// Whether a part measures this kind of peer.
fn has_peer(part: &str, kind: Kind) -> bool {
    match kind {
        Kind::HashiCorp => ["requests", "failover", "applications"].contains(&part),
        Kind::Etcd => ["requests", "plain", "failover"].contains(&part),
        Kind::ZooKeeper => part == "plain",
        Kind::Ours { .. } | Kind::Relay => false,
    }
}

fn measure_part(
    part: &str,
    ours: &[Program],
    peers: &[Program],
    setup: &Setup,
    scale: &Scale,
) -> Result<Figures> {
    let peers = peers.iter().filter(|peer| has_peer(part, peer.kind));
    let variants = if part == "requests" { ours } else { &ours[..1] };
    let programs = Vec::from_iter(variants.iter().chain(peers.clone()).cloned());
    let (mut facts, mut samples) = (machine()?, Samples::default());
    facts[part] = json!(build(setup)?);
    let mut note = |name: &str, value: f64| facts[format!("{part}.{name}")] = json!(number(value));
    match part {
        "requests" => {
            note("rounds", requests(&programs, setup, scale, &mut samples).into());
            note("seconds", scale.time.as_secs_f64());
        }
        "plain" => {
            plain::measure(&programs, setup, scale, &mut samples);
            note("rounds", scale.rounds.into());
            note("seconds", scale.time.as_secs_f64());
            note("warm-up", scale.warm_up.as_secs_f64());
            note("watchers", scale.watchers as f64);
            note("keys", scale.keys as f64);
        }
        "spread" => {
            spread::measure(&programs[0], setup, scale, &mut samples);
            note("watchers", scale.watchers as f64);
            note("nodes", scale.nodes as f64);
            note("instances", instances(scale.nodes) as f64);
        }
        "failover" => {
            failover::measure(&programs, setup, scale.rounds, &mut samples);
            note("faults", scale.rounds.into());
        }
        "applications" => applications::measure(&programs, &mut samples),
        _ => samples.add(OURS, SIZES, reported(&programs[0], || sizes(setup))),
    }
    Ok(samples.into_figures(facts, part, &Vec::from_iter(peers.map(|peer| peer.name.as_str()))))
}

/// Starts all programs, and lets them take turns at each load. Returns the number of rounds.
fn requests(programs: &[Program], setup: &Setup, scale: &Scale, samples: &mut Samples) -> u32 {
    let mut all = at_once(programs, |it| Contender::start(it, setup, Network::Loopback));
    // The work of joining ends, and allocators return its memory.
    sleep(scale.time * 5);
    for contender in &mut all {
        if contender.program.is_compared() {
            contender.measure(["idle.server", "idle.server.private"], |it| it.memory(it.leader()?));
        }
        if contender.program.has_all_rows() {
            contender.measure(["idle.client", "idle.client.private"], |it| it.memory(CLIENT));
        }
        contender.measure([], |it| loads::fill(it).map(|()| []));
    }
    let (start, mut done) = (Instant::now(), 0);
    while done == 0 || (done < scale.rounds && start.elapsed() / done * (done + 1) < ROUNDS_TIME) {
        at_once(&mut all, |contender| contender.attempt(System::choose_path));
        for load in &LOADS {
            for contender in all.iter_mut().filter(|it| (load.applies)(it.program)) {
                contender.measure_load("", load, scale.time);
            }
        }
        done += 1;
    }
    // Each program ends after its turn, which frees its memory.
    for mut contender in all {
        if contender.program.has_all_rows() {
            let rows = ["keys.memory", "keys.memory.private", "restore.cpu", "restore"];
            contender.measure(rows, |it| loads::restore(it));
        }
        contender.system.iter().for_each(System::print_event_loop);
        samples.merge(contender.samples);
    }
    done
}

const SIZES: [&str; 4] = ["program.size", "million.memory", "million.save", "catalog.memory"];

/// Measures the size of the program, and a single server with a million keys and with a catalog of 10,000 nodes.
fn sizes(setup: &Setup) -> Result<[f64; 4]> {
    let program = std::fs::metadata(&setup.program).context("size of the program")?.len() as f64;
    let server = million::loaded(setup)?;
    let (keys, (_, save)) = (server.memory()?, million::save_once(&server)?);
    drop(server);
    let server = setup.agent()?;
    run(server.address, 64, Until::Count(instances(10_000)), |at, out| {
        Instance::nth(at).register("passing", out);
    })?;
    server.settle()?;
    Ok([program / MEGABYTE, keys / MEGABYTE, save.as_secs_f64(), server.memory()? / MEGABYTE])
}

/// Names the release, its commit, its profile and the date.
fn build(setup: &Setup) -> Result<String> {
    let version: Value = printed(&setup.program, &["version", "-format=json"])?.parse()?;
    // Only a packaged program knows its commit.
    let commit = match version["Revision"].as_str().filter(|it| !it.is_empty()) {
        Some(commit) => commit.to_owned(),
        None => printed(Path::new("git"), &["rev-parse", "--short=8", "HEAD"])?,
    };
    let release = version["Build"].as_str().context("the program's release")?;
    // Cargo names the directory of a build after its profile, and a guided build has a target directory of its own.
    let folders = Vec::from_iter(setup.program.ancestors().skip(1).filter_map(Path::file_name));
    let profile = folders.first().context("the program's folder")?.display();
    let guided = if folders.get(2).is_some_and(|name| *name == "guided") { "guided " } else { "" };
    let date = printed(Path::new("date"), &["+%F"])?;
    Ok(format!("{release} (`{commit}`), {guided}`{profile}`, {date}"))
}

/// Describes the machine.
fn machine() -> Result<Value> {
    let field = |file: &str, name: &str| {
        let text = std::fs::read_to_string(file).ok()?;
        let line = text.lines().find(|line| line.starts_with(name))?;
        Some(line.split_once(':')?.1.trim().to_owned())
    };
    let memory = field("/proc/meminfo", "MemTotal").context("reading /proc/meminfo")?;
    let kilobytes: f64 = memory.trim_end_matches(" kB").parse()?;
    let is_virtual = field("/proc/cpuinfo", "flags").is_some_and(|it| it.contains("hypervisor"));
    Ok(json!({
        "processor": field("/proc/cpuinfo", "model name").as_deref().unwrap_or(std::env::consts::ARCH),
        "cores": format!("{}{}", std::thread::available_parallelism()?, if is_virtual { " virtual" } else { "" }),
        "memory": format!("{:.0}", kilobytes / 1024.0 / 1024.0),
        "kernel": printed(Path::new("uname"), &["-sr"])?.split('-').next(),
    }))
}

/// Runs a command in the checkout, and returns its output.
fn printed(program: &Path, arguments: &[&str]) -> Result<String> {
    let ended = harness::output(Command::new(program).args(arguments).current_dir(root()))?;
    ensure!(ended.code == 0, "{} has failed: {}", program.display(), ended.err.trim());
    Ok(ended.out.trim().to_owned())
}
