//! The command `planted`: applies deliberate bugs and checks that the simulation or a test catches each of them.
//!
//! Each bug is a patch in [`FOLDER`] with a heading of two lines: what it breaks, and within how many seeds the simulation
//! must catch it, as in `caught within 40 seeds`. If another kind of simulation than [`Kind::KEYS`] catches it, the line
//! ends with its name, as in `of agents`.
//! If a unit test catches it instead, the line is `caught by test NAME of CRATE`, and for a test in the crate's `tests/it`
//! it is `caught by integration test NAME of CRATE`.
//! All patches are merged into one copy of the tree, which is built once; see [`switches`].

mod switches;
mod tree;

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, bail, ensure};

use self::switches::VARIABLE;
use crate::arguments::{Arguments, parse_number, unknown_name};
use crate::cargo::{cargo, root};
use crate::sim::{self, Kind};
use crate::steps::Steps;

/// The value of [`VARIABLE`] that selects no bug.
const NO_BUG: &str = "";

const FOLDER: &str = "tests/sim/planted";

/// The least and the most seeds after which the results are checked. Batches grow, since most bugs show in the first seeds.
const BATCH_MIN: u64 = 2;
const BATCH_MAX: u64 = 20;

/// A deliberate bug.
struct Planted {
    name: String,
    patch: PathBuf,
    /// The files that the patch changes.
    files: Vec<String>,
    detector: Detector,
}

/// What must catch a bug.
#[derive(Debug, PartialEq, Eq)]
enum Detector {
    /// A kind of simulation, within this number of seeds.
    Simulation {
        kind: Kind,
        seeds: u64,
    },
    Test(Test),
}

/// One test of a package.
#[derive(Debug, PartialEq, Eq)]
struct Test {
    name: String,
    package: String,
    /// The flag of `cargo test` that selects its program.
    target: &'static str,
}

/// Activates the named bugs, or all, one after the other.
pub(crate) fn planted(mut arguments: Arguments) -> Result<()> {
    let seeds = arguments.number("--seeds")?;
    let named = arguments.operands()?;
    let all = list()?;
    let known: Vec<&str> = all.iter().map(|planted| planted.name.as_str()).collect();
    if let Some(name) = named.iter().find(|name| !known.contains(&name.as_str())) {
        return Err(unknown_name(name, &known));
    }
    let tree = tree::prepare(&all)?;
    let mut steps = Steps::default();
    for planted in &all {
        if named.is_empty() || named.contains(&planted.name) {
            steps.run(&planted.name, || match &planted.detector {
                Detector::Simulation { kind, seeds: within } => {
                    // Only the first call builds anything, and bugs that tests catch need no simulation.
                    let program = sim::build(&tree)?;
                    catch_by_simulation(&program, &planted.name, *kind, seeds.unwrap_or(*within))
                }
                Detector::Test(test) => catch_by_test(&tree, &planted.name, test),
            });
        }
    }
    steps.finish()
}

/// Reads all bugs, sorted by name.
fn list() -> Result<Vec<Planted>> {
    let folder = root().join(FOLDER);
    let mut all = Vec::new();
    for entry in
        std::fs::read_dir(&folder).with_context(|| format!("reading {}", folder.display()))?
    {
        let patch = entry?.path();
        if patch.extension().is_none_or(|ending| ending != "patch") {
            continue;
        }
        let text = std::fs::read_to_string(&patch)
            .with_context(|| format!("reading {}", patch.display()))?;
        let name = patch.file_stem().unwrap_or_default().to_string_lossy();
        let detector = detector_of(&text).with_context(|| format!("the heading of {name}"))?;
        let files = text.lines().filter_map(|line| line.strip_prefix("--- a/"));
        let files = files.map(str::to_owned).collect();
        all.push(Planted { name: name.into_owned(), patch, files, detector });
    }
    all.sort_by(|a, b| a.name.cmp(&b.name));
    Ok(all)
}

/// Parses the heading of a patch.
fn detector_of(patch: &str) -> Result<Detector> {
    let mut heading = patch.lines().take_while(|line| !line.starts_with("--- "));
    let named_test = heading.find_map(|line| {
        let unit = line.strip_prefix("caught by test ").zip(Some("--lib"));
        unit.or(line.strip_prefix("caught by integration test ").zip(Some("--test=it")))
    });
    let Some((test, target)) = named_test else {
        return seeds_of(patch).map(|(seeds, kind)| Detector::Simulation { kind, seeds });
    };
    let (name, package) =
        test.split_once(" of ").context("expected `caught by test NAME of CRATE`")?;
    Ok(Detector::Test(Test { name: name.to_owned(), package: package.to_owned(), target }))
}

/// Parses the line `caught within N seeds`, with an optional `of KIND`, in the heading of a patch.
fn seeds_of(patch: &str) -> Result<(u64, Kind)> {
    let heading = patch.lines().take_while(|line| !line.starts_with("--- "));
    let within =
        heading.filter_map(|line| line.trim().strip_prefix("caught within ")).find_map(|rest| {
            match rest.strip_suffix(" seeds") {
                Some(number) => Some((number, Kind::KEYS)),
                None => {
                    let (number, plural) = rest.split_once(" seeds of ")?;
                    Some((number, Kind::ALL.into_iter().find(|kind| kind.plural == plural)?))
                }
            }
        });
    let (number, kind) = within.context("a line such as `caught within 100 seeds` is missing")?;
    Ok((parse_number(number)?, kind))
}

