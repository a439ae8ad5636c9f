//! The command `sim`: builds the simulation of whole clusters, runs seeds on all cores, and records them in a ledger.
//!
//! A ledger lists which seeds were run at which commit. A run without given seeds continues after the last seed in it, so
//! that no seed is repeated. Each [`Kind`] of simulation has its own seeds and ledger.

use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};

use crate::arguments::{Arguments, parse_number};
use crate::cargo::{cargo, output, root, run};
use crate::steps::Steps;

/// A kind of simulated cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    /// Clusters with clients that write keys.
    Keys,
    /// Clusters with agents that synchronize their services and checks with the catalog.
    Agents,
    /// Clusters with clients that take locks with sessions.
    Locks,
    /// Clusters with snapshot agents.
    Backups,
    /// Three datacenters that forward requests and replicate tokens and keys.
    Datacenters,
    /// Clusters with slow disks, bulk writers and 1,000 sessions.
    Overload,
    /// Clusters with disasters, an operator and disks that return wrong data.
    Operator,
    /// Clusters with history, its consumers and continuous backups.
    History,
    /// Clusters with agents whose readers share subscriptions.
    Subscriptions,
    /// Clusters with a certificate authority, whose agents join and renew.
    Identity,
    /// Large clusters of agents with few faults, in which delays are measured.
    Crowd,
}

impl Kind {
    /// The file that records runs, one per line: commit, first seed, seed after the last, result, simulated and real seconds.
    fn ledger(self) -> Option<&'static str> {
        match self {
            Self::Keys => Some("tests/sim/ledger.txt"),
            Self::Agents => Some("tests/sim/ledger-agents.txt"),
            Self::Locks => Some("tests/sim/ledger-locks.txt"),
            Self::Backups => Some("tests/sim/ledger-backups.txt"),
            Self::Datacenters => Some("tests/sim/ledger-datacenters.txt"),
            Self::Overload => Some("tests/sim/ledger-overload.txt"),
            Self::Operator => Some("tests/sim/ledger-operator.txt"),
            Self::History => Some("tests/sim/ledger-history.txt"),
            Self::Subscriptions => Some("tests/sim/ledger-subscriptions.txt"),
            Self::Identity => Some("tests/sim/ledger-identity.txt"),
            Self::Crowd => None,
        }
    }

    /// The command-line flags of the simulation for this kind.
    pub(crate) fn flags(self) -> &'static [&'static str] {
        match self {
            Self::Keys => &[],
            Self::Agents => &["--agents"],
            Self::Locks => &["--locks"],
            Self::Backups => &["--backups"],
            Self::Datacenters => &["--datacenters"],
            Self::Overload => &["--overload"],
            Self::Operator => &["--operator"],
            Self::History => &["--history"],
            Self::Subscriptions => &["--subscriptions"],
            Self::Identity => &["--identity"],
            Self::Crowd => &["--crowd", "200"],
        }
    }

    /// The default number of seeds: as many as take three minutes on two cores.
    fn seeds(self) -> u64 {
        match self {
            Self::Keys | Self::Locks | Self::Datacenters | Self::Operator | Self::History => 200,
            Self::Agents | Self::Backups | Self::Overload => 100,
            Self::Subscriptions | Self::Identity => 1000,
            Self::Crowd => 2,
        }
    }

    /// The simulated seconds per seed. Snapshots and failovers between snapshot agents take longer than anything else.
    pub(crate) fn seconds(self) -> u64 {
        match self {
            Self::Keys | Self::Agents | Self::Locks | Self::Datacenters | Self::Crowd => 120,
            Self::Backups => 400,
            Self::Operator | Self::Identity => 60,
            Self::Overload | Self::History => 30,
            Self::Subscriptions => 20,
        }
    }
}

/// One seed in this many is run twice, to check that it is deterministic.
const TWICE: u64 = 50;

/// The number of seeds per line of the ledger in runs that are limited by time.
const BATCH: u64 = 200;

