//! The command `sim`: builds the simulation of whole clusters, and runs seeds on all cores.

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::SystemTime;

use anyhow::{Context, Result, bail, ensure};

use crate::arguments::{Arguments, UsageError, parse_number};
use crate::cargo::{cargo, output, root, run};
use crate::steps::Steps;

/// A scenario of the simulation. `docs/internals/testing.md` describes each.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Kind {
    /// The flags of the simulation. The first is also that of this command.
    flags: &'static [&'static str],
    /// Its name in the heading of a planted bug.
    pub(crate) plural: &'static str,
    /// The number of fixed seeds in CI. They are few, since CI doesn't optimize the simulation.
    ci_seeds: u64,
    /// The simulated seconds per seed.
    seconds: u64,
}

impl Kind {
    /// Clusters with clients that write keys.
    pub(crate) const KEYS: Self = Self::new(&[], "keys", 3, 120);

    /// Large clusters, in which delays are measured.
    const CROWD: Self = Self::new(&["--crowd", "200"], "crowds", 0, 120);

    pub(crate) const ALL: [Self; 15] = [
        Self::KEYS,
        Self::new(&["--agents"], "agents", 1, 120),
        Self::new(&["--locks"], "locks", 2, 120),
        // Snapshots and failovers between snapshot agents take longer than anything else.
        Self::new(&["--backups"], "backups", 1, 400),
        Self::new(&["--datacenters"], "datacenters", 1, 120),
        Self::new(&["--overload"], "overload", 1, 30),
        Self::new(&["--operator"], "operators", 2, 60),
        Self::new(&["--history"], "history", 1, 30),
        Self::new(&["--restores"], "restores", 2, 40),
        Self::new(&["--capacity"], "floods", 1, 30),
        Self::new(&["--subscriptions"], "subscriptions", 3, 20),
        Self::new(&["--year"], "years", 1, 52),
        Self::new(&["--liveness"], "liveness", 3, 30),
        Self::new(&["--unattended"], "unattended", 10, 500),
        Self::CROWD,
    ];

    const fn new(
        flags: &'static [&'static str],
        plural: &'static str,
        ci_seeds: u64,
        seconds: u64,
    ) -> Self {
        Self { flags, plural, ci_seeds, seconds }
    }

    /// Returns its name in reports.
    fn name(self) -> &'static str {
        self.flags.first().map_or("keys", |flag| &flag[2..])
    }

    /// Adds the arguments that make the simulation run these seeds.
    pub(crate) fn select(self, seeds: Range<u64>, simulation: &mut Command) -> &mut Command {
        simulation.args([seeds.start.to_string(), seeds.end.to_string()]);
        simulation.args(["--seconds", &self.seconds.to_string()]).args(self.flags)
    }

    /// Returns the command that prints the traces of these seeds.
    fn replay_command(self, seeds: impl Iterator<Item = u64>) -> String {
        let mut words = vec!["cargo xtask sim".to_owned()];
        words.extend(self.flags.first().map(|flag| (*flag).to_owned()));
        if !Self::ALL.contains(&self) {
            words.push(format!("--seconds {}", self.seconds));
        }
        words.extend(seeds.map(|seed| seed.to_string()));
        words.join(" ")
    }
}

/// One seed in this many is run twice, to check that it is deterministic.
const TWICE: &str = "50";

/// The default CPU time of one scenario.
const CPU_MINUTES: u64 = 6;

/// The default CPU time of all scenarios together, which is that of the run before a release.
const ALL_CPU_MINUTES: u64 = 45 * Kind::ALL.len() as u64;

/// The number of seeds of each scenario that CI derives from the commit.
const COMMIT_SEEDS: u64 = 1;

/// The lowest of those seeds, far from the fixed ones.
const COMMIT_SEEDS_START: u64 = 1_000_000_000_000;

/// Runs the simulation with the given seeds and their traces, or with new seeds.
pub(crate) fn sim(mut arguments: Arguments) -> Result<()> {
    if arguments.switch("--ci") {
        let binary = arguments.path("--binary")?;
        arguments.expect_no_operands()?;
        return ci(&binary.map_or_else(|| build(&root()), Ok)?);
    }
    let cpu_minutes = arguments.number("--cpu-minutes")?;
    let from = arguments.number("--from")?;
    if arguments.switch("--all") {
        arguments.expect_no_operands()?;
        return search(
            &Kind::ALL,
            from,
            Budget::CpuMinutes(cpu_minutes.unwrap_or(ALL_CPU_MINUTES)),
        );
    }
    let count = arguments.number("--seeds")?;
    let (seconds, size) = (arguments.number("--seconds")?, arguments.number("--size")?);
    let is_named = |kind: &Kind| kind.flags.first().is_some_and(|flag| arguments.switch(flag));
    let default = Kind::ALL.into_iter().find(is_named).unwrap_or(Kind::KEYS);
    let kind = Kind { seconds: seconds.unwrap_or(default.seconds), ..default };
    let named = arguments.operands()?;
    match (&named[..], size, cpu_minutes, from, count) {
        ([], None, None, _, Some(count)) => search(&[kind], from, Budget::Seeds(count)),
        ([], None, minutes, _, None) => {
            search(&[kind], from, Budget::CpuMinutes(minutes.unwrap_or(CPU_MINUTES)))
        }
        ([], Some(size), None, _, _) if kind == Kind::CROWD => {
            sized_crowd(size, from.unwrap_or(0), count.unwrap_or(1))
        }
        (_, None, None, None, None) => replay(kind, &named),
        _ => Err(UsageError::new("these flags and seeds can't be combined").into()),
    }
}

