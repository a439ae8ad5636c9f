//! Samples of the messages about the checks of nodes without an agent.

use model::external::{CheckNames, Heartbeat, Outcome, ShareUpdate, UnattendedChecks};
use model::{Check, Operation, OperationResponse, Uuid};

pub(super) fn operations() -> Vec<Operation> {
    let results = vec![(7, Outcome { status: "passing".into(), output: "up".into() })];
    let heartbeat = Heartbeat { node: "n".into(), lease: Some(Uuid::from_u128(1)), results };
    vec![Operation::RunExternalChecks(Box::new(heartbeat)), Operation::UnattendedChecks]
}

pub(super) fn operated() -> [OperationResponse; 2] {
    let start = vec![(8, Check::default().into())];
    let update = ShareUpdate { lease: Uuid::from_u128(1), stop: vec![7], start, has_more: true };
    let without_runner = CheckNames { first: vec![("db".into(), "port".into())], total: 2 };
    let unattended = UnattendedChecks { without_runner, unsupported: CheckNames::default() };
    [OperationResponse::ShareUpdate(update), OperationResponse::UnattendedChecks(unattended)]
}
