//! Samples of the messages about backups.

use std::time::Duration;

use model::backup::{
    Change, ConflictEnd, Delay, DestinationReport, DestinationStatus, Newest, Problem, Receipt,
    Rehearsal, Report, Request, Response, Role, Rules, Settings, State, Status, StoreLocation,
    Synced, Wanted,
};
use model::history::{Gap, MissingReason, RecordId};
use model::{Command, Operation, OperationResponse};
use testkit::each_variant;

use super::{Messages, encoded, id};

pub(super) fn command() -> Command {
    let rules =
        Rules { interval: Some(Duration::from_secs(1)), retain: Some(2), ..Rules::default() };
    let (stores, recipients) = (vec!["s3://b".to_owned()], vec!["age1".to_owned()]);
    Command::BackupSet(Box::new(Settings { stores, recipients, rules, ..Settings::default() }))
}

pub(super) fn rows() -> Command {
    let (contents, last_failure) = (Some(Default::default()), Some(Default::default()));
    let destination = model::backup::Destination { contents, last_failure, ..Default::default() };
    let (destinations, rehearsal) = ([("/b".into(), destination)].into(), Some(Default::default()));
    Command::BackupRows(Box::new(model::backup::Rows {
        destinations,
        rehearsal,
        retired: Vec::new(),
        ignores_configured: false,
    }))
}

pub(super) fn operation() -> Operation {
    Operation::Backup(Box::new(Request::Status))
}

pub(super) fn operated() -> OperationResponse {
    OperationResponse::Backup(Box::new(Response::Wanted(Wanted {
        number: 1,
        index: 2,
        snapshot: 0,
    })))
}

fn problems() -> Vec<Problem> {
    let text = || "a".to_owned();
    let location = || StoreLocation::Directory("/b".into());
    let time = Duration::from_secs(1);
    let end = ConflictEnd {
        timeline: id(1),
        last_write: Some(RecordId { index: 2, time_ms: 3 }),
        keys: Some(4),
        host: Some(text()),
        is_encrypted: true,
    };
    vec![
        Problem::Silent { time },
        Problem::Error { why: text() },
        Problem::SnapshotFailed { why: text() },
        Problem::Unverified { why: text() },
        Problem::Vanished { why: text(), location: location(), store: Some(text()) },
        Problem::Unlisted { why: text() },
        Problem::OwnerUnknown { object: text(), why: text() },
        Problem::OwnerUnrecorded { why: text() },
        Problem::LatestWithoutHistory { snapshot: text() },
        Problem::Conflict { ends: vec![end], store: text(), stores: vec![text()] },
        Problem::ForeignChanges,
        Problem::LostWrites,
        Problem::UploadsRemoved,
        Problem::Lost { points: vec![(id(1), 2, 3)], snapshots: vec![text()], store: text() },
        Problem::Refilled { source: location() },
        Problem::DamagedObject { object: text(), repaired_from: Some(location()) },
        Problem::Behind { time, cause: Delay::NoBase },
        Problem::Gap { range: Gap { from: 1, to: 2 }, reason: MissingReason::Expired },
        Problem::Disproved { from: 1, to: 2 },
        Problem::RehearsalFailed { why: text() },
        Problem::WrongKey,
        Problem::FromTheFuture,
        Problem::LeaderStopped,
        Problem::AgentStopped,
        Problem::NoSnapshot,
        Problem::SnapshotOverdue,
        Problem::HistoryDisabled,
        Problem::NoChanges,
        Problem::ChangesOverdue,
        Problem::KeyOnServer { server: text(), path: text() },
        Problem::Unusable { server: text(), store: text(), why: text() },
        Problem::Unused {
            server: text(),
            store: text(),
            recipients: vec![text()],
            needs_key: true,
        },
        Problem::NoLeader { server: text() },
        Problem::Sentence(text()),
    ]
}

pub(super) fn parts() -> Messages {
    let report = Report { destinations: vec![DestinationReport::default()], ..Report::default() };
    let alarmed = DestinationReport { alarms: vec![Problem::LostWrites], ..Default::default() };
    let requests = [
        Request::Status,
        Request::Configure(Change::default()),
        Request::Report(report),
        Request::Report(Report { destinations: vec![alarmed], ..Report::default() }),
        Request::Rehearsal(Rehearsal::default()),
        Request::Sync(Duration::from_secs(1)),
        Request::AwaitSync(2),
        Request::SyncWithSnapshot(Duration::from_secs(1)),
    ];
    let status = Status { destinations: vec![DestinationStatus::default()], ..Status::default() };
    let responses = [
        Response::Status(Box::new(status)),
        Response::Receipt(Receipt::default()),
        Response::Synced(Synced::default()),
        Response::Wanted(Wanted { number: 3, index: 4, snapshot: 0 }),
    ];
    let newest = [Newest::Unknown, Newest::Absent, Newest::Snapshot { id: 4, age: Duration::ZERO }];
    let roles = [Role::Standby, Role::Starting, Role::Saving];
    let states = [State::None, State::Starting, State::Ok, State::Failing];
    let delays = [Delay::Failure("a".to_owned()), Delay::NoBase, Delay::SlowUpload];
    let (contents, last_failure) = (Some(Default::default()), Some(Default::default()));
    let closed = model::backup::Destination {
        contents,
        last_failure,
        is_closed: true,
        ..Default::default()
    };
    let messages = [
        encoded(vec![("Destination.is_closed".to_owned(), closed)]),
        encoded(each_variant!(Request {
            Status, Configure, Report, Rehearsal, Sync, AwaitSync, SyncWithSnapshot,
        } of requests)),
        encoded(each_variant!(Response { Status, Receipt, Synced, Wanted } of responses)),
        encoded(each_variant!(Newest { Unknown, Absent, Snapshot } of newest)),
        encoded(each_variant!(Role { Standby, Starting, Saving } of roles)),
        encoded(each_variant!(State { None, Starting, Ok, Failing } of states)),
        encoded(each_variant!(Problem {
            Silent, Error, SnapshotFailed, Unverified, Vanished, Unlisted, OwnerUnknown,
            OwnerUnrecorded, LatestWithoutHistory, Conflict, ForeignChanges, LostWrites,
            UploadsRemoved, Lost, Refilled, DamagedObject, Behind, Gap, Disproved, RehearsalFailed,
            WrongKey, FromTheFuture, LeaderStopped, AgentStopped, NoSnapshot, SnapshotOverdue,
            HistoryDisabled, NoChanges, ChangesOverdue, KeyOnServer, Unusable, Unused, NoLeader,
            Sentence,
        } of problems())),
        encoded(each_variant!(Delay { Failure, NoBase, SlowUpload } of delays)),
    ];
    let messages = messages.into_iter().flatten();
    messages.map(|(name, format, bytes)| (format!("Backup{name}"), format, bytes)).collect()
}
