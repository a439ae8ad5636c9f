//! The benchmarks: the release program under load, with the target, the measured value and the limit of the machine in
//! the same run.
//!
//! A benchmark is a function in the file of its subject and an entry in [`BENCHMARKS`]. It stays only while a page
//! uses its figure, or a change is held to its target.
//!
//! Most measure the CPU time per request (user and system time of the server process), because it depends little on other
//! load on the machine.
//!
//! To count what a write does, take wake-ups from the voluntary context switches in `/proc`, and system calls from
//! `perf stat`, where `writev` stands for messages. Allocations are the hits of a uprobe on `mi_malloc_aligned`. The
//! probe slows the agents down, so the count includes more heartbeats. For shares of CPU time, add up the samples of
//! `perf record` in all agents by crate.

pub(crate) mod by_hand;
mod ceiling;
mod checkpoints;
pub(crate) mod connection;
mod console;
pub(crate) mod datacenter;
pub(crate) mod dns;
mod event_loop;
mod founder;
pub(crate) mod kv;
mod large_kv;
pub(crate) mod load;
mod million;
mod overload;
mod page;
mod probe;
mod process;
pub(crate) mod random;
mod recovery;
pub(crate) mod relay;
mod services;
pub(crate) mod table;
mod unattended;
mod watchers;

use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use serde_json::{Value, json};
use tempfile::TempDir;

use self::event_loop::Collector;
use self::process::Agent;
use self::table::Measure;
use xtask::arguments::{Arguments, unknown_name};
use xtask::cargo::{output, root};
use xtask::{build_for_host, built_for_host};

/// A benchmark, which yields one or more rows of the table.
struct Benchmark {
    name: &'static str,
    about: &'static str,
    measure: fn(&Setup) -> Result<Vec<Measure>>,
}

const BENCHMARKS: &[Benchmark] = &[
    Benchmark { name: "put", about: "durable writes over one connection", measure: kv::put_one },
    Benchmark { name: "put64", about: "durable writes over 64 connections", measure: kv::put_many },
    Benchmark {
        name: "txn",
        about: "bulk load in transactions of 64 keys",
        measure: kv::transactions,
    },
    Benchmark { name: "get", about: "reads over 64 connections", measure: kv::get },
    Benchmark { name: "dns", about: "DNS lookup of a service with 3 instances", measure: dns::few },
    Benchmark { name: "watch", about: "9,500 watchers on one key", measure: watchers::one_key },
    Benchmark { name: "save", about: "snapshot save of a million keys", measure: million::save },
    Benchmark {
        name: "restore",
        about: "snapshot restore of a million keys",
        measure: million::restore,
    },
    Benchmark {
        name: "recovery",
        about: "restart, rehearsal, rebuild and two joins, with 200,000 keys and 96,000 later changes",
        measure: recovery::run,
    },
    Benchmark {
        name: "unattended",
        about: "a founding, a lost voter, and the loss of all servers with 250 client agents and 200,000 keys",
        measure: unattended::run,
    },
    Benchmark {
        name: "large-kv",
        about: "a million keys: listing, restore, restart, deletion, and the memory after each",
        measure: large_kv::large_kv,
    },
    Benchmark {
        name: "overload",
        about: "three servers: sessions and locks beside 64 bulk writers",
        measure: overload::overload,
    },
    Benchmark { name: "console", about: "the web console in Chromium", measure: console::console },
];

/// What every benchmark uses.
#[derive(Debug)]
struct Setup {
    program: PathBuf,
    /// Whether the program is HashiCorp's, from 1.0 on.
    is_hashicorp_1: bool,
    /// On the disk of the build directory, not in memory, so that fsync has its real cost.
    scratch: TempDir,
    /// The duration of a load.
    time: Duration,
    collector: Collector,
}

impl Setup {
    fn new(program: PathBuf, quick: bool) -> Result<Self> {
        if !program.is_file() {
            bail!("{} is not a file", program.display());
        }
        let target = root().join("target");
        let scratch = std::fs::create_dir_all(&target)
            .and_then(|()| TempDir::with_prefix_in("bench-", &target))
            .context("creating a scratch folder")?;
        let time = Duration::from_secs(if quick { 2 } else { 4 });
        let version = output(Command::new(&program).arg("version"))?;
        let is_hashicorp_1 = !version.contains("Rust") && !version.starts_with("Consul v0.");
        Ok(Self { program, is_hashicorp_1, scratch, time, collector: Collector::default() })
    }

