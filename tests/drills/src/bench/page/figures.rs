//! The measured figures, and their file.

use std::collections::BTreeMap;

use anyhow::{Context, Result};
use serde_json::{Value, json};
use xtask::cargo::root;

use crate::bench::table::median;

const FILE: &str = "docs/reference/benchmarks.json";

/// The columns of this program. A peer's column has its name and version.
pub(super) const OURS: &str = "this program";
pub(super) const EIGHT_CORES: &str = "with 8 cores' threads";
pub(super) const NO_HISTORY: &str = "without history and backup";
pub(super) const RELAY: &str = "relay";

/// All measured values, by row and column.
#[derive(Debug, Default)]
pub(super) struct Samples(BTreeMap<(String, String), Vec<f64>>);

impl Samples {
    /// Adds a value to each row, or notes that the attempt has failed.
    pub(super) fn add<const N: usize>(
        &mut self,
        column: &str,
        rows: [&str; N],
        values: Option<[f64; N]>,
    ) {
        for (at, row) in rows.into_iter().enumerate() {
            let cell = self.0.entry((row.to_owned(), column.to_owned())).or_default();
            cell.extend(values.map(|values| values[at]));
        }
    }

    /// Adds the cells of other rows or columns.
    pub(super) fn merge(&mut self, other: Self) {
        self.0.extend(other.0);
    }

    pub(super) fn into_figures(self, facts: Value, part: &str, peers: &[&str]) -> Figures {
        let mut all = json!({"peers": {part: peers}, "samples": {}});
        all["facts"] = facts;
        for ((row, column), values) in self.0 {
            all["samples"][row][column] = values.into_iter().map(|it| significant(it, 4)).collect();
        }
        Figures(all)
    }
}

/// What a cell of a table shows.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Figure {
    /// The median of the samples.
    Measured(f64),
    Failed,
    /// The program has no such operation.
    Absent,
    /// No run has had this row.
    Unmeasured,
}

/// The `facts` about the runs, the `peers` of each part in their order, and the `samples` of each row and column. A cell
/// without samples has failed. A row without cells is one that the page already has, but that is yet to be measured.
#[derive(Debug, Default)]
pub(super) struct Figures(pub(super) Value);

impl Figures {
    pub(super) fn load() -> Result<Self> {
        Ok(Self(std::fs::read_to_string(root().join(FILE))?.parse()?))
    }

    /// Takes the rows, the peers and the facts of a later run. Each row is replaced as a whole, so that its cells stay comparable.
    pub(super) fn update(&mut self, later: &Self) {
        for group in ["facts", "peers", "samples"] {
            for (name, value) in later.0[group].as_object().into_iter().flatten() {
                self.0[group][name] = value.clone();
            }
        }
    }

    /// Writes the file, with a line for each row.
    pub(super) fn save(&self) -> Result<()> {
        let rows = self.rows().map(|(row, cells)| format!("    \"{row}\": {cells}"));
        let (facts, peers, rows) =
            (&self.0["facts"], &self.0["peers"], Vec::from_iter(rows).join(",\n"));
        let text = format!(
            "{{\n  \"facts\": {facts},\n  \"peers\": {peers},\n  \"samples\": {{\n{rows}\n  }}\n}}\n"
        );
        std::fs::write(root().join(FILE), text).with_context(|| format!("writing {FILE}"))
    }

    pub(super) fn rows(&self) -> impl Iterator<Item = (&String, &Value)> {
        self.0["samples"].as_object().into_iter().flatten()
    }

    pub(super) fn peers(&self, part: &str) -> impl Iterator<Item = &str> {
        self.0["peers"][part].as_array().into_iter().flatten().filter_map(Value::as_str)
    }

    pub(super) fn fact(&self, name: &str) -> Option<String> {
        let fact = self.0["facts"].get(name)?;
        Some(fact.as_str().map_or_else(|| fact.to_string(), str::to_owned))
    }

    pub(super) fn get(&self, row: &str, column: &str) -> Figure {
        match self.0["samples"][row][column].as_array() {
            None if self.0["samples"][row] == json!({}) => Figure::Unmeasured,
            None => Figure::Absent,
            Some(samples) if samples.is_empty() => Figure::Failed,
            Some(samples) => {
                Figure::Measured(median(samples.iter().filter_map(Value::as_f64).collect()))
            }
        }
    }

    /// Returns the rows in which a column has failed.
    pub(super) fn failures(&self, column: &str) -> Vec<&str> {
        let rows = self.rows().map(|(row, _)| row.as_str());
        rows.filter(|row| self.get(row, column) == Figure::Failed).collect()
    }
}

impl std::fmt::Display for Figure {
    /// Writes two significant digits, and three from 100 on. More would only show the noise.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match *self {
            Self::Measured(value) => {
                let digits = if value < 100.0 { 2 } else { 3 };
                f.write_str(&crate::bench::table::number(significant(value, digits)))
            }
            Self::Failed => f.write_str("failed"),
            Self::Absent => f.write_str("–"),
            Self::Unmeasured => f.write_str("not measured"),
        }
    }
}

fn significant(value: f64, digits: usize) -> f64 {
    format!("{value:.*e}", digits - 1).parse().unwrap_or(value)
}
