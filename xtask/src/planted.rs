//! The command `planted`: applies deliberate bugs and checks that the simulation or a test catches each of them.
//!
//! Each bug is a patch in [`FOLDER`] with a heading of two lines: what it breaks, and within how many seeds the simulation
//! must catch it, as in `caught within 40 seeds`. If another kind of simulation than [`Kind::Keys`] catches it, the line
//! ends with `of agents`, `of locks`, `of backups`, `of datacenters`, `of overload`, `of operators` or `of crowds`.
//! If a unit test catches it instead, the line is `caught by test NAME of CRATE`.
//! A patch is applied to a copy of the tree with its own build directory, so that the next one builds quickly.

use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, bail, ensure};

use crate::arguments::{Arguments, parse_number, unknown_name};
use crate::cargo::{cargo, output, root};
use crate::sim::{self, Kind};
use crate::steps::Steps;

const FOLDER: &str = "tests/sim/planted";

/// The least and the most seeds after which the results are checked. Batches grow, since most bugs show in the first seeds.
const BATCH_MIN: u64 = 2;
const BATCH_MAX: u64 = 20;

/// A deliberate bug.
struct Planted {
    name: String,
    patch: PathBuf,
    /// The first file that the patch changes.
    file: String,
    detector: Detector,
}

/// What must catch a bug.
#[derive(Debug, PartialEq, Eq)]
enum Detector {
    /// A kind of simulation, within this number of seeds.
    Simulation { kind: Kind, seeds: u64 },
    /// A unit test of a package's library.
    Test { name: String, package: String },
}

/// Applies the named bugs, or all, one after the other.
pub(crate) fn planted(mut arguments: Arguments) -> Result<()> {
    let seeds = arguments.number("--seeds")?;
    let named = arguments.operands()?;
    let all = list()?;
    let known: Vec<&str> = all.iter().map(|planted| planted.name.as_str()).collect();
    if let Some(name) = named.iter().find(|name| !known.contains(&name.as_str())) {
        return Err(unknown_name(name, &known));
    }
    let tree = Tree::prepare()?;
    let mut steps = Steps::default();
    for planted in &all {
        if named.is_empty() || named.contains(&planted.name) {
            steps.run(&planted.name, || match &planted.detector {
                Detector::Simulation { kind, seeds: within } => {
                    catch_by_simulation(&tree, &planted.patch, *kind, seeds.unwrap_or(*within))
                }
                Detector::Test { name, package } => {
                    catch_by_test(&tree, &planted.patch, name, package)
                }
            });
        }
    }
    steps.finish()
}

/// Reads all bugs, sorted by file, so that consecutive builds differ in few crates.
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
        let file =
            text.lines().find_map(|line| line.strip_prefix("--- ")).unwrap_or_default().to_owned();
        all.push(Planted { name: name.into_owned(), patch, file, detector });
    }
    all.sort_by(|a, b| (&a.file, &a.name).cmp(&(&b.file, &b.name)));
    Ok(all)
}

/// Parses the heading of a patch.
fn detector_of(patch: &str) -> Result<Detector> {
    let mut heading = patch.lines().take_while(|line| !line.starts_with("--- "));
    let Some(test) = heading.find_map(|line| line.trim().strip_prefix("caught by test ")) else {
        return seeds_of(patch).map(|(seeds, kind)| Detector::Simulation { kind, seeds });
    };
    let (name, package) =
        test.split_once(" of ").context("expected `caught by test NAME of CRATE`")?;
    Ok(Detector::Test { name: name.to_owned(), package: package.to_owned() })
}

/// Parses the line `caught within N seeds`, with an optional `of KIND`, in the heading of a patch.
fn seeds_of(patch: &str) -> Result<(u64, Kind)> {
    let heading = patch.lines().take_while(|line| !line.starts_with("--- "));
    let within =
        heading.filter_map(|line| line.trim().strip_prefix("caught within ")).find_map(|rest| {
            match rest.strip_suffix(" seeds") {
                Some(number) => Some((number, Kind::Keys)),
                None => match rest.split_once(" seeds of ")? {
                    (number, "agents") => Some((number, Kind::Agents)),
                    (number, "locks") => Some((number, Kind::Locks)),
                    (number, "backups") => Some((number, Kind::Backups)),
                    (number, "datacenters") => Some((number, Kind::Datacenters)),
                    (number, "overload") => Some((number, Kind::Overload)),
                    (number, "operators") => Some((number, Kind::Operator)),
                    (number, "crowds") => Some((number, Kind::Crowd)),
                    _ => None,
                },
            }
        });
    let (number, kind) = within.context("a line such as `caught within 100 seeds` is missing")?;
    Ok((parse_number(number)?, kind))
}

/// A copy of the source tree, to which bugs are applied.
struct Tree {
    folder: PathBuf,
}

impl Tree {
    /// Updates the copy from the source tree, uncommitted changes included. Unchanged files keep their modification time, so
    /// that cargo doesn't rebuild them.
    fn prepare() -> Result<Self> {
        let folder = root().join("target/planted");
        let mut listing = Command::new("git");
        listing
            .args(["ls-files", "-z", "--cached", "--others", "--exclude-standard"])
            .current_dir(root());
        let files = output(&mut listing)?;
        let wanted: std::collections::BTreeSet<&str> =
            files.split('\0').filter(|file| !file.is_empty()).collect();
        for file in &wanted {
            let from = root().join(file);
            // Files that are deleted but not committed are skipped.
            if from.is_file() {
                copy_if_changed(&from, &folder.join(file))?;
            }
        }
        remove_stale(&folder, &folder, &wanted)?;
        Ok(Self { folder })
    }

