//! `/v1/operator/backup`: the verdict on backups, the settings of the servers' own, and the wait for the stores.

mod body;

use std::time::Duration;

use gocompat::GoDuration;
use http_server::Response;
use model::backup::{
    self, DestinationStatus, Rehearsal, Request, Settings, Status, StoreLocation, StoreTest,
};
use model::operation;
use rpc::OperateOptions;

use crate::call::{Call, ResponseFuture, collect_json, json};
use crate::endpoints::history::rows::known_time;
use crate::error::{bad_request, history_error};
use crate::json::{DecodeError, Encode, Reader, decode, object};
use crate::state::Api;

type Decoder = fn(&mut Reader<'_>) -> Result<Request, DecodeError>;

/// Returns the verdict.
pub(crate) fn status(call: Call<'_>) -> Result<ResponseFuture, Response> {
    let options = OperateOptions { stale: call.query.is_on("stale"), ..call.leader_options() };
    Ok(ask(&call, Request::Status, options))
}

/// Changes the settings, and returns the verdict.
pub(crate) fn configure(call: Call<'_>) -> Result<ResponseFuture, Response> {
    Ok(ask_with_body(call, body::change))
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
    Ok(ask_with_body(call, body::report))
}

/// Records a rehearsal, and returns the verdict.
pub(crate) fn rehearsal(call: Call<'_>) -> Result<ResponseFuture, Response> {
    Ok(ask_with_body(call, body::rehearsal))
}

pub(crate) fn fuzz(bytes: &[u8]) {
    for decoder in [body::change as Decoder, body::report, body::rehearsal] {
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
    Ok(json(&*result.map_err(|error| refusal(&error))?, pretty))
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

fn duration(time: Duration) -> String {
    GoDuration::from(time).to_string()
}

impl Encode for backup::Response {
    fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Self::Status(status) => status.encode(out),
            Self::Receipt(receipt) => object(out, |o| {
                o.field("RestoreIndex", &receipt.restore_index)
                    .field("Holders", &receipt.holders)
                    .field("Damaged", &receipt.damaged.as_ref().map(StoreLocation::name));
            }),
            Self::Synced(synced) => object(out, |o| {
                o.field("Index", &synced.index).field("Warnings", &synced.warnings);
                if synced.has_saved {
                    o.field("Saved", &true);
                }
            }),
            Self::Wanted(wanted) => object(out, |o| {
                o.field("Number", &wanted.number).field("Index", &wanted.index);
                if wanted.snapshot > 0 {
                    o.field("Snapshot", &wanted.snapshot);
                }
            }),
        }
    }
}

impl Encode for Status {
    fn encode(&self, out: &mut Vec<u8>) {
        object(out, |o| {
            o.field("State", self.state.name())
                .field("Problems", &self.problems)
                .field("Destinations", &self.destinations)
                .field("Settings", &self.settings)
                .field("Rehearsal", &self.rehearsal)
                .field("Tests", &self.tests);
            if let Some(due) = self.rehearsal_due {
                o.field("RehearsalDue", due.name());
            }
            if self.is_data_only {
                o.field("DataOnly", &true);
            }
            if !self.problems.is_empty() {
                o.field("Explanations", &Vec::from_iter(self.problems.iter().map(Explained)));
            }
        });
    }
}

impl Encode for backup::Problem {
    fn encode(&self, out: &mut Vec<u8>) {
        self.to_string().encode(out);
    }
}

/// A problem in the parts that the command line and the console show.
struct Explained<'a>(&'a backup::Problem);

impl Encode for Explained<'_> {
    fn encode(&self, out: &mut Vec<u8>) {
        let backup::Explanation { summary, table, choices } = self.0.explain();
        object(out, |o| {
            o.field("Summary", &summary)
                .field("Store", self.0.store().unwrap_or_default())
                .field("Table", &table)
                .field("Choices", &choices);
        });
    }
}

impl Encode for backup::Choice {
    fn encode(&self, out: &mut Vec<u8>) {
        object(out, |o| {
            o.field("Text", &self.text).field("Command", &self.command);
        });
    }
}

impl Encode for StoreTest {
    fn encode(&self, out: &mut Vec<u8>) {
        object(out, |o| {
            o.field("Server", &self.server)
                .field("Store", &self.store)
                .field("Done", &self.is_done)
                .field("Failure", &self.failure);
            if self.is_unknown {
                o.field("Unknown", &true);
            }
        });
    }
}

