//! The web console in Chromium; `bench.js` and `bench-pages.js` in `tests/console` take the measurements.
//!
//! Typing is measured as CPU time of the page's main thread. A changed check is measured as wall time from the request
//! to the frame that shows it.
//!
//! Each page is measured with 5,000 instances and 50,000 keys: the wall time to its first rows with an empty cache, and
//! the bytes of a reload, which repeats all its requests.

use anyhow::{Context, Result};
use serde_json::Value;

use super::Setup;
use super::table::Measure;
use xtask::cargo::output;
use xtask::{install_packages, node};

/// The field of the script's result, and the name, unit and limit of its row.
type Target = (&'static str, &'static str, &'static str, f64);

const PAGE_TARGETS: &[Target] = &[
    ("slowest", "first rows of the slowest page, 5,000 instances and 50,000 keys", "ms", 1000.0),
    ("largest", "refresh of the largest page, 5,000 instances and 50,000 keys", "kB", 200.0),
];

const TARGETS: &[Target] = &[
    ("letter", "a letter typed over 10,000 services, main thread", "ms", 50.0),
    ("update", "changed check shown, 1,000 services", "ms", 300.0),
];

pub(super) fn console(setup: &Setup) -> Result<Vec<Measure>> {
    install_packages()?;
    let mut measures = run_script(setup, "bench.js", TARGETS)?;
    measures.extend(run_script(setup, "bench-pages.js", PAGE_TARGETS)?);
    Ok(measures)
}

fn run_script(setup: &Setup, script: &str, targets: &[Target]) -> Result<Vec<Measure>> {
    let printed = output(node(&setup.program).arg(script))?;
    let results: Value = serde_json::from_str(&printed)
        .with_context(|| format!("parsing the output of {script}"))?;
    targets
        .iter()
        .map(|&(field, name, unit, limit)| {
            let value = results[field].as_f64().with_context(|| format!("no result for {name}"))?;
            Ok(Measure::at_most(name, unit, value, limit).prefixed("console"))
        })
        .collect()
}