/// Runs seeds with a bug until one catches it, and checks that this seed passes without the bug.
fn catch_by_simulation(program: &Path, bug: &str, kind: Kind, seeds: u64) -> Result<()> {
    let first_failure = |bug: &str, seeds: Range<u64>| -> Result<_> {
        let mut command = Command::new(program);
        command.env(VARIABLE, bug);
        let batch = sim::Batch::parse(&sim::output_of(kind.select(seeds, &mut command))?)?;
        Ok(batch.violations().next().cloned())
    };
    // The seed of the last run usually still catches the bug, and spares the search.
    let memo = program.with_file_name(format!("{bug}.seed"));
    let last = std::fs::read_to_string(&memo).ok().and_then(|text| text.parse::<u64>().ok());
    let last = last.filter(|seed| *seed < seeds).map(|seed| seed..seed + 1);
    for batch in last.into_iter().chain(batches(seeds)) {
        if let Some((seed, property)) = first_failure(bug, batch)? {
            let without = first_failure(NO_BUG, seed..seed + 1)?;
            ensure!(without.is_none(), "seed {seed} also fails without the bug");
            println!("caught by seed {seed}: {property}");
            return std::fs::write(&memo, seed.to_string()).context("saving the seed");
        }
    }
    bail!("not caught within {seeds} seeds")
}

/// Divides the first `seeds` seeds into growing batches.
fn batches(seeds: u64) -> impl Iterator<Item = Range<u64>> {
    let starting_at = move |from: u64| {
        (from < seeds).then(|| from..seeds.min(from + (from / 2).clamp(BATCH_MIN, BATCH_MAX)))
    };
    std::iter::successors(starting_at(0), move |batch| starting_at(batch.end))
}

/// Checks that a test passes without a bug and fails with it.
fn catch_by_test(tree: &Path, bug: &str, test: &Test) -> Result<()> {
    let name = &test.name;
    ensure!(test_passes(tree, NO_BUG, test)?, "test {name} fails without the bug");
    ensure!(!test_passes(tree, bug, test)?, "not caught by test {name}");
    println!("caught by test {name}");
    Ok(())
}

/// Builds and runs one test in the copy.
fn test_passes(tree: &Path, bug: &str, test: &Test) -> Result<bool> {
    let (name, package) = (test.name.as_str(), test.package.as_str());
    let done = cargo(&["test", "--quiet", "-p", package, test.target, "--", "--color=never", name])
        .current_dir(tree)
        .env("CARGO_TARGET_DIR", tree.join("target"))
        .env(VARIABLE, bug)
        .stderr(Stdio::inherit())
        .output()
        .context("starting cargo test")?;
    parse_test_result(&String::from_utf8_lossy(&done.stdout))
        .with_context(|| format!("running test {name} of {package}"))
}

/// Returns whether the only test of a run passed.
///
/// The exit status is not enough: cargo also fails on a compile error, and succeeds if no test matches.
fn parse_test_result(stdout: &str) -> Result<bool> {
    match stdout.lines().rev().find_map(|line| line.strip_prefix("test result: ")) {
        Some(summary) if summary.starts_with("ok. 1 passed; 0 failed;") => Ok(true),
        Some(summary) if summary.starts_with("FAILED. 0 passed; 1 failed;") => Ok(false),
        Some(summary) => bail!("the name must match exactly one test: {summary}"),
        None => bail!("the test didn't compile, or ended without a result"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_heading_has_the_number_of_seeds() {
        let patch = "A vote is not synced.\ncaught within 40 seeds\n\n--- a/x\n+++ b/x\n";
        assert_eq!(seeds_of(patch).unwrap(), (40, Kind::KEYS));
        let patch = patch.replace("seeds", "seeds of agents");
        assert_eq!(seeds_of(&patch).unwrap(), (40, Kind::ALL[1]));
        assert!(seeds_of("--- a/x\ncaught within 40 seeds\n").is_err());
    }

    #[test]
    fn the_heading_may_name_a_test() {
        for (words, target) in [("test", "--lib"), ("integration test", "--test=it")] {
            let test = Test { name: "votes".to_owned(), package: "consensus".to_owned(), target };
            let patch = format!("A bug.\ncaught by {words} votes of consensus\n");
            assert_eq!(detector_of(&patch).unwrap(), Detector::Test(test));
        }
        assert!(detector_of("A bug.\ncaught by test votes\n").is_err());
    }

    #[test]
    fn only_a_run_of_one_test_has_a_result() {
        for (stdout, passed) in [
            (".\ntest result: ok. 1 passed; 0 failed; 0 ignored\n\n", Some(true)),
            ("test result: FAILED. 0 passed; 1 failed; 0 ignored\n", Some(false)),
            ("test result: ok. 0 passed; 0 failed; 0 ignored\n", None),
            ("test result: FAILED. 1 passed; 1 failed; 0 ignored\n", None),
            // A compile error.
            ("", None),
        ] {
            assert_eq!(parse_test_result(stdout).ok(), passed, "{stdout}");
        }
    }

    #[test]
    fn every_planted_bug_has_a_heading_and_can_be_merged() {
        let all = list().unwrap();
        let merged = tree::merged_files(&all).unwrap();
        for planted in &all {
            let name = format!("{:?}", planted.name);
            assert!(merged.values().any(|text| text.contains(&name)), "{name} changes nothing");
        }
    }
}