/// Runs the simulation with the given seeds and their traces, or with the next seeds.
pub(crate) fn sim(mut arguments: Arguments) -> Result<()> {
    let seeds = arguments.number("--seeds")?;
    let minutes = arguments.number("--minutes")?;
    let seconds = arguments.number("--seconds")?;
    let from = arguments.number("--from")?;
    let size = arguments.number("--size")?;
    let use_ledger = !arguments.switch("--no-ledger");
    let kind = if arguments.switch("--crowd") {
        Kind::Crowd
    } else if arguments.switch("--agents") {
        Kind::Agents
    } else if arguments.switch("--locks") {
        Kind::Locks
    } else if arguments.switch("--backups") {
        Kind::Backups
    } else if arguments.switch("--datacenters") {
        Kind::Datacenters
    } else if arguments.switch("--overload") {
        Kind::Overload
    } else if arguments.switch("--operator") {
        Kind::Operator
    } else if arguments.switch("--history") {
        Kind::History
    } else if arguments.switch("--subscriptions") {
        Kind::Subscriptions
    } else if arguments.switch("--identity") {
        Kind::Identity
    } else {
        Kind::Keys
    };
    let seconds = seconds.unwrap_or(kind.seconds());
    let named = arguments.operands()?;
    if let Some(size) = size {
        if kind != Kind::Crowd || !named.is_empty() || minutes.is_some() {
            bail!("--size requires --crowd, and selects seeds only with --from and --seeds");
        }
        return sized_crowd(size, from.unwrap_or(0), seeds.unwrap_or(1));
    }
    let program = build(&root())?;
    if !named.is_empty() {
        let mut steps = Steps::default();
        for word in &named {
            let seed = parse_number(word)?;
            steps.run(&format!("seed {seed}"), || replay(&program, kind, seed, seconds));
        }
        return steps.finish();
    }
    let commit = commit()?;
    let ledger = kind.ledger().map(|ledger| root().join(ledger));
    let mut next = match (from, &ledger) {
        (Some(from), _) => from,
        (None, Some(ledger)) => next_seed(&std::fs::read_to_string(ledger).unwrap_or_default()),
        (None, None) => 0,
    };
    let end = minutes.map(|minutes| Instant::now() + Duration::from_secs(minutes * 60));
    let last = next + seeds.unwrap_or(if end.is_some() { u64::MAX / 2 } else { kind.seeds() });
    let mut failed = 0;
    let mut undecided = 0;
    while next < last && end.is_none_or(|end| Instant::now() < end) {
        let to = if end.is_some() { last.min(next + BATCH) } else { last };
        let batch = batch(&program, kind, next, to, seconds, &commit)?;
        failed += batch.failures;
        undecided += batch.undecided;
        if let Some(ledger) = &ledger
            && use_ledger
        {
            record(ledger, &commit, next, to, &batch)?;
        }
        next = to;
    }
    if failed > 0 {
        bail!("{} seeds violate a property, {undecided} are undecided", failed - undecided);
    }
    Ok(())
}

/// Runs crowds of `size` agents, one at a time, because their memory grows with the square of the size.
fn sized_crowd(size: u64, from: u64, seeds: u64) -> Result<()> {
    /// The largest datacenter that the product is designed for.
    const SIZE_MAX: u64 = 10_000;
    if !(1..=SIZE_MAX).contains(&size) {
        bail!("--size must be between 1 and {SIZE_MAX}");
    }
    let mut command = Command::new(build(&root())?);
    command.args([from.to_string(), (from + seeds).to_string()]);
    run(command.args(["--crowd", &size.to_string(), "--threads", "1"]))
}

/// Builds the simulation of a source tree and returns the path of the binary.
pub(crate) fn build(tree: &Path) -> Result<PathBuf> {
    Ok(build_target(tree, &[])?.join("simulation"))
}

/// Builds an example of the simulation's package, and returns its path.
pub fn build_example(tree: &Path, name: &str) -> Result<PathBuf> {
    Ok(build_target(tree, &["--example", name])?.join("examples").join(name))
}

