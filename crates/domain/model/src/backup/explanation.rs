//! A problem in words, in the parts that its readers need. A list shows the summary, and a page also the table and the choices.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::Uuid;
use crate::history::{RecordId, ShownPoint, ShownTimeline};

/// The cell for what is unknown.
const UNKNOWN: &str = "-";

/// The words of a [`Problem`](super::Problem).
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Explanation {
    /// What is wrong, in one line.
    pub summary: String,
    /// For a conflict: the headings, and a row for each end.
    pub table: Vec<[String; 4]>,
    /// What the operator can choose from.
    pub choices: Vec<Choice>,
}

/// One way to end a problem.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Choice {
    /// What it achieves.
    pub text: String,
    /// The command that does it; empty if the text says all.
    pub command: String,
}

/// The end of a timeline that competes for the latest point of a store.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConflictEnd {
    /// The timeline.
    pub timeline: Uuid,
    /// Its last record; `None` for the timeline of this cluster, which goes on.
    pub last_write: Option<RecordId>,
    /// The number of keys at that record. It is known only if a snapshot ends there.
    pub keys: Option<u64>,
    /// The node that has saved its newest snapshot.
    pub host: Option<String>,
    /// Whether a restore of it needs a key.
    pub is_encrypted: bool,
}

impl ConflictEnd {
    fn row(&self) -> [String; 4] {
        let last_write = match self.last_write {
            Some(record) => format!("index {}", ShownPoint(record)),
            None => "this cluster, up to now".to_owned(),
        };
        let keys = self.keys.map_or(UNKNOWN.to_owned(), |keys| keys.to_string());
        // Whoever can write to the store chooses that name.
        let host = self.host.as_deref().unwrap_or(UNKNOWN).escape_debug().to_string();
        [format!("timeline {}:", ShownTimeline(self.timeline)), last_write, keys, host]
    }
}

impl Explanation {
    /// Explains a conflict. `choice` says how the reader chooses an end.
    pub fn of_conflict(ends: &[ConflictEnd], choice: impl Fn(&ConflictEnd) -> Choice) -> Self {
        let summary = format!(
            "the store has later writes in {} timelines, and none follows the others, so choose a timeline",
            ends.len()
        );
        let mut table = vec![["", "Last write", "Keys", "Host"].map(str::to_owned)];
        table.extend(ends.iter().map(ConflictEnd::row));
        Self { summary, table, choices: ends.iter().map(choice).collect() }
    }

    /// Returns the lines below the summary. Nothing follows a command on its line.
    pub fn details(&self) -> Vec<String> {
        let width = |column: usize| {
            self.table.iter().map(|row| row[column].chars().count()).max().unwrap_or(0)
        };
        let [id_width, write_width, keys_width] = [0, 1, 2].map(width);
        let mut lines = Vec::new();
        for [id, last_write, keys, host] in &self.table {
            lines.push(format!(
                "{id:id_width$}  {last_write:write_width$}  {keys:keys_width$}  {host}"
            ));
        }
        for Choice { text, command } in &self.choices {
            lines.push(if command.is_empty() { text.clone() } else { format!("{text} {command}") });
        }
        lines
    }
}

impl fmt::Display for Explanation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.summary)?;
        self.details().iter().try_for_each(|line| write!(f, "\n{line}"))
    }
}
