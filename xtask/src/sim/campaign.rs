//! Runs seeds that have not run before, and records each batch in the ledger.

use std::path::PathBuf;

use anyhow::{Context, Result, ensure};
use tempfile::TempDir;

use super::ledger::{self, Ledger, Row, Total};
use super::{Batch, Kind, build, run_batch};
use crate::cargo::root;

/// The CPU time of a batch, which is the most that an interruption loses.
const BATCH_CPU_SECONDS: f64 = 90.0;

/// A built simulation, and the code that it was built from.
pub(super) struct Campaign {
    /// A copy, so that a build during the run doesn't replace it.
    program: PathBuf,
    _folder: TempDir,
    commit: String,
    code: String,
}

impl Campaign {
    /// Builds the simulation. No other binary is accepted, since nothing would show which code it has.
    pub(super) fn build() -> Result<Self> {
        let (commit, code) = (ledger::commit()?, ledger::code()?);
        let built = build(&root())?;
        ensure!(ledger::code()? == code, "the sources have changed during the build; try again");
        let folder = tempfile::tempdir_in(built.parent().context("the build directory")?)?;
        let program = folder.path().join("simulation");
        std::fs::copy(&built, &program).context("copying the simulation")?;
        Ok(Self { program, _folder: folder, commit, code })
    }

    /// Runs the next `count` seeds of a scenario.
    pub(super) fn run_next(&self, kind: Kind, count: u64) -> Result<Batch> {
        let first = Ledger::read()?.next_seed(kind);
        let batch = run_batch(&self.program, kind, first..first + count)?;
        let failed = batch.failed.iter().map(|(seed, property)| format!("{seed}: {property}"));
        Ledger::record(Row {
            scenario: kind.name().to_owned(),
            commit: self.commit.clone(),
            code: self.code.clone(),
            seconds: kind.seconds,
            seeds: first..first + count,
            simulated: batch.simulated,
            cpu: batch.cpu,
            failed: failed.collect(),
        })?;
        Ok(batch)
    }

    /// Runs batches until the ledger has this much CPU time for each scenario. The one that has the least goes next.
    pub(super) fn run_until(&self, kinds: &[Kind], cpu_minutes: u64) -> Result<()> {
        let goal = (cpu_minutes * 60) as f64;
        let threads = u64::try_from(std::thread::available_parallelism()?.get())?;
        let mut remaining = kinds.to_vec();
        loop {
            let ledger = Ledger::read()?;
            let totals = remaining.iter().map(|kind| (*kind, ledger.total(*kind, &self.code)));
            let owed = Vec::from_iter(totals.filter(|(_, total)| total.cpu < goal));
            let Some((kind, total)) = owed.iter().min_by(|a, b| a.1.cpu.total_cmp(&b.1.cpu)) else {
                return report(kinds, &self.code, cpu_minutes);
            };
            let seconds: f64 = owed.iter().map(|(_, total)| goal - total.cpu).sum();
            println!("== {}; {:.0} CPU minutes are owed in all", kind.name(), seconds / 60.0);
            if let Err(error) = self.run_next(*kind, batch_size(total, goal, threads)) {
                // A seed that aborts the program must not cost the other scenarios their night.
                println!("giving up on {}: {error:#}", kind.name());
                remaining.retain(|other| other != kind);
            }
        }
    }
}

/// Returns the number of seeds of the next batch, from the cost of earlier ones. Each thread gets an equal share.
#[allow(clippy::cast_possible_truncation, reason = "an estimate of a small number")]
fn batch_size(so_far: &Total, goal: f64, threads: u64) -> u64 {
    let seconds = BATCH_CPU_SECONDS.min(goal - so_far.cpu);
    let seeds = (seconds * so_far.seeds as f64 / so_far.cpu.max(0.1)).ceil() as u64;
    // The first few seeds say little about the cost of the others.
    seeds.min(so_far.seeds * 10).max(1).next_multiple_of(threads)
}

/// Prints what the ledger has for this code. Fails if a seed has failed, or if a scenario has less than `cpu_minutes`.
pub(super) fn report(kinds: &[Kind], code: &str, cpu_minutes: u64) -> Result<()> {
    let ledger = Ledger::read()?;
    let (mut all_owed, mut failures) = (0.0, 0);
    println!("\ncode {code}\nscenario         seeds  CPU minutes   owed  failed");
    for kind in kinds {
        let Total { seeds, cpu, failed } = ledger.total(*kind, code);
        let (name, minutes) = (kind.name(), cpu / 60.0);
        let owed = (cpu_minutes as f64 - minutes).max(0.0);
        println!("{name:<14} {seeds:>7} {minutes:>12.1} {owed:>6.1} {:>7}", failed.len());
        failed.iter().for_each(|failure| println!("  seed {failure}"));
        all_owed += owed;
        failures += failed.len();
    }
    ensure!(
        failures == 0 && all_owed <= 0.0,
        "{failures} seeds have failed, and {all_owed:.1} CPU minutes are owed"
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn batches_grow_to_their_time_and_end_at_the_goal() {
        for (seeds, cpu, expected) in [
            (0, 0.0, 2),
            (2, 0.5, 20),
            (400, 100.0, 360),
            (10_760, 2690.0, 40),
            // One seed takes longer than a batch.
            (2, 400.0, 2),
        ] {
            let so_far = Total { seeds, cpu, failed: Vec::new() };
            assert_eq!(batch_size(&so_far, 2700.0, 2), expected, "{so_far:?}");
        }
    }
}