impl Encode for DestinationStatus {
    fn encode(&self, out: &mut Vec<u8>) {
        // A string, since many JSON parsers can't represent such large numbers.
        let snapshot = if self.snapshot == 0 { String::new() } else { self.snapshot.to_string() };
        object(out, |o| {
            o.field("ID", &self.id)
                .field("Name", &self.name.name())
                .field("Location", &self.name.to_string())
                .field("SavedBy", if self.store.is_some() { "servers" } else { "agent" })
                .field("Store", self.store.as_deref().unwrap_or_default())
                .field("Continuous", &self.is_continuous)
                .field("State", self.state.name())
                .field("Problems", &self.problems)
                .field("Snapshot", &snapshot)
                .field("SnapshotTime", &known_time(self.snapshot_ms))
                .field("DueTime", &known_time(self.due_ms))
                .field("Index", &self.index)
                .field("LagSeconds", &self.lag.as_secs())
                .field("Contents", &self.contents)
                .field("LastFailure", &self.last_failure)
                .field("Coverage", &self.coverage);
            if let Some(coverage) = self.coverage.as_ref().filter(|it| !it.loss.is_empty()) {
                o.field("Loss", &coverage.loss);
            }
            if let Some(reread) = self.coverage.as_ref().and_then(|it| it.reread) {
                o.field("Reread", &reread);
            }
            if !self.problems.is_empty() {
                o.field("Explanations", &Vec::from_iter(self.problems.iter().map(Explained)));
            }
        });
    }
}

impl Encode for backup::Coverage {
    fn encode(&self, out: &mut Vec<u8>) {
        object(out, |o| {
            o.field("Snapshots", &self.snapshots)
                .field("Spans", &self.spans)
                .field("Partial", &self.is_partial);
        });
    }
}

impl Encode for backup::Reread {
    fn encode(&self, out: &mut Vec<u8>) {
        object(out, |o| {
            o.field("Time", &known_time(self.time_ms))
                .field("Objects", &self.objects)
                .field("Unverified", &self.unverified)
                .field("Damaged", &self.damaged);
        });
    }
}

impl Encode for backup::Span {
    fn encode(&self, out: &mut Vec<u8>) {
        object(out, |o| {
            o.field("Timeline", &self.timeline.to_string())
                .field("FirstIndex", &self.first.index)
                .field("FirstTime", &known_time(self.first.time_ms))
                .field("Index", &self.last.index)
                .field("Time", &known_time(self.last.time_ms))
                .field("Contested", &self.is_contested);
        });
    }
}

impl Encode for backup::Contents {
    fn encode(&self, out: &mut Vec<u8>) {
        object(out, |o| {
            o.field("Size", &self.size).field("Index", &self.index).field("Counts", &self.counts);
        });
    }
}

impl Encode for backup::Failure {
    fn encode(&self, out: &mut Vec<u8>) {
        object(out, |o| {
            o.field("Since", &known_time(self.since_ms))
                .field("Until", &known_time(self.until_ms))
                .field("Text", &self.problem.explain().summary);
        });
    }
}

impl Encode for Settings {
    fn encode(&self, out: &mut Vec<u8>) {
        let rules = &self.rules;
        object(out, |o| {
            o.field("Stores", &self.stores)
                .field("Recipients", &self.recipients)
                .field("Interval", &rules.interval.map(duration))
                .field("Retain", &rules.retain)
                .field("RetainHourly", &rules.retain_hourly)
                .field("RetainDaily", &rules.retain_daily)
                .field("RetainWeekly", &rules.retain_weekly)
                .field("RetainMonthly", &rules.retain_monthly)
                .field("ContinuousRetain", &rules.continuous_retain.map(duration));
        });
    }
}

impl Encode for Rehearsal {
    fn encode(&self, out: &mut Vec<u8>) {
        object(out, |o| {
            o.field("Store", &self.store.name())
                .field("Location", &self.store.to_string())
                .field("PointIndex", &self.point_index)
                .field("PointTime", &known_time(self.point_time_ms))
                .field("Duration", &duration(self.duration))
                .field("Time", &known_time(self.time_ms))
                .field("Failure", &self.failure);
        });
    }
}
