//! `/v1/operator/backup/report`: what an uploader tells the leader, and its answer.

use model::backup::{
    self, Audit, Contents, Coverage, Newest, Problem, Receipt, Report, Role, StoreLocation, earlier,
};
use serde::{Deserialize, Serialize};

use super::{BackupContents, BackupCoverage};
use crate::values::{is_default, list};
use crate::{InvalidField, Period};

/// A [`Report`] in a request.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct BackupReport {
    instance: String,
    #[cfg_attr(feature = "schema", schemars(extend("enum" = ["standby", "starting", "saving"])))]
    role: Option<String>,
    interval: Period,
    flush_interval: Period,
    retired: Vec<String>,
    destinations: Vec<DestinationReport>,
}

impl From<&Report> for BackupReport {
    fn from(report: &Report) -> Self {
        let role = match report.role {
            Role::Standby => "standby",
            Role::Starting => "starting",
            Role::Saving => "saving",
        };
        Self {
            instance: report.instance.clone(),
            role: Some(role.to_owned()),
            interval: Period(report.interval),
            flush_interval: Period(report.flush_interval),
            retired: report.retired.clone(),
            destinations: list(&report.destinations),
        }
    }
}

impl TryFrom<BackupReport> for Report {
    type Error = InvalidField;

    fn try_from(body: BackupReport) -> Result<Self, InvalidField> {
        let role = match body.role.as_deref() {
            None | Some("standby") => Role::Standby,
            Some("starting") => Role::Starting,
            Some("saving") => Role::Saving,
            Some(_) => {
                return Err(InvalidField {
                    field: "Role",
                    expected: "standby, starting or saving",
                });
            }
        };
        let destinations = body.destinations.into_iter().map(backup::DestinationReport::try_from);
        Ok(Self {
            instance: body.instance,
            role,
            interval: body.interval.0,
            flush_interval: body.flush_interval.0,
            destinations: destinations.collect::<Result<_, _>>()?,
            retired: body.retired,
        })
    }
}

/// The part of a report about one destination.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
#[cfg_attr(feature = "schema", schemars(extend("required" = ["Name"])))]
pub struct DestinationReport {
    name: String,
    store: String,
    /// The id of its newest snapshot: empty if it has none, and `None` if that is unknown.
    snapshot: Option<String>,
    snapshot_age: Option<Period>,
    /// The sentences of its problems.
    alarms: Vec<String>,
    /// The same problems as values. Those of a later release are shown by their sentences.
    #[serde(deserialize_with = "earlier::known_problems")]
    #[cfg_attr(feature = "schema", schemars(with = "Vec<serde_json::Value>"))]
    alarm_values: Vec<Problem>,
    needs_base: bool,
    audited_sync: u64,
    saved_sync: u64,
    contested: bool,
    #[serde(skip_serializing_if = "is_default")]
    contents: Option<BackupContents>,
    #[serde(skip_serializing_if = "is_default")]
    coverage: Option<BackupCoverage>,
}

impl From<&backup::DestinationReport> for DestinationReport {
    fn from(part: &backup::DestinationReport) -> Self {
        let (snapshot, snapshot_age) = match part.newest {
            Newest::Unknown => (None, None),
            Newest::Absent => (Some(String::new()), None),
            Newest::Snapshot { id, age } => (Some(id.to_string()), Some(Period(age))),
        };
        Self {
            name: part.name.name(),
            store: part.store.clone(),
            snapshot,
            snapshot_age,
            alarms: earlier::sentences(&part.alarms),
            alarm_values: part.alarms.clone(),
            needs_base: part.needs_base,
            audited_sync: part.audit.sync,
            saved_sync: part.audit.snapshot,
            contested: part.audit.is_contested,
            contents: part.contents.as_ref().map(BackupContents::from),
            coverage: part.coverage.as_ref().map(BackupCoverage::reported),
        }
    }
}

impl TryFrom<DestinationReport> for backup::DestinationReport {
    type Error = InvalidField;

    fn try_from(body: DestinationReport) -> Result<Self, InvalidField> {
        let audit = Audit {
            sync: body.audited_sync,
            is_contested: body.contested,
            snapshot: body.saved_sync,
        };
        Ok(Self {
            name: earlier::location(&body.name),
            store: body.store,
            newest: newest(body.snapshot.as_deref(), body.snapshot_age)?,
            sentences: Vec::new(),
            needs_base: body.needs_base,
            audit,
            contents: body.contents.map(Contents::from),
            coverage: body.coverage.map(Coverage::try_from).transpose()?,
            alarms: earlier::problems(body.alarm_values, body.alarms),
        })
    }
}

fn newest(snapshot: Option<&str>, age: Option<Period>) -> Result<Newest, InvalidField> {
    let Some(id) = snapshot else { return Ok(Newest::Unknown) };
    if id.is_empty() {
        return Ok(Newest::Absent);
    }
    let Ok(id) = id.parse() else {
        return Err(InvalidField { field: "Snapshot", expected: "the id of a snapshot" });
    };
    let Some(Period(age)) = age else {
        return Err(InvalidField { field: "SnapshotAge", expected: "the age of the Snapshot" });
    };
    Ok(Newest::Snapshot { id, age })
}

/// A [`Receipt`] in a response.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase")]
pub struct BackupReceipt {
    restore_index: u64,
    holders: Vec<String>,
    damaged: Option<String>,
}

impl From<Receipt> for BackupReceipt {
    fn from(Receipt { restore_index, holders, damaged }: Receipt) -> Self {
        Self { restore_index, holders, damaged: damaged.as_ref().map(StoreLocation::name) }
    }
}

impl From<BackupReceipt> for Receipt {
    fn from(BackupReceipt { restore_index, holders, damaged }: BackupReceipt) -> Self {
        Self { restore_index, holders, damaged: damaged.as_deref().map(earlier::location) }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use model::backup::{Reread, Span};

    use super::*;

    #[test]
    fn the_leader_gets_the_report_that_the_uploader_has_made() {
        let coverage = Coverage {
            snapshots: vec!["consul-9.snap".to_owned()],
            spans: vec![Span::default()],
            is_partial: true,
            loss: "1 snapshot is held".to_owned(),
            reread: Some(Reread { time_ms: 1500, objects: 5, unverified: 2, damaged: 1 }),
        };
        let full = backup::DestinationReport {
            name: StoreLocation::Directory("/a".into()),
            store: "/a/".to_owned(),
            newest: Newest::Snapshot { id: u64::MAX, age: Duration::from_millis(1500) },
            sentences: Vec::new(),
            needs_base: true,
            audit: Audit { sync: 8, is_contested: true, snapshot: 7 },
            contents: Some(Contents { size: 9, index: 6, counts: [("keys".to_owned(), 2)].into() }),
            coverage: Some(coverage),
            alarms: vec![Problem::LostWrites, Problem::Unlisted { why: "403".to_owned() }],
        };
        let empty = backup::DestinationReport { newest: Newest::Absent, ..Default::default() };
        let report = Report {
            instance: "a".to_owned(),
            role: Role::Saving,
            interval: Duration::from_secs(3600),
            flush_interval: Duration::from_secs(2),
            destinations: vec![full, empty, backup::DestinationReport::default()],
            retired: vec!["age1".to_owned()],
        };
        let sent = serde_json::to_string(&BackupReport::from(&report)).unwrap();
        let received: BackupReport = serde_json::from_str(&sent).unwrap();
        assert_eq!(Report::try_from(received), Ok(report));
    }
}