    fn patch(&self, patch: &Path, flags: &[&str]) -> Result<()> {
        let text = std::fs::read(patch).with_context(|| format!("reading {}", patch.display()))?;
        let mut child = Command::new("git")
            // The copy is inside of the source tree, which git would otherwise patch.
            .env("GIT_CEILING_DIRECTORIES", root().join("target"))
            .args(["apply", "--whitespace=nowarn"])
            .args(flags)
            .arg("-")
            .current_dir(&self.folder)
            .stdin(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .context("starting git")?;
        child
            .stdin
            .take()
            .context("opening git's standard input")?
            .write_all(&text)
            .context("writing the patch to git")?;
        let done = child.wait_with_output().context("waiting for git")?;
        ensure!(
            done.status.success(),
            "the patch doesn't apply: {}",
            String::from_utf8_lossy(&done.stderr).trim()
        );
        Ok(())
    }
}

fn copy_if_changed(from: &Path, to: &Path) -> Result<()> {
    let content = std::fs::read(from).with_context(|| format!("reading {}", from.display()))?;
    if std::fs::read(to).is_ok_and(|there| there == content) {
        return Ok(());
    }
    if let Some(parent) = to.parent() {
        std::fs::create_dir_all(parent)
            .with_context(|| format!("creating {}", parent.display()))?;
    }
    std::fs::write(to, content).with_context(|| format!("writing {}", to.display()))
}

/// Removes files from the copy that are not in the source tree.
fn remove_stale(
    top: &Path,
    folder: &Path,
    wanted: &std::collections::BTreeSet<&str>,
) -> Result<()> {
    for entry in
        std::fs::read_dir(folder).with_context(|| format!("reading {}", folder.display()))?
    {
        let path = entry?.path();
        let name = path.strip_prefix(top).unwrap_or(&path).to_string_lossy();
        if name == "target" {
            continue;
        }
        if path.is_dir() {
            remove_stale(top, &path, wanted)?;
        } else if !wanted.contains(&*name) {
            std::fs::remove_file(&path).with_context(|| format!("removing {}", path.display()))?;
        }
    }
    Ok(())
}

/// Applies a bug and runs seeds until one catches it.
fn catch_by_simulation(tree: &Tree, patch: &Path, kind: Kind, seeds: u64) -> Result<()> {
    tree.patch(patch, &[])?;
    let caught = sim::build(&tree.folder).and_then(|program| first_failure(&program, kind, seeds));
    tree.patch(patch, &["--reverse"])?;
    match caught? {
        Some((seed, property)) => {
            println!("caught by seed {seed}: {property}");
            Ok(())
        }
        None => bail!("not caught within {seeds} seeds"),
    }
}

fn first_failure(program: &Path, kind: Kind, seeds: u64) -> Result<Option<(u64, String)>> {
    let mut from = 0;
    while from < seeds {
        let to = seeds.min(from + (from / 2).clamp(BATCH_MIN, BATCH_MAX));
        let text = sim::run_seeds(program, from, to, kind.seconds(), kind.flags())?;
        if let Some(first) = sim::read(&text)?.first {
            return Ok(Some(first));
        }
        from = to;
    }
    Ok(None)
}

/// Checks that a test passes without a bug and fails with it.
fn catch_by_test(tree: &Tree, patch: &Path, name: &str, package: &str) -> Result<()> {
    ensure!(test_passes(tree, name, package)?, "test {name} fails without the bug");
    tree.patch(patch, &[])?;
    let passes = test_passes(tree, name, package);
    tree.patch(patch, &["--reverse"])?;
    ensure!(!passes?, "not caught by test {name}");
    println!("caught by test {name}");
    Ok(())
}

/// Builds and runs one unit test in the copy.
fn test_passes(tree: &Tree, name: &str, package: &str) -> Result<bool> {
    let done = cargo(&["test", "--quiet", "-p", package, "--lib", "--", "--color=never", name])
        .current_dir(&tree.folder)
        .env("CARGO_TARGET_DIR", tree.folder.join("target"))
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
        assert_eq!(seeds_of(patch).unwrap(), (40, Kind::Keys));
        let patch = patch.replace("seeds", "seeds of agents");
        assert_eq!(seeds_of(&patch).unwrap(), (40, Kind::Agents));
        assert!(seeds_of("--- a/x\ncaught within 40 seeds\n").is_err());
    }

    #[test]
    fn the_heading_may_name_a_test() {
        let test = Detector::Test { name: "votes".to_owned(), package: "consensus".to_owned() };
        assert_eq!(detector_of("A bug.\ncaught by test votes of consensus\n").unwrap(), test);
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
    fn every_planted_bug_has_a_heading_and_applies() {
        for planted in list().unwrap() {
            let mut check = Command::new("git");
            check.args(["apply", "--check"]).arg(&planted.patch);
            check.current_dir(root());
            // Checked here because `cargo xtask planted` takes an hour.
            output(&mut check).unwrap_or_else(|error| panic!("{}: {error:#}", planted.name));
        }
    }
}