/// What ends a search.
#[derive(Debug, Clone, Copy)]
enum Budget {
    /// This number of seeds of each scenario.
    Seeds(u64),
    /// This CPU time, of which each scenario gets an equal share.
    CpuMinutes(u64),
}

/// Runs consecutive seeds of some scenarios, and prints a line for each scenario.
fn search(kinds: &[Kind], from: Option<u64>, budget: Budget) -> Result<()> {
    // No scenario runs a seed in a millisecond, so a later search repeats none of these.
    let from = from.unwrap_or(u64::try_from(SystemTime::UNIX_EPOCH.elapsed()?.as_millis())?);
    let (seeds, cpu_seconds) = match budget {
        Budget::Seeds(count) => (from..from.saturating_add(count), u64::MAX),
        Budget::CpuMinutes(all) => (from..u64::MAX, all.saturating_mul(60) / kinds.len() as u64),
    };
    let commit = git(&["describe", "--always", "--dirty", "--exclude=*"])?;
    let built = build(&root())?;
    // A copy, so that a build during the run doesn't replace it.
    let folder = tempfile::tempdir_in(built.parent().context("the build directory")?)?;
    let program = folder.path().join("simulation");
    std::fs::copy(&built, &program).context("copying the simulation")?;
    println!("commit {commit}, seeds from {from}");
    let mut failed = Vec::new();
    for kind in kinds {
        // A seed that aborts the program must not cost the other scenarios their time.
        match run_batch(&program, *kind, seeds.clone(), cpu_seconds, kinds.len() == 1) {
            Ok(batch) if batch.failed.is_empty() => continue,
            Ok(_) => {}
            Err(error) => println!("{}: {error:#}", kind.name()),
        }
        failed.push(kind.name());
    }
    ensure!(failed.is_empty(), "these scenarios have failed: {}", failed.join(", "));
    Ok(())
}

fn git(words: &[&str]) -> Result<String> {
    Ok(output(Command::new("git").args(words).current_dir(root()))?.trim().to_owned())
}

/// Runs the fixed seeds of each scenario, and some that follow from the commit.
fn ci(program: &Path) -> Result<()> {
    let commit = git(&["rev-parse", "--short=12", "HEAD"])?;
    let own = seeds_of_commit(&commit)?;
    let mut steps = Steps::default();
    for kind in Kind::ALL.into_iter().filter(|kind| kind.ci_seeds > 0) {
        steps.run(kind.name(), || {
            let fixed = run_batch(program, kind, 0..kind.ci_seeds, u64::MAX, true)?;
            println!("the seeds of commit {commit}: {}", kind.replay_command(own.clone()));
            run_batch(program, kind, own.clone(), u64::MAX, true)?.check()?;
            fixed.check()
        });
    }
    steps.finish()
}

fn seeds_of_commit(commit: &str) -> Result<Range<u64>> {
    let number = u32::from_str_radix(commit.get(..8).unwrap_or_default(), 16)?;
    let first = COMMIT_SEEDS_START + u64::from(number) * COMMIT_SEEDS;
    Ok(first..first + COMMIT_SEEDS)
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
    let mut command = cargo(&["build", "--profile", "sim", "-p", "simulation", "--quiet"]);
    run(command.current_dir(tree))?;
    let folder = std::env::var_os("CARGO_TARGET_DIR")
        .filter(|_| tree == root())
        .map_or_else(|| tree.join("target"), PathBuf::from);
    Ok(folder.join("sim/simulation"))
}

/// Runs each seed twice with its trace, to check that it is deterministic.
fn replay(kind: Kind, seeds: &[String]) -> Result<()> {
    let program = build(&root())?;
    let mut steps = Steps::default();
    for word in seeds {
        let seed = parse_number(word)?;
        steps.run(&format!("seed {seed}"), || {
            let mut simulation = Command::new(&program);
            run(kind.select(seed..seed + 1, &mut simulation).args(["--trace", "--twice", "1"]))
        });
    }
    steps.finish()
}

/// The results of a batch of seeds.
#[derive(Debug)]
pub(crate) struct Batch {
    /// The seeds that violate a property or are undecided, in their order, each with the property.
    failed: Vec<(u64, String)>,
    /// The number of seeds that have run.
    seeds: f64,
    cpu: f64,
}

/// The prefix of properties that the simulation could not decide.
const UNDECIDED: &str = "undecided: ";

