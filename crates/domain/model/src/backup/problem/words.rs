//! The words and the commands of each problem: for the command line, the console, the health checks and the logs.

use std::fmt;

use wire::shell::quote;

use super::{Delay, Problem};
use crate::backup::{Choice, ConflictEnd, Explanation, StoreLocation, earlier};
use crate::history::ShownTimeline;
use crate::{Index, Uuid};

impl Problem {
    /// Returns its words. Those about a destination call it "it".
    pub fn explain(&self) -> Explanation {
        let summary = match self {
            Self::Sentence(sentence) => return earlier::explain(sentence),
            Self::Conflict { ends, store, stores } => {
                return Explanation::of_conflict(ends, |end| choice(end, store, stores));
            }
            Self::Silent { time } => format!("it has not responded within {time:?}"),
            Self::Error { why } => why.clone(),
            Self::SnapshotFailed { why } => format!("the last snapshot has failed: {why}"),
            Self::Unverified { why } => format!("its newest snapshot is not verified: {why}"),
            Self::Vanished { why, location, store } => vanished(why, location, store.as_deref()),
            Self::Unlisted { why } => format!(
                "it can't be listed, so what it can restore is unknown and nothing is removed: {why}"
            ),
            Self::OwnerUnknown { object, why } => format!(
                "the store's owner and its latest point are unknown, since {object} can't be read: {why}; nothing is removed"
            ),
            Self::OwnerUnrecorded { why } => format!("its owner and rules can't be recorded: {why}"),
            Self::LatestWithoutHistory { snapshot } => format!(
                "its latest point is {snapshot}, which was saved without history; give any other cluster a store of its own"
            ),
            Self::ForeignChanges => {
                "it has changes that this cluster has never made, as from a copy of a server".into()
            }
            Self::LostWrites => {
                "it has writes that the recovered log of this cluster lacks, or can no longer be compared with".into()
            }
            Self::UploadsRemoved => "it has a gap: a snapshot or changes that were uploaded are missing from it. A new snapshot \
                repairs the latest point, and this alarm ends after ten minutes; find out what has removed them"
                .into(),
            Self::Lost { points, snapshots, store } => lost(points, snapshots, store),
            Self::Refilled { source } => format!(
                "objects were missing from it, and were copied from {source}; find out what has removed them. This alarm ends \
                 after ten minutes"
            ),
            Self::DamagedObject { object, repaired_from } => format!(
                "it has damaged stored bytes: {object} differs from its upload; {}",
                repair(repaired_from.as_ref())
            ),
            Self::Behind { time, cause } => format!("it is more than {time:?} behind: {cause}"),
            Self::Gap { range, reason } => format!(
                "it has a gap: the servers lack the changes {} to {} ({})",
                range.from,
                range.to,
                reason.name()
            ),
            Self::Disproved { from, to } => {
                format!("the changes after index {from} don't lead to the snapshot of index {to}")
            }
            Self::RehearsalFailed { why } => format!("a rehearsal could not restore it: {why}"),
            Self::WrongKey => "the key of the last rehearsal could not open it; rehearse with the right one, or encrypt to a key \
                that you have"
                .into(),
            Self::FromTheFuture => {
                "its last report lies in the future; correct the clocks of the servers".into()
            }
            Self::LeaderStopped => "the backup has stopped: no leader saves to it".into(),
            Self::AgentStopped => "the backup has stopped: no snapshot agent saves to it".into(),
            Self::NoSnapshot => "it has no snapshot of this cluster".into(),
            Self::SnapshotOverdue => "its next snapshot is overdue".into(),
            Self::HistoryDisabled => {
                "it gets no changes, because history is disabled; run 'consul history enable'".into()
            }
            Self::NoChanges => "uploads of changes have not begun".into(),
            Self::ChangesOverdue => "it lacks changes that are overdue".into(),
            Self::KeyOnServer { server, path } => format!(
                "the key of the backup is still in {path} on {server}, and would be lost with it; move it to a safe place"
            ),
            Self::Unusable { server, store, why } => format!("{server} cannot use {store}: {why}"),
            Self::Unused { server, store, recipients, needs_key } => format!(
                "{server} has {store} in backup.stores, but nothing is saved there; remove it from that setting, or run: {}",
                configure_command(store, recipients, *needs_key)
            ),
            Self::NoLeader { server } => format!(
                "{server} has no leader, so it can't tell what the stores have; see 'consul doctor'"
            ),
        };
        // The message of an error may have the lines of a store's response.
        Explanation { summary: summary.replace('\n', " "), table: Vec::new(), choices: Vec::new() }
    }
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.explain().fmt(f)
    }
}

impl fmt::Display for Delay {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Failure(why) => why,
            Self::NoBase => "it has no snapshot to continue from",
            Self::SlowUpload => "the upload is slow",
        })
    }
}

fn vanished(why: &str, location: &StoreLocation, store: Option<&str>) -> String {
    // A snapshot agent's destination comes back with its next report, and the servers' store must be added again.
    let arguments = match store {
        Some(store) => format!("{0} {0}", quote(store)),
        None => quote(&location.to_string()).into_owned(),
    };
    format!(
        "{why}. Mount its share, or start a new backup there: consul snapshot configure -remove={arguments}"
    )
}

