//! Samples of the messages about upgrades.

use model::upgrade::{Clients, Finish, Server, Status};
use model::{Command, OperationResponse};

pub(super) fn command() -> Command {
    Command::FinishUpgrade(Finish { level: 7, is_founding: false })
}

pub(super) fn operated() -> OperationResponse {
    let release = "0.6.0".to_owned();
    let (name, known) = ("s1".to_owned(), Some(release.clone()));
    let servers = vec![Server { name, release: known.clone(), is_alive: true, is_refused: false }];
    let clients = vec![Clients { release: known, count: 2 }];
    OperationResponse::Upgrade(Box::new(Status { release, is_finished: true, servers, clients }))
}
