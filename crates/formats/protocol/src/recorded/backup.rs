//! Samples of the messages about backups.

use std::time::Duration;

use model::backup::{
    Change, DestinationReport, DestinationStatus, Newest, Receipt, Rehearsal, Report, Request,
    Response, Role, Rules, Settings, State, Status, Synced, Wanted,
};
use model::{Command, Operation, OperationResponse};
use testkit::each_variant;

use super::{Messages, encoded};

pub(super) fn command() -> Command {
    let rules =
        Rules { interval: Some(Duration::from_secs(1)), retain: Some(2), ..Rules::default() };
    let (stores, recipients) = (vec!["s3://b".to_owned()], vec!["age1".to_owned()]);
    Command::BackupSet(Box::new(Settings { stores, recipients, rules, ..Settings::default() }))
}

pub(super) fn rows() -> Command {
    let (contents, last_failure) = (Some(Default::default()), Some(Default::default()));
    let destination = model::backup::Destination { contents, last_failure, ..Default::default() };
    let (destinations, rehearsal) =
        ([("/b".to_owned(), destination)].into(), Some(Default::default()));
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

pub(super) fn parts() -> Messages {
    let report = Report { destinations: vec![DestinationReport::default()], ..Report::default() };
    let requests = [
        Request::Status,
        Request::Configure(Change::default()),
        Request::Report(report),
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
    let messages = [
        encoded(each_variant!(Request {
            Status, Configure, Report, Rehearsal, Sync, AwaitSync, SyncWithSnapshot,
        } of requests)),
        encoded(each_variant!(Response { Status, Receipt, Synced, Wanted } of responses)),
        encoded(each_variant!(Newest { Unknown, Absent, Snapshot } of newest)),
        encoded(each_variant!(Role { Standby, Starting, Saving } of roles)),
        encoded(each_variant!(State { None, Starting, Ok, Failing } of states)),
    ];
    let messages = messages.into_iter().flatten();
    messages.map(|(name, format, bytes)| (format!("Backup{name}"), format, bytes)).collect()
}
