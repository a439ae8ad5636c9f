//! The ledger: which seeds of each scenario were run on which code, and at what cost.
//!
//! New runs continue after the last seed of their scenario, so that no seed is repeated.

use std::collections::BTreeSet;
use std::fmt;
use std::io::Write as _;
use std::ops::Range;
use std::path::{MAIN_SEPARATOR, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, bail, ensure};

use super::Kind;
use crate::cargo::{cargo, output, root};

const FILE: &str = "tests/sim/ledger.txt";

const HEADING: &str = "# scenario | first commit | code | seconds of a seed | first seed | behind the last | simulated s | CPU s | failed";

/// The first seed of each scenario. Lower ones are those of CI, of planted bugs and of earlier ledgers, which ended at 24,000.
const FIRST_SEED: u64 = 2_000_000;

/// The files that the simulation is built from besides its [crates](linked_crates), as Git's pathspecs.
const SOURCES: &[&str] = &[
    ".cargo",
    "Cargo.lock",
    "Cargo.toml",
    "rust-toolchain.toml",
    "tests/sim/Cargo.toml",
    "tests/sim/src",
    ":!*.md",
    ":!crates/*/tests/it/*",
];

/// Consecutive seeds of one scenario on one code.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Row {
    pub(super) scenario: String,
    /// The commit that was checked out when the first of these seeds ran.
    pub(super) commit: String,
    /// The [hash of the sources](code).
    pub(super) code: String,
    /// The simulated length of each seed.
    pub(super) seconds: u64,
    pub(super) seeds: Range<u64>,
    pub(super) simulated: f64,
    pub(super) cpu: f64,
    /// The seeds that have failed, each with its property.
    pub(super) failed: Vec<String>,
}

impl Row {
    fn parse(line: &str) -> Result<Self> {
        let columns = Vec::from_iter(line.splitn(9, " | "));
        let [scenario, commit, code, seconds, first, end, simulated, cpu, failed] = columns[..]
        else {
            bail!("expected nine columns");
        };
        Ok(Self {
            scenario: scenario.to_owned(),
            commit: commit.to_owned(),
            code: code.to_owned(),
            seconds: seconds.parse()?,
            seeds: first.parse()?..end.parse()?,
            simulated: simulated.parse()?,
            cpu: cpu.parse()?,
            failed: failed.split("; ").filter(|it| *it != "none").map(str::to_owned).collect(),
        })
    }

    fn is_continued_by(&self, next: &Self) -> bool {
        (&self.scenario, &self.code, self.seconds, self.seeds.end)
            == (&next.scenario, &next.code, next.seconds, next.seeds.start)
    }
}

impl fmt::Display for Row {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { scenario, commit, code, seconds, seeds, simulated, cpu, failed } = self;
        let (first, end) = (seeds.start, seeds.end);
        let failed = if failed.is_empty() { "none".to_owned() } else { failed.join("; ") };
        write!(
            f,
            "{scenario} | {commit} | {code} | {seconds} | {first} | {end} | {simulated:.0} | {cpu:.1} | {failed}"
        )
    }
}

/// The sum of some rows.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Total {
    pub(super) seeds: u64,
    pub(super) cpu: f64,
    pub(super) failed: Vec<String>,
}

#[derive(Debug, Default, PartialEq)]
pub(super) struct Ledger {
    rows: Vec<Row>,
}

impl Ledger {
    pub(super) fn read() -> Result<Self> {
        let text = std::fs::read_to_string(path()).with_context(|| format!("reading {FILE}"))?;
        Self::parse(&text)
    }

    fn parse(text: &str) -> Result<Self> {
        let lines = text.lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
        let rows = lines.map(|line| Row::parse(line).with_context(|| format!("{FILE}: {line}")));
        Ok(Self { rows: rows.collect::<Result<_>>()? })
    }

    /// Adds a row to the file, which is replaced in one step so that an interruption can't damage it.
    pub(super) fn record(row: Row) -> Result<()> {
        let mut ledger = Self::read()?;
        ledger.add(row);
        let new = path().with_extension("new");
        std::fs::write(&new, ledger.to_string())
            .and_then(|()| std::fs::rename(&new, path()))
            .with_context(|| format!("writing {FILE}"))
    }

    /// Extends the row that `new` continues, so that a long run takes one row for each scenario.
    fn add(&mut self, new: Row) {
        match self.rows.iter_mut().find(|row| row.is_continued_by(&new)) {
            Some(row) => {
                row.seeds.end = new.seeds.end;
                row.simulated += new.simulated;
                row.cpu += new.cpu;
                row.failed.extend(new.failed);
            }
            None => self.rows.push(new),
        }
    }

    /// Returns the first seed that has not run, on any code.
    pub(super) fn next_seed(&self, kind: Kind) -> u64 {
        let rows = self.rows.iter().filter(|row| row.scenario == kind.name());
        rows.map(|row| row.seeds.end).fold(FIRST_SEED, u64::max)
    }