/// Returns the folder of the profile.
fn build_target(tree: &Path, selection: &[&str]) -> Result<PathBuf> {
    let mut command = cargo(&["build", "--profile", "sim", "-p", "simulation", "--quiet"]);
    command.args(selection).current_dir(tree);
    run(&mut command)?;
    let folder = std::env::var_os("CARGO_TARGET_DIR")
        .filter(|_| tree == root())
        .map_or_else(|| tree.join("target"), PathBuf::from);
    Ok(folder.join("sim"))
}

/// Runs one seed twice with its trace, to check that it is deterministic.
fn replay(program: &Path, kind: Kind, seed: u64, seconds: u64) -> Result<()> {
    let mut command = Command::new(program);
    command
        .args([seed.to_string(), (seed + 1).to_string()])
        .args(["--seconds", &seconds.to_string()])
        .args(["--trace", "--twice", "1"])
        .args(kind.flags());
    run(&mut command)
}

/// The results of a batch of seeds.
#[derive(Debug, Default, Clone, PartialEq)]
pub(crate) struct Batch {
    /// The number of seeds that violate a property or are undecided.
    pub(crate) failures: u64,
    /// The number of seeds for which a checker couldn't decide whether a property holds.
    pub(crate) undecided: u64,
    pub(crate) simulated: f64,
    pub(crate) wall: f64,
    /// The first seed that violates a property, and the property.
    pub(crate) first: Option<(u64, String)>,
    /// The first undecided seed, and the property with the prefix [`UNDECIDED`].
    first_undecided: Option<(u64, String)>,
}

/// The prefix of properties that the simulation could not decide.
const UNDECIDED: &str = "undecided: ";

fn batch(
    program: &Path,
    kind: Kind,
    from: u64,
    to: u64,
    seconds: u64,
    commit: &str,
) -> Result<Batch> {
    let twice = TWICE.to_string();
    let flags = [&["--twice", &twice], kind.flags()].concat();
    let text = run_seeds(Command::new(program), from, to, seconds, &flags)?;
    let batch = read(&text)?;
    for line in text.lines().filter(|line| line.starts_with("FAILED")) {
        println!("commit {commit} {line}");
        let flags = kind.flags().first().copied().unwrap_or_default();
        println!("  to print its trace: cargo xtask sim SEED {flags}");
    }
    let is_summary = |line: &&str| {
        ["catalogs ", "crowd: ", "locks: ", "snapshots: ", "datacenters: ", "overload: ", "cases: "]
            .iter()
            .any(|word| line.starts_with(word))
    };
    for line in text.lines().filter(is_summary) {
        println!("{line}");
    }
    println!(
        "seeds {from}..{to} at {commit}: {} failed, {:.0} simulated seconds in {:.1} s, {:.0} a second",
        batch.failures,
        batch.simulated,
        batch.wall,
        batch.simulated / batch.wall.max(0.001)
    );
    Ok(batch)
}

/// Runs seeds and returns the output of the simulation.
pub(crate) fn run_seeds(
    mut program: Command,
    from: u64,
    to: u64,
    seconds: u64,
    flags: &[&str],
) -> Result<String> {
    let out = program
        .args([from.to_string(), to.to_string()])
        .args(["--seconds", &seconds.to_string()])
        .args(flags)
        .stderr(Stdio::null())
        .output()
        .context("starting the simulation")?;
    String::from_utf8(out.stdout).context("reading the output of the simulation")
}

/// Parses the output of the simulation.
pub(crate) fn read(text: &str) -> Result<Batch> {
    let done = text
        .lines()
        .find_map(|line| line.strip_prefix("done "))
        .context("the simulation ended without its summary line")?;
    let mut batch = Batch::default();
    for pair in done.split(' ') {
        let Some((name, value)) = pair.split_once('=') else {
            continue;
        };
        match name {
            "failures" => batch.failures = value.parse()?,
            "simulated" => batch.simulated = value.parse()?,
            "wall" => batch.wall = value.parse()?,
            _ => {}
        }
    }
    let mut failures: Vec<(u64, String)> = text.lines().filter_map(failure).collect();
    failures.sort_unstable();
    let (undecided, broken): (Vec<_>, Vec<_>) =
        failures.into_iter().partition(|(_, property)| property.starts_with(UNDECIDED));
    batch.undecided = u64::try_from(undecided.len())?;
    batch.first_undecided = undecided.into_iter().next();
    batch.first = broken.into_iter().next();
    Ok(batch)
}

