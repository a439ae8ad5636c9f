//! `/v1/operator/backup`: the verdict on backups.

mod coverage;
mod rehearsal;
mod report;
mod settings;
mod sync;

use model::backup::{
    Choice, DestinationStatus, Explanation, Failure, Problem, State, Status, StoreTest,
};
use serde::{Deserialize, Serialize};

pub use self::coverage::{BackupContents, BackupCoverage, BackupReread, BackupSpan};
pub use self::rehearsal::{LastRehearsal, RehearsalInput};
pub use self::report::{BackupReceipt, BackupReport, DestinationReport};
pub use self::settings::{BackupChange, BackupSettings};
pub use self::sync::{BackupSynced, BackupWanted};
use crate::values::{is_default, known_time, list};

/// The servers' verdict on the backups of their datacenter. Times are in RFC 3339, and empty if they are unknown.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
#[non_exhaustive]
pub struct BackupStatus {
    /// `ok`, `starting`, `failing`, or `none` if the servers know of no backup.
    #[cfg_attr(feature = "schema", schemars(extend("enum" = ["none", "starting", "ok", "failing"])))]
    pub state: String,
    /// The problems of single servers. The destinations have their own.
    pub problems: Vec<String>,
    /// The destinations.
    pub destinations: Vec<BackupDestination>,
    /// The settings of the servers' own backup.
    pub settings: BackupSettings,
    /// The last rehearsal.
    pub rehearsal: Option<LastRehearsal>,
    /// Each server's test of each store.
    #[serde(skip_serializing_if = "is_default")]
    #[cfg_attr(feature = "schema", schemars(!skip_serializing_if, with = "Vec<BackupTest>"))]
    pub tests: Option<Vec<BackupTest>>,
    /// Why it is time for a rehearsal: `never`, `keys-changed` or `old`; empty if it isn't.
    #[serde(skip_serializing_if = "is_default")]
    #[cfg_attr(feature = "schema", schemars(extend("enum" = ["never", "keys-changed", "old"])))]
    pub rehearsal_due: String,
    /// Whether the backup lacks the certificates and the gossip key, as in a cluster that was taken over or set up by hand.
    #[serde(skip_serializing_if = "is_default")]
    pub data_only: bool,
    /// The parts of each of the `problems`.
    #[serde(skip_serializing_if = "is_default")]
    explanations: Vec<BackupExplanation>,
}

impl BackupStatus {
    /// Returns whether a disaster would be survived.
    pub fn is_ok(&self) -> bool {
        self.state == State::Ok.name()
    }

    /// Returns the problems of single servers, each in its parts.
    pub fn explanations(&self) -> Vec<Explanation> {
        explain(&self.problems, &self.explanations)
    }
}

impl From<&Status> for BackupStatus {
    fn from(status: &Status) -> Self {
        Self {
            state: status.state.name().to_owned(),
            problems: status.problems.iter().map(Problem::to_string).collect(),
            destinations: list(&status.destinations),
            settings: (&status.settings).into(),
            rehearsal: status.rehearsal.as_ref().map(LastRehearsal::from),
            tests: Some(list(&status.tests)),
            rehearsal_due: status.rehearsal_due.map_or("", |due| due.name()).to_owned(),
            data_only: status.is_data_only,
            explanations: list(&status.problems),
        }
    }
}

/// The verdict on one destination.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
#[non_exhaustive]
pub struct BackupDestination {
    /// A short id, by which it can be removed.
    #[serde(rename = "ID")]
    pub id: String,
    /// Its name, as in the banner of a snapshot agent.
    pub name: String,
    /// Its path or URL, as its uploader has opened it.
    pub location: String,
    /// `servers` or `agent`.
    #[cfg_attr(feature = "schema", schemars(extend("enum" = ["servers", "agent"])))]
    pub saved_by: String,
    /// Its entry of [`BackupSettings::stores`]; empty for that of a snapshot agent.
    pub store: String,
    /// Whether it gets the changes between snapshots.
    pub continuous: bool,
    /// `ok`, `starting` or `failing`.
    #[cfg_attr(feature = "schema", schemars(extend("enum" = ["starting", "ok", "failing"])))]
    pub state: String,
    /// Its problems.
    pub problems: Vec<String>,
    /// The id of its newest snapshot; empty if none is known.
    pub snapshot: String,
    /// When that was started.
    pub snapshot_time: String,
    /// When the next one is due.
    pub due_time: String,
    /// The index of the newest change that it has.
    pub index: u64,
    /// The age of the oldest change that it lacks.
    pub lag_seconds: u64,
    /// What its newest snapshot has, if the servers have saved that.
    pub contents: Option<BackupContents>,
    /// The last failure of one of the servers' stores.
    pub last_failure: Option<BackupFailure>,
    /// What it can restore; `None` if the server has no recent report of that.
    pub coverage: Option<BackupCoverage>,
    /// Which of its snapshots are held because the cluster has lost most of its data since, and what to do.
    #[serde(skip_serializing_if = "is_default")]
    pub loss: String,
    /// What its uploader has found when it read the objects again.
    #[serde(skip_serializing_if = "is_default")]
    pub reread: Option<BackupReread>,
    /// The parts of each of the `problems`.
    #[serde(skip_serializing_if = "is_default")]
    explanations: Vec<BackupExplanation>,
}