impl Batch {
    /// Parses the output of the simulation.
    pub(crate) fn parse(text: &str) -> Result<Self> {
        let done = text.lines().find_map(|line| line.strip_prefix("done "));
        let done = done.context("the simulation ended without its summary line")?;
        let number = |name: &str| -> Result<f64> {
            let value = done.split(' ').find_map(|pair| pair.strip_prefix(name));
            Ok(value.with_context(|| format!("the summary line has no {name}"))?.parse()?)
        };
        let mut failed = Vec::from_iter(text.lines().filter_map(failure));
        failed.sort_unstable();
        ensure!(failed.len() as f64 >= number("failures=")?, "a failure has no line in:\n{text}");
        Ok(Self { failed, seeds: number("seeds=")?, cpu: number("cpu=")? })
    }

    /// Returns the seeds that violate a property.
    pub(crate) fn violations(&self) -> impl Iterator<Item = &(u64, String)> {
        self.failed.iter().filter(|(_, property)| !property.starts_with(UNDECIDED))
    }

    /// Returns the line that reports it.
    fn line(&self, kind: Kind) -> String {
        let (name, seeds, minutes) = (kind.name(), self.seeds, self.cpu / 60.0);
        let failed = match self.failed.len() {
            0 => "none failed".to_owned(),
            count => {
                let replay = kind.replay_command(self.failed.iter().map(|(seed, _)| *seed));
                format!("{count} failed: {replay}")
            }
        };
        format!("{name:<13} {seeds:>6} seeds {minutes:>6.1} CPU minutes  {failed}")
    }

    fn check(&self) -> Result<()> {
        let violations = self.violations().count();
        let undecided = self.failed.len() - violations;
        ensure!(
            self.failed.is_empty(),
            "{violations} seeds violate a property, {undecided} are undecided"
        );
        Ok(())
    }
}

/// Runs seeds until they or the CPU time are used up. Prints their failures, their statistics if asked, and a line for all.
fn run_batch(
    program: &Path,
    kind: Kind,
    seeds: Range<u64>,
    cpu_seconds: u64,
    shows_statistics: bool,
) -> Result<Batch> {
    const STATISTICS: [&str; 8] = [
        "catalogs ",
        "crowd: ",
        "locks: ",
        "snapshots: ",
        "datacenters: ",
        "overload: ",
        "liveness: ",
        "cases: ",
    ];
    let mut simulation = Command::new(program);
    kind.select(seeds, &mut simulation);
    let text =
        output_of(simulation.args(["--twice", TWICE, "--cpu-seconds", &cpu_seconds.to_string()]))?;
    for line in text.lines() {
        let is_statistic = STATISTICS.iter().any(|start| line.starts_with(start));
        if failure(line).is_some() || shows_statistics && is_statistic {
            println!("{line}");
        }
    }
    let batch = Batch::parse(&text)?;
    println!("{}", batch.line(kind));
    Ok(batch)
}

/// Runs the simulation and returns its output, whether seeds fail or not.
pub(crate) fn output_of(simulation: &mut Command) -> Result<String> {
    let ended = simulation.stderr(Stdio::null()).output().context("starting the simulation")?;
    String::from_utf8(ended.stdout).context("reading the output of the simulation")
}

/// Parses `FAILED seed=7 property="what" …`.
fn failure(line: &str) -> Option<(u64, String)> {
    let rest = line.strip_prefix("FAILED seed=")?;
    let (seed, rest) = rest.split_once(' ')?;
    let property = rest.strip_prefix("property=\"")?.split('"').next()?;
    Some((seed.parse().ok()?, property.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_output_of_the_simulation_is_parsed() {
        let text = "FAILED seed=9 property=\"a b\" hash=1 what\n  more\nFAILED seed=4 property=\"c\" x\ndone seeds=3 failures=2 simulated=398 wall=2.4 cpu=90.0\n";
        let batch = Batch::parse(text).unwrap();
        assert_eq!(batch.failed, [(4, "c".to_owned()), (9, "a b".to_owned())]);
        let line =
            "agents             3 seeds    1.5 CPU minutes  2 failed: cargo xtask sim --agents 4 9";
        assert_eq!(batch.line(Kind::ALL[1]), line);
        Batch::parse("").unwrap_err();
        Batch::parse(&text.replace("failures=2", "failures=3")).unwrap_err();
    }

    #[test]
    fn undecided_seeds_fail_but_violate_no_property() {
        let text = "FAILED seed=3 property=\"undecided: a\" x\ndone seeds=5 failures=1 simulated=5 cpu=1\n";
        let batch = Batch::parse(text).unwrap();
        assert_eq!(batch.violations().count(), 0);
        batch.check().unwrap_err();
    }

    #[test]
    fn a_commit_has_seeds_of_its_own_and_a_command_for_them() {
        let seeds = seeds_of_commit("00000010ffff").unwrap();
        let command = Kind::ALL[1].replay_command(seeds);
        assert_eq!(command, "cargo xtask sim --agents 1000000000016");
        let short = Kind { seconds: 7, ..Kind::KEYS };
        assert_eq!(short.replay_command(5..6), "cargo xtask sim --seconds 7 5");
    }
}
