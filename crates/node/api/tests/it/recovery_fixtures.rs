//! Recoveries for the transcripts: `set recovery server`, `set recovery dev` and `given recoveries`.

use std::sync::Arc;

use api::Config;
use bodies::recovery::{RecoveryPlan, RecoveryRequest, RecoveryServer, RecoveryStore};
use model::trust::RecoveryRecord;
use model::{Error, OperationResponse, Text, Uuid};
use testkit::FakeResponse;

/// Makes the agent a server that takes only the token `operator`. In dev mode it can't recover.
pub(crate) fn set(config: &mut Config, mode: &str) {
    config.authorize_recovery = Some(Arc::new(|token: Text| {
        let verdict = if token == "operator" { Ok(()) } else { Err(Error::PermissionDenied) };
        Box::pin(async move { verdict })
    }));
    if mode != "dev" {
        config.recover = Some(Arc::new(|request| Box::pin(async move { plan(&request) })));
    }
}

fn plan(request: &RecoveryRequest) -> Result<RecoveryPlan, String> {
    if !matches!(request.plan.as_str(), "" | "p1") {
        return Err("the plan has changed".to_owned());
    }
    let server = RecoveryServer {
        node: "s1".to_owned(),
        address: "10.0.0.1:8300".to_owned(),
        role: "voter".to_owned(),
        term: 7,
        index: 40,
        is_source: false,
    };
    let store = RecoveryStore {
        store: "s3://b".to_owned(),
        index: 42,
        error: String::new(),
        is_source: true,
    };
    Ok(RecoveryPlan {
        id: "p1".to_owned(),
        decision: "Recover from s3://b.".to_owned(),
        has_leader: false,
        needs_identity: request.identity.is_empty(),
        servers: vec![server],
        stores: vec![store],
        warnings: vec!["s2 is silent".to_owned()],
    })
}

pub(crate) fn acknowledged() -> FakeResponse {
    FakeResponse::Operate(OperationResponse::Recoveries(vec![record()]))
}

pub(crate) fn record() -> RecoveryRecord {
    RecoveryRecord {
        attempt: Uuid::from_u128(1),
        time_ms: 1_700_000_000_000,
        node: "s1".to_owned(),
        source: "s3://b".to_owned(),
        is_acknowledged: true,
    }
}
