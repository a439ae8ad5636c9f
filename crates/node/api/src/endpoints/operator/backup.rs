//! `/v1/operator/backup`: the verdict on backups, the settings of the servers' own, and the wait for the stores.

use bodies::backup::{
    BackupChange, BackupReceipt, BackupReport, BackupStatus, BackupSynced, BackupWanted,
    RehearsalInput,
};
use http_server::Response;
use model::backup::{self, Request};
use model::operation;
use rpc::OperateOptions;

use crate::call::{Call, ResponseFuture, collect_json, json};
use crate::error::{bad_request, history_error};
use crate::json::{DecodeError, Reader, Serialized, decode, deserialize_bounded};
use crate::state::Api;

/// The longest list in a request. The servers' own limits are lower.
const LIST_MAX: usize = 256;

type Decoder = fn(&mut Reader<'_>) -> Result<Request, DecodeError>;

/// Returns the verdict.
pub(crate) fn status(call: Call<'_>) -> Result<ResponseFuture, Response> {
    let options = OperateOptions { stale: call.query.is_on("stale"), ..call.leader_options() };
    Ok(ask(&call, Request::Status, options))
}

/// Changes the settings, and returns the verdict.
pub(crate) fn configure(call: Call<'_>) -> Result<ResponseFuture, Response> {
    Ok(ask_with_body(call, read_change))
}

/// Returns when the stores have all earlier writes, or after `?wait`.
pub(crate) fn sync(call: Call<'_>) -> Result<ResponseFuture, Response> {
    let wait = call.index_and_wait()?.1.unwrap_or(Request::SYNC_TIMEOUT);
    let request =
        if call.query.is_on("snapshot") { Request::SyncWithSnapshot } else { Request::Sync };
    Ok(ask(&call, request(wait), call.leader_options()))
}

/// Waits for a sync above `?index`.
pub(crate) fn syncs(call: Call<'_>) -> Result<ResponseFuture, Response> {
    let request = Request::AwaitSync(call.index_and_wait()?.0);
    Ok(ask(&call, request, call.leader_options()))
}

/// Takes the report of a snapshot agent.
pub(crate) fn report(call: Call<'_>) -> Result<ResponseFuture, Response> {
    Ok(ask_with_body(call, read_report))
}

/// Records a rehearsal, and returns the verdict.
pub(crate) fn rehearsal(call: Call<'_>) -> Result<ResponseFuture, Response> {
    Ok(ask_with_body(call, read_rehearsal))
}

fn read_change(reader: &mut Reader<'_>) -> Result<Request, DecodeError> {
    match deserialize_bounded::<BackupChange>(reader, LIST_MAX) {
        Ok(body) => Ok(Request::Configure(body.into())),
        // A list of all rules would hide the other fields.
        Err(DecodeError::Field(name, cause)) if matches!(*cause, DecodeError::UnknownField(_)) => {
            let expected = "expected Add, Remove, Recipients, Interval, or a rule of retention";
            Err(DecodeError::Value(expected.to_owned()).in_field(&name))
        }
        Err(error) => Err(error),
    }
}

fn read_report(reader: &mut Reader<'_>) -> Result<Request, DecodeError> {
    let body: BackupReport = deserialize_bounded(reader, LIST_MAX)?;
    Ok(Request::Report(body.try_into()?))
}

fn read_rehearsal(reader: &mut Reader<'_>) -> Result<Request, DecodeError> {
    let body: RehearsalInput = deserialize_bounded(reader, LIST_MAX)?;
    Ok(Request::Rehearsal(body.try_into()?))
}

pub(crate) fn fuzz(bytes: &[u8]) {
    for decoder in [read_change as Decoder, read_report, read_rehearsal] {
        let _ = decode(bytes, decoder);
    }
}

fn ask(call: &Call<'_>, request: Request, options: OperateOptions) -> ResponseFuture {
    let (api, pretty) = (call.api.clone(), call.pretty());
    ResponseFuture::new(async move { send(&api, request, options, pretty).await })
}

fn ask_with_body(call: Call<'_>, decoder: Decoder) -> ResponseFuture {
    let (api, options, pretty) = (call.api.clone(), call.leader_options(), call.pretty());
    ResponseFuture::new(async move {
        let request = decode(&collect_json(&api, call.body).await?, decoder)
            .map_err(|cause| bad_request(format!("Request decode failed: {cause}")))?;
        send(&api, request, options, pretty).await
    })
}

async fn send(
    api: &Api,
    request: Request,
    options: OperateOptions,
    pretty: bool,
) -> Result<Response, Response> {
    let result = api.cluster.operate(operation::Backup(Box::new(request)), options).await;
    Ok(match *result.map_err(|error| refusal(&error))? {
        backup::Response::Status(status) => json(&Serialized(BackupStatus::from(&*status)), pretty),
        backup::Response::Receipt(receipt) => {
            json(&Serialized(BackupReceipt::from(receipt)), pretty)
        }
        backup::Response::Synced(synced) => json(&Serialized(BackupSynced::from(&synced)), pretty),
        backup::Response::Wanted(wanted) => json(&Serialized(BackupWanted::from(wanted)), pretty),
    })
}

/// Tells servers that have no backups, such as HashiCorp's, from those that fail.
fn refusal(error: &model::Error) -> Response {
    match error.kind() {
        model::Error::Unsupported(server) if server.has_reported => {
            Response::text(http_server::StatusCode::NOT_IMPLEMENTED, error.to_string())
        }
        _ => history_error(error),
    }
}
