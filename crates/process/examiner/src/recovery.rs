//! Asks a server what it knows of recoveries, with the caller's token.
//!
//! That is no part of its report, since a client agent may get no reports. It needs no leader.

use doctor::facts::{Observed, PastRecovery, Recovery};
use jiff::Timestamp;
use model::trust::{RecoveryRecord, RecoveryStatus};
use model::{Operation, OperationResponse, Text};
use rpc::{
    CallError, Hop, OperateOptions, Pool, Request, Response, RpcClient as _, ServerAddress,
    ServerError,
};

use super::timeout::bounded;

/// Returns `None` if the server has a release that can't tell.
pub(super) async fn fetch(
    pool: &Pool,
    server: &ServerAddress,
    token: &Text,
) -> Option<Observed<Recovery>> {
    let options = OperateOptions { token: token.clone(), ..OperateOptions::default() };
    let request = Request::Operate(Operation::RecoveryStatus, options);
    let status = async {
        match pool.call(server, Hop::First, request).await {
            Ok(Response::Operate(OperationResponse::RecoveryStatus(status))) => {
                Ok(Some(facts(*status)))
            }
            Ok(_) => Err("unexpected response type".to_owned()),
            Err(CallError::Server(ServerError::Failed(error))) if error.is_unsupported() => {
                Ok(None)
            }
            Err(error) => Err(error.to_string()),
        }
    };
    bounded(status).await.transpose()
}

pub(super) fn facts(status: RecoveryStatus) -> Recovery {
    let RecoveryStatus { applied_index, unacknowledged, problems } = status;
    let unacknowledged = unacknowledged.into_iter().map(past_recovery).collect();
    Recovery { applied_index, unacknowledged, problems }
}

fn past_recovery(record: RecoveryRecord) -> PastRecovery {
    let seconds = i64::try_from(record.time_ms / 1000).unwrap_or(i64::MAX);
    let time = Timestamp::from_second(seconds).unwrap_or(Timestamp::MAX);
    PastRecovery { time: time.to_string(), node: record.node, source: record.source }
}
