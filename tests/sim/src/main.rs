//! Runs seeds of the simulation; `cargo xtask sim` calls it.
//!
//! Each seed runs on its own thread, because the Raft library uses a thread-local random generator.
#![allow(
    clippy::print_stdout,
    clippy::print_stderr,
    reason = "results are printed: that is what this program is for"
)]

use std::collections::BTreeMap;
use std::process::ExitCode;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use locks::Mutex;
use rustix::time::{ClockId, clock_gettime};
use simulation::{
    Failure, Plan, run, run_agents, run_backups, run_capacity, run_crowd, run_datacenters,
    run_history, run_liveness, run_locks, run_operator, run_overload, run_restores,
    run_subscriptions, run_unattended, run_year,
};

const USAGE: &str = "usage: simulation FROM TO [--agents | --locks | --backups | --datacenters | --overload | --operator | --history | --restores | --capacity | --subscriptions | --year | --liveness | --unattended | --crowd AGENTS] [--seconds S] [--cpu-seconds C] [--threads N] [--trace] [--twice EVERY]";

/// The scenario to run. Each has independent seeds.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    /// The clients use keys.
    Keys,
    /// The clients are agents.
    Agents,
    /// The clients take locks.
    Locks,
    /// The clients are snapshot agents.
    Backups,
    /// Three datacenters forward requests and replicate tokens and keys.
    Datacenters,
    /// Bulk writers saturate the disks beside sessions.
    Overload,
    /// An operator repairs disasters, and disks return wrong data.
    Operator,
    /// Clients change everything and read its history, beside continuous backups.
    History,
    /// An operator restores snapshots, and takes that back.
    Restores,
    /// An application floods small servers.
    Capacity,
    /// Readers at agents share subscriptions.
    Subscriptions,
    /// Two secure datacenters go through a year.
    Year,
    /// A majority makes progress beside permanent faults.
    Liveness,
    /// Servers found and recover their cluster while machines are replaced.
    Unattended,
    /// A large pool of this many agents, with few faults.
    Crowd(usize),
}

struct Arguments {
    from: u64,
    to: u64,
    kind: Kind,
    seconds: u64,
    /// No seed begins once the process has used this much CPU time.
    cpu_max: Duration,
    threads: usize,
    trace: bool,
    /// Every n-th seed runs twice, to check determinism; 0 disables the check.
    twice: u64,
}

fn parse_arguments() -> Option<Arguments> {
    let mut args = std::env::args().skip(1);
    let mut arguments = Arguments {
        from: args.next()?.parse().ok()?,
        to: args.next()?.parse().ok()?,
        kind: Kind::Keys,
        seconds: 120,
        cpu_max: Duration::MAX,
        threads: std::thread::available_parallelism().map_or(1, usize::from),
        trace: false,
        twice: 0,
    };
    while let Some(arg) = args.next() {
        match arg.as_str() {
            "--seconds" => arguments.seconds = args.next()?.parse().ok()?,
            "--cpu-seconds" => arguments.cpu_max = Duration::from_secs(args.next()?.parse().ok()?),
            "--threads" => arguments.threads = args.next()?.parse().ok()?,
            "--twice" => arguments.twice = args.next()?.parse().ok()?,
            "--agents" => arguments.kind = Kind::Agents,
            "--locks" => arguments.kind = Kind::Locks,
            "--backups" => arguments.kind = Kind::Backups,
            "--datacenters" => arguments.kind = Kind::Datacenters,
            "--overload" => arguments.kind = Kind::Overload,
            "--operator" => arguments.kind = Kind::Operator,
            "--history" => arguments.kind = Kind::History,
            "--restores" => arguments.kind = Kind::Restores,
            "--subscriptions" => arguments.kind = Kind::Subscriptions,
            "--year" => arguments.kind = Kind::Year,
            "--capacity" => arguments.kind = Kind::Capacity,
            "--liveness" => arguments.kind = Kind::Liveness,
            "--unattended" => arguments.kind = Kind::Unattended,
            "--crowd" => arguments.kind = Kind::Crowd(args.next()?.parse().ok()?),
            "--trace" => arguments.trace = true,
            _ => return None,
        }
    }
    Some(arguments)
}

fn print_cases(cases: &BTreeMap<String, u64>) {
    let cases = cases.iter().map(|(case, count)| format!("{count} × {case}"));
    println!("cases: {}", cases.collect::<Vec<_>>().join(", "));
}

