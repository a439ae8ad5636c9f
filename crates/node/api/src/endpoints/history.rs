//! `/v1/history/`: changes, the past of keys, undo, purge, settings, and the export for backups.

mod body;
mod parameters;
mod point;
mod refusal;
mod rows;

use std::time::Duration;

use bodies::history::{KeyCount, Reverted};
use http_server::{Response, StatusCode};
use model::history::{
    HistoryKeyCount, HistoryKv, HistoryOp, HistoryStatus, Refusal, RestoreChoices, UndoRequest,
    UndoScope,
};
use model::{
    Command, CommandResponse, KeySummaries, KeySummary, Summary, Text, TypedRead, operation,
};
use rpc::{ReadOptions, WithMeta};

use crate::call::options::parse_u64;
use crate::call::{Call, ResponseFuture, collect_json, decode_body, json, json_list, with_meta};
use crate::endpoints::kv;
use crate::endpoints::summary::INLINE_ROWS_MAX;
use crate::error::{bad_request, history_error};
use crate::json::Serialized;
use parameters::Parameters;
pub use point::{PointError, parse_point};
pub use rows::render_change;

/// The prefix of the past of keys.
pub(crate) const KV_PREFIX: &str = "/v1/history/kv/";

/// The longest wait of the feed and the export.
const WAIT_MAX: Duration = Duration::from_secs(10 * 60);

/// Lists changes; with `?wait` it blocks while the list would be empty.
pub(crate) fn changes(call: Call<'_>) -> Result<ResponseFuture, Response> {
    let request = parameters::changes(&call.query)?;
    let (format, pretty) = (call.row_format(), call.pretty());
    read(&call, request, move |changes| rows::changes(changes, format, pretty))
}

/// Counts the keys with `?prefix` that one record has changed.
pub(crate) fn count(call: Call<'_>) -> Result<ResponseFuture, Response> {
    Parameters::check(&call.query, &["prefix"])?;
    let index = parse_u64(call.path_param)
        .ok_or_else(|| bad_request("Invalid index: expected /v1/history/count/INDEX"))?;
    let prefix = call.query.get("prefix").map(Text::from).unwrap_or_default();
    let pretty = call.pretty();
    read(&call, HistoryKeyCount { index, prefix }, move |count| {
        json(&Serialized(KeyCount::from(&count)), pretty)
    })
}

/// Returns a key as it was at `?at`, or with `?recurse` all keys with a prefix.
pub(crate) fn past(call: Call<'_>) -> Result<ResponseFuture, Response> {
    let given = Parameters::check(&call.query, &["at", "recurse", "raw"])?;
    let (key, recurse) = keys(&call, &given)?;
    // As in `/v1/kv/`, a list has no raw form.
    let is_raw = given.flag("raw")? && !recurse;
    let request = HistoryKv { key, recurse, at: given.at()? };
    let pretty = call.pretty();
    read(&call, request, move |entries| match entries.first() {
        None => Response::new(StatusCode::NOT_FOUND),
        Some(entry) if is_raw => kv::raw(entry),
        Some(_) => json_list(entries, pretty),
    })
}

/// Lists or searches the keys as of `?at`, for `/v1/internal/ui/keys`.
pub(super) fn past_summaries(
    call: &Call<'_>,
    wanted: KeySummaries,
    show: fn(Summary<KeySummary>, bool) -> Response,
) -> Result<ResponseFuture, Response> {
    let known = ["at", "prefix", "separator", "contains", "limit"];
    let at = Parameters::check(&call.query, &known)?.at()?;
    let request = HistoryKv { key: wanted.prefix.clone(), recurse: true, at };
    let (cluster, options, pretty) = (call.read_cluster(), call.read_options()?, call.pretty());
    Ok(ResponseFuture::new(async move {
        let result = cluster.read(request, options).await;
        let WithMeta { response, meta } = result.map_err(|error| history_error(&error))?;
        let is_long = response.as_ref().is_ok_and(|entries| entries.len() > INLINE_ROWS_MAX);
        let render = move || match response {
            Ok(entries) => show(wanted.summarize(&mut entries.iter(), &|_| true), pretty),
            Err(refused) => refusal::response(&refused, pretty),
        };
        let response = if is_long {
            scheduler::offload(scheduler::Priority::Low, render).await
        } else {
            render()
        };
        Ok(with_meta(response, &meta))
    }))
}