/// Parses `FAILED seed=7 property="what" …`.
fn failure(line: &str) -> Option<(u64, String)> {
    let rest = line.strip_prefix("FAILED seed=")?;
    let (seed, rest) = rest.split_once(' ')?;
    let property = rest.strip_prefix("property=\"")?.split('"').next()?;
    Some((seed.parse().ok()?, property.to_owned()))
}

/// Returns the current commit, with `+` if the sources have uncommitted changes.
fn commit() -> Result<String> {
    let git = |words: &[&str]| {
        let mut command = Command::new("git");
        command.args(words).current_dir(root());
        output(&mut command)
    };
    let commit = git(&["rev-parse", "--short=12", "HEAD"])?;
    let changed = git(&[
        "status",
        "--porcelain",
        "--untracked-files=no",
        "--",
        "crates",
        "tests/sim/src",
        "stand-ins",
        "Cargo.lock",
    ])?;
    let mark = if changed.trim().is_empty() { "" } else { "+" };
    Ok(format!("{}{mark}", commit.trim()))
}

const HEADING: &str = "# commit (+ if the tree was changed) | first seed | behind the last | failed | simulated s | real s\n";

fn record(ledger: &Path, commit: &str, from: u64, to: u64, batch: &Batch) -> Result<()> {
    let is_new = !ledger.exists();
    let mut file = std::fs::OpenOptions::new()
        .create(true)
        .append(true)
        .open(ledger)
        .with_context(|| format!("opening {}", ledger.display()))?;
    let heading = if is_new { HEADING } else { "" };
    let firsts = batch.first.iter().chain(&batch.first_undecided);
    let firsts: Vec<String> =
        firsts.map(|(seed, property)| format!("seed {seed}: {property}")).collect();
    let failed = if firsts.is_empty() {
        batch.failures.to_string()
    } else {
        format!("{} ({})", batch.failures, firsts.join(", "))
    };
    writeln!(
        file,
        "{heading}{commit} | {from} | {to} | {failed} | {:.0} | {:.0}",
        batch.simulated, batch.wall
    )
    .with_context(|| format!("writing {}", ledger.display()))
}

/// Returns the seed after the last recorded one.
fn next_seed(ledger: &str) -> u64 {
    let ends = ledger
        .lines()
        .filter(|line| !line.starts_with('#'))
        .filter_map(|line| line.split(" | ").nth(2)?.trim().parse().ok());
    ends.max().unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_run_continues_after_the_ledger() {
        assert_eq!(next_seed(""), 0);
        let ledger = format!(
            "{HEADING}abc | 0 | 200 | 0 | 26000 | 60\nabd+ | 200 | 250 | 1 (seed 204: x) | 9 | 9\n"
        );
        assert_eq!(next_seed(&ledger), 250);
    }

    #[test]
    fn the_output_of_the_simulation_is_parsed() {
        let text = "FAILED seed=9 property=\"a b\" hash=1 what\n  more\nFAILED seed=4 property=\"c\" x\ndone seeds=3 failures=2 simulated=398 wall=2.4\n";
        let batch = read(text).unwrap();
        assert_eq!((batch.failures, batch.simulated), (2, 398.0));
        assert_eq!(batch.first, Some((4, "c".to_owned())));
        assert!(read("").is_err());
    }

    #[test]
    fn undecided_seeds_fail_but_violate_no_property() {
        let text = "FAILED seed=3 property=\"undecided: a\" x\ndone seeds=5 failures=1 simulated=5 wall=1\n";
        let batch = read(text).unwrap();
        assert_eq!((batch.failures, batch.undecided), (1, 1));
        assert_eq!(batch.first, None);
        assert_eq!(batch.first_undecided, Some((3, "undecided: a".to_owned())));
    }
}