fn lost(points: &[(Uuid, Index, Index)], snapshots: &[String], store: &str) -> String {
    let mut parts = Vec::new();
    for (timeline, from, to) in points {
        parts.push(format!("the indexes {from} to {to} of timeline {}", ShownTimeline(*timeline)));
    }
    parts.extend_from_slice(snapshots);
    format!(
        "it has lost what its rules keep: {}. Copy the objects back, or give them up with: \
         consul snapshot release {store}",
        parts.join(", ")
    )
}

/// Says what has become of a damaged object.
fn repair(source: Option<&StoreLocation>) -> String {
    let outcome = match source {
        Some(source) => format!("it was repaired from {source}"),
        None => "a new snapshot protects the latest point, and 'consul snapshot verify -all' names the lost ones".into(),
    };
    format!("{outcome}. This alarm ends after ten minutes")
}

/// Returns the command that begins a backup in a store.
fn configure_command(store: &str, recipients: &[String], needs_key: bool) -> String {
    let mut command = "consul snapshot configure".to_owned();
    if needs_key {
        command = format!(
            "consul keygen -snapshot -save-secret=recovery.key && {command} \
             -encrypt-to=\"$(sed -n 's/^# public key: //p' recovery.key)\""
        );
    }
    for recipient in recipients {
        command = format!("{command} -encrypt-to={}", quote(recipient));
    }
    format!("{command} {}", quote(store))
}

/// Returns how the operator of this cluster chooses an end of a conflict.
fn choice(end: &ConflictEnd, store: &str, stores: &[String]) -> Choice {
    let id = ShownTimeline(end.timeline);
    if end.last_write.is_some() {
        let identity = if end.is_encrypted { " -identity=recovery.key" } else { "" };
        return Choice {
            text: format!("To restore {id} here, run:"),
            command: format!("consul snapshot restore -at=latest -timeline={id}{identity} {store}"),
        };
    }
    let release = format!("consul snapshot release -timeline={id} ");
    // A flag, such as a region, would apply to all stores of a command.
    let has_flags = stores.iter().any(|arguments| arguments.starts_with('-'));
    let separator = if has_flags { format!(" && {release}") } else { " ".to_owned() };
    Choice {
        text: format!("To keep {id}, stop any other writer and run:"),
        command: format!("{release}{}", stores.join(&separator)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::RecordId;

    fn conflict(stores: [&str; 2]) -> Problem {
        let own = ConflictEnd {
            timeline: Uuid::from_u128(0xa << 96),
            last_write: None,
            keys: None,
            host: Some("s1".into()),
            is_encrypted: true,
        };
        let other = ConflictEnd {
            timeline: Uuid::from_u128(0xb << 96),
            last_write: Some(RecordId { index: 7, time_ms: 2000 }),
            keys: Some(56),
            host: Some("s\n2".into()),
            is_encrypted: true,
        };
        let stores = stores.map(str::to_owned).to_vec();
        Problem::Conflict { ends: vec![own, other], store: stores[0].clone(), stores }
    }

    #[test]
    fn a_conflict_is_a_table_with_one_command_for_each_choice() {
        let expected = r"the store has later writes in 2 timelines, and none follows the others, so choose a timeline
                    Last write                      Keys  Host
timeline 0000000a:  this cluster, up to now         -     s1
timeline 0000000b:  index 7 (1970-01-01T00:00:02Z)  56    s\n2
To keep 0000000a, stop any other writer and run: consul snapshot release -timeline=0000000a /a /b
To restore 0000000b here, run: consul snapshot restore -at=latest -timeline=0000000b -identity=recovery.key /a";
        assert_eq!(conflict(["/a", "/b"]).to_string(), expected);
    }

    #[test]
    fn a_store_with_flags_is_released_by_a_command_of_its_own() {
        let command = &conflict(["/a", "-region=r s3://b"]).explain().choices[0].command;
        let release = "consul snapshot release -timeline=0000000a";
        assert_eq!(*command, format!("{release} /a && {release} -region=r s3://b"));
    }

    #[test]
    fn a_summary_is_one_line_and_a_stored_sentence_loses_none() {
        let error = Problem::SnapshotFailed { why: "403\ndenied".into() };
        assert_eq!(error.to_string(), "the last snapshot has failed: 403 denied");
        let stored = Problem::Sentence("choose\ntimeline a\n  run: b".into());
        assert_eq!(stored.explain().summary, "choose");
        assert_eq!(stored.to_string(), "choose\ntimeline a\n  run: b");
    }

    #[test]
    fn a_command_quotes_its_store() {
        let (server, store) = ("s1".to_owned(), "/a b".to_owned());
        let vanished = Problem::Vanished {
            why: "it is empty".into(),
            location: StoreLocation::default(),
            store: Some(store.clone()),
        };
        let unused =
            Problem::Unused { server, store, recipients: vec!["age1".into()], needs_key: false };
        assert!(vanished.to_string().ends_with("configure -remove='/a b' '/a b'"));
        assert!(
            unused.to_string().ends_with("run: consul snapshot configure -encrypt-to=age1 '/a b'")
        );
    }
}