    /// Sums what a scenario has run on this code, at the length that `kind` has.
    pub(super) fn total(&self, kind: Kind, code: &str) -> Total {
        let counts = |row: &&Row| {
            row.scenario == kind.name() && row.code == code && row.seconds == kind.seconds
        };
        let mut total = Total::default();
        for row in self.rows.iter().filter(counts) {
            total.seeds += row.seeds.end - row.seeds.start;
            total.cpu += row.cpu;
            total.failed.extend_from_slice(&row.failed);
        }
        total
    }
}

impl fmt::Display for Ledger {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{HEADING}")?;
        self.rows.iter().try_for_each(|row| writeln!(f, "{row}"))
    }
}

fn path() -> PathBuf {
    root().join(FILE)
}

fn git(words: &[&str]) -> Result<String> {
    output(Command::new("git").args(words).current_dir(root()))
}

/// Returns the first twelve digits of the current commit.
pub(super) fn commit() -> Result<String> {
    Ok(git(&["rev-parse", "HEAD"])?.chars().take(12).collect())
}

/// Returns the folders of this repository's crates that the simulation depends on, directly or not.
fn linked_crates() -> Result<BTreeSet<String>> {
    let mut tree = cargo(&["tree", "--locked", "--package=simulation", "--edges=normal,build"]);
    let tree = output(tree.args(["--prefix=none", "--color=never"]))?;
    let inside = format!("({}{MAIN_SEPARATOR}", root().display());
    // The first line is the simulation itself, whose folder also holds the ledger.
    let folders =
        tree.lines().skip(1).filter_map(|line| line.split_once(&inside)?.1.split_once(')'));
    let folders = BTreeSet::from_iter(folders.map(|(folder, _)| folder.to_owned()));
    ensure!(!folders.is_empty(), "cargo tree names no crate in {}", root().display());
    Ok(folders)
}

/// Returns a hash of the simulation's sources as they are on the disk. Unlike a commit, it survives a rebase and a change of
/// documents.
pub(super) fn code() -> Result<String> {
    let crates = linked_crates()?;
    let mut listing = vec!["ls-files", "-z", "--cached", "--others", "--exclude-standard", "--"];
    listing.extend(crates.iter().map(String::as_str).chain(SOURCES.iter().copied()));
    let listing = git(&listing)?;
    // Git lists new files before the others, and still lists those that were deleted.
    let mut names = Vec::from_iter(listing.split('\0').filter(|name| root().join(name).is_file()));
    names.sort_unstable();
    let mut all = tempfile::NamedTempFile::new()?;
    for name in names {
        let content =
            std::fs::read(root().join(name)).with_context(|| format!("reading {name}"))?;
        all.write_all(format!("{name} {}\n", content.len()).as_bytes())?;
        all.write_all(&content)?;
    }
    let hash = git(&["hash-object", "--no-filters", &all.path().to_string_lossy()])?;
    Ok(hash.chars().take(12).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    const ROWS: &str = "\
keys | c1 | old | 120 | 2000000 | 2000100 | 12000 | 50.0 | none
locks | c2 | new | 120 | 2000000 | 2000900 | 9000 | 70.0 | none
keys | c2 | new | 30 | 2000100 | 2000150 | 1500 | 9.0 | none
keys | c2 | new | 120 | 2000150 | 2000160 | 1200 | 5.5 | 2000151: a; 2000152: undecided: b
";

    #[test]
    fn a_run_continues_after_all_seeds_of_its_scenario() {
        assert_eq!(Ledger::default().next_seed(Kind::KEYS), FIRST_SEED);
        assert_eq!(Ledger::parse(ROWS).unwrap().next_seed(Kind::KEYS), 2_000_160);
    }

    #[test]
    fn the_code_has_the_crates_that_the_simulation_links() {
        let crates = linked_crates().unwrap();
        let has = |folder: &str| crates.iter().any(|it| std::path::Path::new(it) == folder);
        // The journal is linked only through other crates.
        assert!(has("crates/cluster/server") && has("crates/cluster/journal"), "{crates:?}");
        assert!(!has("crates/consul") && !has("tests/sim"), "{crates:?}");
    }

    #[test]
    fn only_the_same_code_and_length_count() {
        let failed = vec!["2000151: a".to_owned(), "2000152: undecided: b".to_owned()];
        let total = Ledger::parse(ROWS).unwrap().total(Kind::KEYS, "new");
        assert_eq!(total, Total { seeds: 10, cpu: 5.5, failed });
    }

    #[test]
    fn a_batch_extends_the_row_that_it_continues() {
        let mut ledger = Ledger::parse(ROWS).unwrap();
        let row = |line: &str| Row::parse(line).unwrap();
        ledger.add(row("locks | c3 | new | 120 | 2000900 | 2000950 | 500 | 4.0 | 2000901: c"));
        let other_code = "locks | c4 | newer | 120 | 2000950 | 2000960 | 100 | 1.0 | none";
        ledger.add(row(other_code));
        let rows =
            ROWS.replace("2000900 | 9000 | 70.0 | none", "2000950 | 9500 | 74.0 | 2000901: c");
        assert_eq!(ledger.to_string(), format!("{HEADING}\n{rows}{other_code}\n"));
    }

    #[test]
    fn the_ledger_names_only_known_scenarios() {
        for row in Ledger::read().unwrap().rows {
            assert!(Kind::ALL.iter().any(|kind| kind.name() == row.scenario), "{row}");
        }
    }
}