    /// Returns the settings that each measured agent has. Every call reserves another port.
    fn settings(&self) -> Value {
        let mut settings =
            json!({"log_level": "warn", "disable_update_check": true, "ports": {"dns": -1}});
        if self.is_hashicorp_1 {
            // Its default allows 200 connections from one client.
            settings["limits"] = json!({"http_max_conns_per_client": 19_000});
        } else {
            // Only Consul 0.7.1 opens the port for commands.
            let [rpc] = harness::free_ports(Ipv4Addr::LOCALHOST);
            settings["ports"]["rpc"] = json!(rpc);
        }
        settings
    }

    fn agent(&self) -> Result<Agent> {
        Agent::start(self, json!({}))
    }
}

pub(crate) fn bench(mut arguments: Arguments) -> Result<()> {
    if arguments.switch("--page") {
        return page::page(arguments);
    }
    let quick = arguments.switch("--quick");
    let runs = arguments.number("--runs")?.unwrap_or(if quick { 1 } else { 5 }).max(1);
    let list = arguments.switch("--list");
    let as_built = arguments.switch("--no-build");
    let binary = arguments.path("--binary")?;
    let original = arguments.path("--original")?;
    let named = arguments.operands()?;
    let mut benchmarks = Vec::from_iter(BENCHMARKS);
    let original = original.map(|program| Setup::new(program, quick)).transpose()?;
    if list {
        for benchmark in benchmarks {
            println!("{:<9} {}", benchmark.name, benchmark.about);
        }
        return Ok(());
    }
    let names: Vec<&str> = benchmarks.iter().map(|benchmark| benchmark.name).collect();
    if let Some(name) = named.iter().find(|name| !names.contains(&name.as_str())) {
        return Err(unknown_name(name, &names));
    }
    let program = match binary {
        Some(path) => path,
        None if as_built => built_for_host()?,
        None => build_for_host()?,
    };
    let setup = Setup::new(program, quick)?;
    raise_open_files()?;
    benchmarks
        .retain(|benchmark| named.is_empty() || named.iter().any(|name| name == benchmark.name));
    report(&benchmarks, &setup, original.as_ref(), runs)
}

/// Runs the benchmarks and prints the table. The results of `--original` don't affect the outcome.
fn report(
    benchmarks: &[&Benchmark],
    setup: &Setup,
    original: Option<&Setup>,
    runs: u64,
) -> Result<()> {
    let (mut rows, mut original_rows) = (Vec::new(), Vec::new());
    let mut failed = Vec::new();
    for benchmark in benchmarks {
        println!("== {}: {}", benchmark.name, benchmark.about);
        match measure(benchmark, setup, runs) {
            Ok(measured) => rows.extend(measured),
            Err(error) => {
                println!("{error:#}");
                failed.push(benchmark.name);
            }
        }
        if let Some(original) = original {
            println!("== {}: the program of --original", benchmark.name);
            match measure(benchmark, original, runs) {
                Ok(measured) => original_rows.extend(measured),
                Err(error) => println!("{error:#}"),
            }
        }
    }
    println!("\nmedians of {runs} runs:\n");
    print!("{}", table::render(&rows, &original_rows));
    if !failed.is_empty() {
        bail!("failed benchmarks: {}", failed.join(", "));
    }
    match rows.iter().filter(|row| !row.is_met()).count() {
        0 => Ok(()),
        n => bail!("{n} of {} targets missed", rows.len()),
    }
}

fn measure(benchmark: &Benchmark, setup: &Setup, runs: u64) -> Result<Vec<Measure>> {
    let mut all = Vec::new();
    for number in 1..=runs {
        let start = Instant::now();
        let outcome = (benchmark.measure)(setup);
        let event_loop = setup.collector.take(benchmark.name);
        let mut measures = outcome.with_context(|| format!("{}, run {number}", benchmark.name))?;
        measures.extend(event_loop);
        println!("   {number}: took {:.0?}", start.elapsed());
        for measure in &measures {
            println!("   {number}: {measure}");
        }
        all.push(measures);
    }
    Ok(table::medians(&all))
}

/// Raises the limit of open files: 10,000 watchers need as many descriptors, here and in the server, which inherits it.
pub(crate) fn raise_open_files() -> Result<()> {
    let limit = getrlimit(Resource::Nofile);
    let raised = Rlimit { current: limit.maximum, maximum: limit.maximum };
    setrlimit(Resource::Nofile, raised).context("raising the limit of open files")
}
