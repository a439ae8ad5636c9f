//! The web console in Chromium; `tests/console/bench.js` takes the measurements.
//!
//! Loading and typing are measured as CPU time of the page's main thread, from a trace. A load has an empty cache, and
//! is the median of five. A changed check is measured as wall time from the request to the frame that shows it.

use anyhow::{Context, Result};
use serde_json::Value;

use super::Setup;
use super::table::Measure;
use xtask::cargo::output;
use xtask::{install_packages, node};

/// The field of the script's result, and the name, unit and limit of its row.
const TARGETS: &[(&str, &str, &str, f64)] = &[
    ("paint", "first paint, main thread", "ms", 100.0),
    ("content", "31 services shown, main thread", "ms", 200.0),
    ("rows", "first rows of 10,000 services, main thread", "ms", 500.0),
    ("letter", "a letter typed over 10,000 services, main thread", "ms", 50.0),
    ("update", "changed check shown, 1,000 services", "ms", 300.0),
    ("idle", "server CPU for an open page", "%", 0.1),
];

pub(super) fn console(setup: &Setup) -> Result<Vec<Measure>> {
    install_packages()?;
    let printed = output(node(&setup.program).arg("bench.js"))?;
    let results: Value =
        serde_json::from_str(&printed).context("parsing the output of bench.js")?;
    TARGETS
        .iter()
        .map(|&(field, name, unit, limit)| {
            let value = results[field].as_f64().with_context(|| format!("no result for {name}"))?;
            Ok(Measure::at_most(name, unit, value, limit).prefixed("console"))
        })
        .collect()
}
