//! Samples of the messages about takeovers.

use model::takeover::{Change, Entry, Phase, Status};
use model::{Command, OperationResponse};
use testkit::each_variant;

use super::{Messages, encoded};

pub(super) fn command() -> Command {
    Command::Takeover(Box::new(Change { phase: Phase::Awaiting, plan: "{}".to_owned(), cas: 7 }))
}

pub(super) fn operated() -> OperationResponse {
    let plan = "{}".to_owned();
    let entry = Entry { phase: Phase::HandedBack, restored: Some(5), plan, modify_index: 7 };
    let status = Status { entry, is_confirmed: true, has_served_clients: false };
    OperationResponse::Takeover(Box::new(status))
}

pub(super) fn parts() -> Messages {
    let phases = encoded(each_variant!(Phase { Awaiting, Serving, HandedBack } of Phase::ALL));
    phases.into_iter().map(|(name, format, it)| (format!("Takeover{name}"), format, it)).collect()
}
