//! The records of recoveries.

use model::trust::{ClusterSettings, RecoveryRecord, RecoveryStatus};
use model::{Operation, OperationResponse};

use super::{Messages, encoded};

fn record() -> RecoveryRecord {
    RecoveryRecord {
        attempt: super::id(1),
        time_ms: 2,
        node: "s1".to_owned(),
        source: "s2".to_owned(),
        is_acknowledged: false,
    }
}

pub(super) fn operations() -> Vec<Operation> {
    vec![Operation::RecoveryStatus, Operation::AcknowledgeRecoveries]
}

pub(super) fn operated() -> [OperationResponse; 2] {
    let status = RecoveryStatus {
        applied_index: 3,
        unacknowledged: vec![record()],
        problems: vec!["why".to_owned()],
    };
    [
        OperationResponse::RecoveryStatus(Box::new(status)),
        OperationResponse::Recoveries(vec![record()]),
    ]
}

pub(super) fn parts() -> Messages {
    let cluster = ClusterSettings { recoveries: vec![record()], ..ClusterSettings::default() };
    encoded(vec![("ClusterSettings.recoveries".to_owned(), cluster)])
}