/// Returns a key, or with `?recurse` all keys with a prefix, to their state at `?at`.
pub(crate) fn revert(call: Call<'_>) -> Result<ResponseFuture, Response> {
    let given = Parameters::check(
        &call.query,
        &["at", "recurse", "merge", "force", "dry-run", "fingerprint"],
    )?;
    let (key, recurse) = keys(&call, &given)?;
    let scope = UndoScope::Keys { key, recurse, at: given.at()?, merge: given.flag("merge")? };
    reverse(&call, scope, &given)
}

/// Reverses the changes of one record.
pub(crate) fn undo(call: Call<'_>) -> Result<ResponseFuture, Response> {
    let known =
        ["force", "skip-changed", "dry-run", "revive-deleted-tokens", "no-undo", "fingerprint"];
    let given = Parameters::check(&call.query, &known)?;
    let index = parse_u64(call.path_param)
        .ok_or_else(|| bad_request("Invalid index: expected /v1/history/undo/INDEX"))?;
    reverse(&call, UndoScope::Record(index), &given)
}

/// Reverses all changes that the token `?author` has made after `?since`.
pub(crate) fn undo_author(call: Call<'_>) -> Result<ResponseFuture, Response> {
    let known = ["author", "since", "force", "skip-changed", "dry-run", "fingerprint"];
    let given = Parameters::check(&call.query, &known)?;
    let missing = || bad_request("Missing ?author: expected the accessor of a token");
    let accessor = given.accessor("author")?.ok_or_else(missing)?;
    reverse(&call, UndoScope::Author { accessor, since: given.since()? }, &given)
}

/// Removes the earlier versions of the objects that the body names.
pub(crate) fn purge(call: Call<'_>) -> Result<ResponseFuture, Response> {
    Parameters::check(&call.query, &[])?;
    let (api, options, pretty) = (call.api.clone(), call.write_options(), call.pretty());
    Ok(ResponseFuture::new(async move {
        let purge = decode_body(&collect_json(&api, call.body).await?, body::read_purge)?;
        let command = Command::History(Box::new(HistoryOp::Purge(purge)));
        let result = api.cluster.write(command, options).await;
        Ok(match result.map_err(|error| history_error(&error))? {
            CommandResponse::Applied(false) => refusal::response(&Refusal::Disabled, pretty),
            _ => json(&true, pretty),
        })
    }))
}

/// Ends the report of all large losses.
pub(crate) fn acknowledge(call: Call<'_>) -> Result<ResponseFuture, Response> {
    Parameters::check(&call.query, &[])?;
    let (api, options, pretty) = (call.api.clone(), call.write_options(), call.pretty());
    Ok(ResponseFuture::new(async move {
        let command = Command::History(Box::new(HistoryOp::Acknowledge(None)));
        api.cluster.write(command, options).await.map_err(|error| history_error(&error))?;
        Ok(json(&true, pretty))
    }))
}

/// Returns the settings of history, and what the answering server has of it.
pub(crate) fn status(call: Call<'_>) -> Result<ResponseFuture, Response> {
    Parameters::check(&call.query, &[])?;
    let pretty = call.pretty();
    Ok(call.read(HistoryStatus, call.read_options()?, move |status| status_json(&status, pretty)))
}

/// Changes the settings that the body names, and returns the status.
pub(crate) fn configure(call: Call<'_>) -> Result<ResponseFuture, Response> {
    Parameters::check(&call.query, &[])?;
    let (api, pretty) = (call.api.clone(), call.pretty());
    // A stale read could show the settings from before the change.
    let reading = ReadOptions { consistency: rpc::Consistency::Default, ..call.read_options()? };
    let writing = call.write_options();
    Ok(ResponseFuture::new(async move {
        let change = decode_body(&collect_json(&api, call.body).await?, body::read_config)?;
        let command = Command::History(Box::new(HistoryOp::Configure(change)));
        api.cluster.write(command, writing).await.map_err(|error| history_error(&error))?;
        let status = api.cluster.read(HistoryStatus, reading).await;
        Ok(status_json(&status.map_err(|error| history_error(&error))?.response, pretty))
    }))
}

