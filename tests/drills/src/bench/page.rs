//! `bench --page`: measures the production set-up beside the peers, and writes the manual's page of benchmarks.
//!
//! A run ends in one file of figures. The page, its chart and the README's section on speed are
//! rendered from that file alone. A run of some parts keeps the figures of the others.

mod applications;
mod chart;
mod failover;
mod figures;
mod loads;
mod program;
mod render;
mod system;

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
use self::loads::LOADS;
use self::program::Program;
use self::system::{CLIENT, System};
use super::datacenter::{Instance, instances};
use super::load::{Until, run};
use super::million::{self, MEGABYTE};
use super::{Setup, raise_open_files};

/// The parts of the page. Each has a fact of its name, which says when it was measured.
const PARTS: [&str; 4] = ["requests", "failover", "applications", "sizes"];

/// The time by which the last round of loads should end. On a slow machine there are fewer rounds.
const ROUNDS_TIME: Duration = Duration::from_secs(260);

/// The time that the failures of one program may take. It is then left out of the further measurements.
const FAILURES_TIME: Duration = Duration::from_secs(60);

/// A program, and its running processes.
struct Contender<'a> {
    program: &'a Program,
    system: Option<System>,
    /// The time that its failures have taken.
    lost: Duration,
    samples: Samples,
}

impl<'a> Contender<'a> {
    fn start(program: &'a Program, setup: &Setup, network: Network) -> Self {
        let start = || reported(program, || System::start(program, setup.scratch.path(), network));
        let system = start().or_else(start);
        Self { program, system, lost: Duration::ZERO, samples: Samples::default() }
    }

    /// Adds a sample to each of these rows. Work that fails is tried once more; a row without any sample says that it failed.
    fn measure<const N: usize>(
        &mut self,
        rows: [&str; N],
        work: impl Fn(&mut System) -> Result<[f64; N]>,
    ) {
        let values = self.attempt(&work).or_else(|| self.attempt(&work));
        self.samples.add(&self.program.name, rows, values);
    }

    fn attempt<T>(&mut self, work: impl Fn(&mut System) -> Result<T>) -> Option<T> {
        let (system, start) = (self.system.as_mut()?, Instant::now());
        let outcome = reported(self.program, || work(system));
        if outcome.is_none() {
            let is_whole = reported(self.program, || system.heal()).is_some();
            self.lost += start.elapsed();
            if !is_whole || self.lost > FAILURES_TIME {
                self.system = None;
            }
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
        let peer = Program::peer(path)?;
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
    let names = Vec::from_iter(peers.iter().map(|it| it.name.clone()));
    let earlier = (!named.is_empty()).then(Figures::load).transpose()?;
    if let Some(listed) = earlier.as_ref().map(|it| Vec::from_iter(it.peers())) {
        ensure!(listed == names, "the page has the peers {listed:?}; name these, or no part");
    }
    let path = binary.map_or_else(build_for_host, Ok)?;
    if !namespace::enter()? {
        return Ok(());
    }
    raise_open_files()?;
    let (rounds, time) = if quick { (1, 250) } else { (3, 1_000) };
    let setup = Setup { time: Duration::from_millis(time), ..Setup::new(path, quick)? };
    let mut facts = facts(&setup)?;
    let programs = [Program::ours(&setup.program)?, peers].concat();

    let mut samples = Samples::default();
    for part in PARTS.into_iter().filter(|it| named.is_empty() || named.iter().any(|n| n == it)) {
        println!("== {part}");
        let start = Instant::now();
        match part {
            "requests" => {
                facts["rounds"] = json!(requests(&programs, &setup, rounds, &mut samples));
                facts["seconds"] = json!(setup.time.as_secs_f64().to_string());
            }
            "failover" => {
                failover::measure(&programs, &setup, rounds, &mut samples);
                facts["faults"] = json!(rounds);
            }
            "applications" => applications::measure(&programs, &mut samples),
            _ => samples.add(OURS, SIZES, reported(&programs[0], || sizes(&setup))),
        }
        facts[part] = json!(build(&setup)?);
        println!("== {part} took {:.0?}", start.elapsed());
    }

    let mut figures = samples.into_figures(facts, &names);
    if let Some(mut earlier) = earlier {
        earlier.update(&figures);
        figures = earlier;
    }
    figures.save()?;
    for (file, text) in render::files(&figures)? {
        std::fs::write(root().join(file), text).with_context(|| format!("writing {file}"))?;
        println!("wrote {file}");
    }
    let failed = figures.failures(OURS);
    ensure!(failed.is_empty(), "this program has failed in {}", failed.join(", "));
    Ok(())
}

/// Starts all programs, and lets them take turns at each load. Returns the number of rounds.
fn requests(programs: &[Program], setup: &Setup, rounds: u32, samples: &mut Samples) -> u32 {
    let mut all = at_once(programs, |it| Contender::start(it, setup, Network::Loopback));
    // The work of joining ends, and allocators return its memory.
    sleep(setup.time * 5);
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
    while done == 0 || (done < rounds && start.elapsed() / done * (done + 1) < ROUNDS_TIME) {
        at_once(&mut all, |contender| contender.attempt(System::choose_path));
        for load in &LOADS {
            let rows = ["", ".rate"].map(|part| format!("{}{part}", load.name));
            for contender in all.iter_mut().filter(|it| (load.applies)(it.program)) {
                let rows = rows.each_ref().map(String::as_str);
                contender.measure(rows, |system| load.measure(system, setup.time));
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

/// Names the release, its commit and the date.
fn build(setup: &Setup) -> Result<String> {
    let version: Value = printed(&setup.program, &["version", "-format=json"])?.parse()?;
    // Only a packaged program knows its commit.
    let commit = match version["Revision"].as_str().filter(|it| !it.is_empty()) {
        Some(commit) => commit.to_owned(),
        None => printed(Path::new("git"), &["rev-parse", "--short=8", "HEAD"])?,
    };
    let release = version["Build"].as_str().context("the program's release")?;
    Ok(format!("{release} (`{commit}`), {}", printed(Path::new("date"), &["+%F"])?))
}

/// Describes the machine and the profile.
fn facts(setup: &Setup) -> Result<Value> {
    let field = |file: &str, name: &str| {
        let text = std::fs::read_to_string(file).ok()?;
        let line = text.lines().find(|line| line.starts_with(name))?;
        Some(line.split_once(':')?.1.trim().to_owned())
    };
    let memory = field("/proc/meminfo", "MemTotal").context("reading /proc/meminfo")?;
    let kilobytes: f64 = memory.trim_end_matches(" kB").parse()?;
    let is_virtual = field("/proc/cpuinfo", "flags").is_some_and(|it| it.contains("hypervisor"));
    Ok(json!({
        // Cargo names the directory of a build after its profile.
        "profile": setup.program.parent().and_then(Path::file_name).and_then(|it| it.to_str()),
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