fn main() -> ExitCode {
    let Some(arguments) = parse_arguments() else {
        eprintln!("{USAGE}");
        return ExitCode::from(2);
    };
    let started_at = Instant::now();
    let next = AtomicU64::new(arguments.from);
    let total = Mutex::new(Total::default());
    std::thread::scope(|scope| {
        for _ in 0..arguments.threads {
            scope.spawn(|| {
                while cpu_time() < arguments.cpu_max {
                    let seed = next.fetch_add(1, Ordering::Relaxed);
                    if seed >= arguments.to {
                        return;
                    }
                    let result = run_seed(&arguments, seed);
                    let mut total = total.lock();
                    total.simulated += result.simulated;
                    total.delay = total.delay.max(result.delay);
                    total.locks.add(&result.locks);
                    total.backups.add(&result.backups);
                    for (case, count) in result.cases {
                        *total.cases.entry(case).or_default() += count;
                    }
                    total.seeds += 1;
                    total.hash ^= result.hash;
                    total.failures += result.failures;
                }
            });
        }
    });
    let total = total.into_inner();
    let wall = started_at.elapsed().as_secs_f64();
    print_summary(arguments.kind, &total);
    println!(
        "done seeds={} failures={} simulated={:.0} wall={wall:.1} cpu={:.1} hash={:016x}",
        total.seeds,
        total.failures,
        total.simulated.as_secs_f64(),
        cpu_time().as_secs_f64(),
        total.hash
    );
    if total.failures == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn cpu_time() -> Duration {
    Duration::try_from(clock_gettime(ClockId::ProcessCPUTime)).unwrap_or_default()
}

/// Prints the figures that only this kind of scenario has.
fn print_summary(kind: Kind, total: &Total) {
    match kind {
        Kind::Keys | Kind::Operator | Kind::Crowd(_) => {}
        Kind::Agents => {
            println!(
                "catalogs converged at most {:.1} s after the last fault",
                total.delay.as_secs_f64()
            );
        }
        Kind::Locks => {
            let locks = &total.locks;
            println!(
                "locks: {} sessions, {} renewals, {} found gone, {} locks and {} semaphore slots acquired",
                locks.sessions, locks.renewals, locks.gone, locks.acquired, locks.entered
            );
        }
        Kind::Backups => {
            let backups = &total.backups;
            println!(
                "snapshots: {} published, {} removed, the lock taken {} times, {} restores; at most {:.1} s after the last fault there was a new one",
                backups.published,
                backups.removed,
                backups.acquired,
                backups.restores,
                total.delay.as_secs_f64()
            );
            print_cases(&total.cases);
        }
        Kind::History
        | Kind::Restores
        | Kind::Capacity
        | Kind::Subscriptions
        | Kind::Year
        | Kind::Unattended => {
            print_cases(&total.cases);
        }
        Kind::Liveness => println!(
            "liveness: a core that was not slow had writes, DNS and watchers after at most {:.1} s",
            total.delay.as_secs_f64()
        ),
        Kind::Overload => println!(
            "overload: on saturated disks, the p99 of lock writes was at most {:?}",
            total.delay
        ),
        Kind::Datacenters => println!(
            "datacenters: all servers saw all of them at most {:.1} s after the last fault",
            total.delay.as_secs_f64()
        ),
    }
}

/// The accumulated results of one or more seeds.
#[derive(Default)]
struct Total {
    simulated: Duration,
    /// The longest recovery time after the last fault, or under overload the latency of lock writes.
    delay: Duration,
    locks: Locks,
    backups: Backups,
    /// How often each fault and each case of a checker has occurred.
    cases: BTreeMap<String, u64>,
    seeds: u64,
    failures: u64,
    /// The hashes of all seeds in one: equal behaviour gives an equal hash.
    hash: u64,
}

/// Counters of the lock scenario.
#[derive(Default, Clone, PartialEq)]
struct Locks {
    sessions: usize,
    renewals: usize,
    gone: usize,
    acquired: usize,
    entered: usize,
}

impl Locks {
    fn add(&mut self, other: &Self) {
        self.sessions += other.sessions;
        self.renewals += other.renewals;
        self.gone += other.gone;
        self.acquired += other.acquired;
        self.entered += other.entered;
    }
}

/// Counters of the snapshot agent scenario.
#[derive(Default, Clone, PartialEq)]
struct Backups {
    acquired: usize,
    published: usize,
    removed: usize,
    restores: usize,
}

impl Backups {
    fn add(&mut self, other: &Self) {
        self.acquired += other.acquired;
        self.published += other.published;
        self.removed += other.removed;
        self.restores += other.restores;
    }
}

/// The part of a run's report that is printed and compared.
#[derive(PartialEq)]
struct RunResult {
    report_text: String,
    simulated: Duration,
    /// The hash of all events.
    hash: u64,
    delay: Duration,
    locks: Locks,
    backups: Backups,
    cases: BTreeMap<String, u64>,
}

fn simulate(kind: Kind, plan: Plan) -> Result<RunResult, Box<Failure>> {
    let result = |report_text, simulated, hash| RunResult {
        report_text,
        simulated,
        hash,
        delay: Duration::ZERO,
        locks: Locks::default(),
        backups: Backups::default(),
        cases: BTreeMap::new(),
    };
    Ok(match kind {
        Kind::Keys => {
            let report = run(plan)?;
            result(format!("{report:?}"), report.summary.simulated, report.summary.hash)
        }
        Kind::Agents => {
            let report = run_agents(plan)?;
            RunResult {
                delay: report.converged,
                ..result(format!("{report:?}"), report.summary.simulated, report.summary.hash)
            }
        }
        Kind::Locks => {
            let report = run_locks(plan)?;
            let locks = Locks {
                sessions: report.sessions,
                renewals: report.renewals,
                gone: report.gone,
                acquired: report.acquired,
                entered: report.entered,
            };
            RunResult {
                locks,
                ..result(format!("{report:?}"), report.summary.simulated, report.summary.hash)
            }
        }
        Kind::Backups => {
            let report = run_backups(plan)?;
            RunResult {
                delay: report.recovered,
                backups: Backups {
                    acquired: report.acquired,
                    published: report.published,
                    removed: report.removed,
                    restores: report.restores,
                },
                cases: report.cases.clone(),
                ..result(format!("{report:?}"), report.summary.simulated, report.summary.hash)
            }
        }
        Kind::Datacenters => {
            let report = run_datacenters(plan)?;
            RunResult {
                delay: report.recovered,
                ..result(format!("{report:?}"), report.simulated, report.hash)
            }
        }
        Kind::Overload => {
            let report = run_overload(plan)?;
            RunResult {
                delay: report.lock_write,
                ..result(format!("{report:?}"), report.summary.simulated, report.summary.hash)
            }
        }
        Kind::Liveness => {
            let report = run_liveness(plan)?;
            RunResult {
                delay: report.longest_round,
                ..result(format!("{report:?}"), report.summary.simulated, report.summary.hash)
            }
        }
        Kind::Operator => {
            let report = run_operator(plan)?;
            result(format!("{report:?}"), report.summary.simulated, report.summary.hash)
        }
        Kind::History => {
            let report = run_history(plan)?;
            let common =
                result(format!("{report:?}"), report.summary.simulated, report.summary.hash);
            RunResult { cases: report.cases, ..common }
        }
        Kind::Restores => {
            let report = run_restores(plan)?;
            let common =
                result(format!("{report:?}"), report.summary.simulated, report.summary.hash);
            RunResult { cases: report.cases, ..common }
        }
        Kind::Capacity => {
            let report = run_capacity(plan)?;
            let common =
                result(format!("{report:?}"), report.summary.simulated, report.summary.hash);
            RunResult { cases: report.cases, ..common }
        }
        Kind::Subscriptions => {
            let report = run_subscriptions(plan)?;
            let common =
                result(format!("{report:?}"), report.summary.simulated, report.summary.hash);
            RunResult { cases: report.cases, ..common }
        }
        Kind::Year => {
            let report = run_year(plan)?;
            let common = result(format!("{report:?}"), report.simulated, 0);
            RunResult { cases: report.cases, ..common }
        }
        Kind::Unattended => {
            let report = run_unattended(plan)?;
            let common = result(format!("{report:?}"), report.simulated, report.hash);
            RunResult { cases: report.cases, ..common }
        }
        Kind::Crowd(size) => {
            let measured = run_crowd(plan, size)?;
            println!("{measured}");
            result(format!("{measured:?}"), measured.simulated, 0)
        }
    })
}

/// Runs one seed, and repeats it if `--twice` selects it.
fn run_seed(arguments: &Arguments, seed: u64) -> Total {
    let plan = Plan {
        seed,
        length: Duration::from_secs(arguments.seconds),
        prints_trace: arguments.trace,
    };
    let kind = arguments.kind;
    // A panic ends only this seed's thread.
    let run_on_thread = |plan| {
        std::thread::spawn(move || simulate(kind, plan)).join().map_err(|panic| {
            let text = panic.downcast_ref::<String>().cloned();
            let text = text.or_else(|| panic.downcast_ref::<&str>().map(|text| (*text).to_owned()));
            text.unwrap_or_default()
        })
    };
    let failed = |simulated| Total { simulated, failures: 1, ..Total::default() };
    match run_on_thread(plan) {
        Ok(Ok(result)) => {
            // Keys and signatures differ from run to run.
            let replays = kind != Kind::Year;
            if replays && arguments.twice > 0 && seed.is_multiple_of(arguments.twice) {
                let again = run_on_thread(plan);
                if !matches!(&again, Ok(Ok(again)) if *again == result) {
                    let again = again.map(|again| again.map(|again| again.report_text));
                    println!(
                        "FAILED seed={seed} property=\"a seed replays\" {} and then {again:?}",
                        result.report_text
                    );
                    return failed(result.simulated);
                }
            }
            if arguments.trace {
                println!("seed={seed} {}", result.report_text);
            }
            Total {
                simulated: result.simulated,
                hash: result.hash.rotate_left((seed % 64) as u32),
                delay: result.delay,
                locks: result.locks,
                backups: result.backups,
                cases: result.cases,
                ..Total::default()
            }
        }
        Ok(Err(failure)) => {
            println!(
                "FAILED seed={seed} property=\"{}\" hash={:016x} {}",
                failure.violation.property, failure.hash, failure.violation.what
            );
            failed(plan.length)
        }
        Err(panic) => {
            println!("FAILED seed={seed} property=\"nothing panics\" {panic}");
            failed(plan.length)
        }
    }
}