fn status_json(status: &model::history::Status, pretty: bool) -> Response {
    json(&Serialized(bodies::history::HistoryStatus::from(status)), pretty)
}

/// Returns records in their binary form, with all secrets. It blocks like [`changes`].
pub(crate) fn export(call: Call<'_>) -> Result<ResponseFuture, Response> {
    read(&call, parameters::export(&call.query)?, |export| {
        Response::new(StatusCode::OK)
            .with_header("Content-Type", "application/octet-stream")
            .with_header("X-Consul-History-Cursor", export.cursor.to_string())
            .with_header("X-Consul-History-More", if export.more { "true" } else { "false" })
            .with_header("X-Consul-Timeline", export.cursor.timeline.to_string())
            .with_body(export.records)
    })
}

/// Returns the key of the path, and whether it is a prefix.
fn keys(call: &Call<'_>, given: &Parameters<'_>) -> Result<(Text, bool), Response> {
    let recurse = given.flag("recurse")?;
    if !recurse {
        call.required_path_param(kv::MISSING_KEY)?;
    }
    Ok((Text::from(call.path_param), recurse))
}

/// Sends a read that history may refuse, and renders its result with `show`.
fn read<T: Send, Q: TypedRead<Response = Result<T, Refusal>> + 'static>(
    call: &Call<'_>,
    request: Q,
    show: impl FnOnce(T) -> Response + Send + 'static,
) -> Result<ResponseFuture, Response> {
    let mut options = call.read_options()?;
    if let (_, wait @ Some(_)) = call.index_and_wait()? {
        // The request says where it continues, so any index makes it a blocking query.
        (options.index, options.wait) = (1, call.bounded_wait(wait).min(WAIT_MAX));
    }
    let (cluster, pretty) = (call.read_cluster(), call.pretty());
    Ok(ResponseFuture::new(async move {
        let result = cluster.read(request, options).await;
        let WithMeta { response, meta } = result.map_err(|error| history_error(&error))?;
        let response = response.map_or_else(|refused| refusal::response(&refused, pretty), show);
        Ok(with_meta(response, &meta))
    }))
}

/// Asks the leader for an undo or a revert.
fn reverse(
    call: &Call<'_>,
    scope: UndoScope,
    given: &Parameters<'_>,
) -> Result<ResponseFuture, Response> {
    let (force, skip_changed) = (given.flag("force")?, given.flag("skip-changed")?);
    let restore = RestoreChoices {
        revives_deleted_tokens: given.flag("revive-deleted-tokens")?,
        no_undo: given.flag("no-undo")?,
    };
    let dry_run = given.flag("dry-run")?;
    let fingerprint = given.fingerprint()?;
    let request = UndoRequest { scope, force, skip_changed, dry_run, restore, fingerprint };
    let (cluster, options, pretty) =
        (call.api.cluster.clone(), call.leader_options(), call.pretty());
    Ok(ResponseFuture::new(async move {
        let result = cluster.operate(operation::Undo(Box::new(request)), options).await;
        Ok(match *result.map_err(|error| history_error(&error))? {
            Ok(reverted) => json(&Serialized(Reverted::from(&reverted)), pretty),
            Err(refused) => refusal::response(&refused, pretty),
        })
    }))
}

/// Decodes the bytes as each body, and as the query string of each read.
pub(crate) fn fuzz(bytes: &[u8]) {
    let _ = crate::json::decode(bytes, body::read_purge);
    let _ = crate::json::decode(bytes, body::read_config);
    if let Ok(query) = crate::call::query_string::QueryString::parse(Some(bytes)) {
        let _ = parameters::changes(&query);
        let _ = parameters::export(&query);
    }
}
