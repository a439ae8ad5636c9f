//! The cost of an idle agent: start, private memory, size of the binary.

use anyhow::{Context, Result};

use super::Setup;
use super::table::Measure;

pub(super) fn idle(setup: &Setup) -> Result<Vec<Measure>> {
    let agent = setup.agent()?;
    agent.settle()?;
    // The `dist` profile strips symbols.
    let binary = std::fs::metadata(&setup.program).context("size of the program")?.len();
    Ok(vec![
        Measure::at_most(
            "start to first accepted write, empty data folder",
            "ms",
            agent.ready_after.as_secs_f64() * 1e3,
            100.0,
        ),
        Measure::at_most("idle agent: private memory", "MB", agent.private_memory()? / 1e6, 4.0),
        Measure::at_most("binary, stripped", "MB", binary as f64 / 1e6, 20.0),
    ])
}