impl BackupDestination {
    /// Returns its path or URL as an operator knows it: from the settings, if it is one of the servers' stores.
    pub fn location(&self) -> String {
        if self.store.is_empty() { self.location.clone() } else { self.store.clone() }
    }

    /// Returns its problems, each in its parts.
    pub fn explanations(&self) -> Vec<Explanation> {
        explain(&self.problems, &self.explanations)
    }
}

impl From<&DestinationStatus> for BackupDestination {
    fn from(status: &DestinationStatus) -> Self {
        let coverage = status.coverage.as_ref();
        Self {
            id: status.id.clone(),
            name: status.name.name(),
            location: status.name.to_string(),
            saved_by: if status.store.is_some() { "servers" } else { "agent" }.to_owned(),
            store: status.store.clone().unwrap_or_default(),
            continuous: status.is_continuous,
            state: status.state.name().to_owned(),
            problems: status.problems.iter().map(Problem::to_string).collect(),
            // A string, since many JSON parsers can't represent such large numbers.
            snapshot: if status.snapshot == 0 {
                String::new()
            } else {
                status.snapshot.to_string()
            },
            snapshot_time: known_time(status.snapshot_ms),
            due_time: known_time(status.due_ms),
            index: status.index,
            lag_seconds: status.lag.as_secs(),
            contents: status.contents.as_ref().map(BackupContents::from),
            last_failure: status.last_failure.as_ref().map(BackupFailure::from),
            coverage: coverage.map(BackupCoverage::shown),
            loss: coverage.map(|coverage| coverage.loss.clone()).unwrap_or_default(),
            reread: coverage.and_then(|coverage| coverage.reread).map(BackupReread::shown),
            explanations: list(&status.problems),
        }
    }
}

/// A problem in the parts that the command line and the console show.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
struct BackupExplanation {
    summary: String,
    store: String,
    table: Vec<[String; 4]>,
    choices: Vec<BackupChoice>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
struct BackupChoice {
    text: String,
    command: String,
}

impl From<&Problem> for BackupExplanation {
    fn from(problem: &Problem) -> Self {
        let Explanation { summary, table, choices } = problem.explain();
        let choice = |Choice { text, command }| BackupChoice { text, command };
        Self {
            summary,
            store: problem.store().unwrap_or_default().to_owned(),
            table,
            choices: choices.into_iter().map(choice).collect(),
        }
    }
}

/// Returns the explanations of some problems. An agent of release 0.7.0 sends only their sentences.
fn explain(sentences: &[String], bodies: &[BackupExplanation]) -> Vec<Explanation> {
    if bodies.is_empty() {
        return sentences.iter().map(|text| Problem::Sentence(text.clone()).explain()).collect();
    }
    let choice = |BackupChoice { text, command }| Choice { text, command };
    let explanation = |BackupExplanation { summary, table, choices, .. }| Explanation {
        summary,
        table,
        choices: choices.into_iter().map(choice).collect(),
    };
    bodies.iter().cloned().map(explanation).collect()
}

/// A failure of a store.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
#[non_exhaustive]
pub struct BackupFailure {
    /// When it began.
    pub since: String,
    /// When it ended; empty while it lasts.
    pub until: String,
    /// What was wrong.
    pub text: String,
}

impl From<&Failure> for BackupFailure {
    fn from(failure: &Failure) -> Self {
        Self {
            since: known_time(failure.since_ms),
            until: known_time(failure.until_ms),
            text: failure.problem.explain().summary,
        }
    }
}

/// Whether a server can write to a store.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
#[non_exhaustive]
pub struct BackupTest {
    /// The server's name.
    pub server: String,
    /// The entry of [`BackupSettings::stores`].
    pub store: String,
    /// Whether the server has reported a test since the last change of the settings.
    pub done: bool,
    /// Why its last test has failed.
    pub failure: Option<String>,
    /// Whether the server's release doesn't tell the leader its tests.
    #[serde(skip_serializing_if = "is_default")]
    pub unknown: bool,
}

impl From<&StoreTest> for BackupTest {
    fn from(test: &StoreTest) -> Self {
        Self {
            server: test.server.clone(),
            store: test.store.clone(),
            done: test.is_done,
            failure: test.failure.clone(),
            unknown: test.is_unknown,
        }
    }
}
