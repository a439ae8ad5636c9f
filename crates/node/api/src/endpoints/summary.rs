//! `/v1/internal/ui/`: the summaries that the web console shows.

use std::sync::Arc;

use http_server::{Response, StatusCode};
use model::{
    Criteria, Error, FailingChecks, KeySummaries, KeySummary, NodeSummaries, NodeSummary,
    SERF_HEALTH, ServiceSummaries, Summary, Text, TypedRead,
};
use rpc::{Consistency, ReadOptions, WithMeta};
use scheduler::Priority;

use crate::call::options::parse_u64;
use crate::call::{
    Call, ResponseFuture, json, json_list, json_rows, mark_filtered, read_error, with_meta,
};
use crate::endpoints::history;
use crate::error::{bad_request, internal_error};
use crate::gzip;
use crate::json::{Encode, Envelope, Serialized};

mod rows;

use rows::SummaryRow;

/// The most rows, including nested ones, that are encoded on the event loop.
pub(super) const INLINE_ROWS_MAX: usize = 512;

const KEYS_DEFAULT: usize = 1000;
const ROWS_MAX: usize = 100_000;

/// The longest `?contains`, in bytes. It is compared with every key.
const SEARCH_BYTES_MAX: usize = 1024;

/// Returns all services with their health.
pub(crate) fn services(call: Call<'_>) -> Result<ResponseFuture, Response> {
    read(&call, ServiceSummaries, |summary, pretty| json_list(summary.rows, pretty))
}

/// Returns nodes with their services and checks.
pub(crate) fn nodes(call: Call<'_>) -> Result<ResponseFuture, Response> {
    let request = match (call.query.get("node"), call.query.get("service")) {
        (None, None) => NodeSummaries::All,
        (Some(node), None) => NodeSummaries::Node(node.into()),
        (None, Some(service)) => NodeSummaries::Service(service.into()),
        (Some(_), Some(_)) => return Err(bad_request("Cannot specify ?node with ?service")),
    };
    if !call.query.is_on("brief") {
        let passing = count("passing", call.query.non_empty("passing"))?;
        return read(&call, request, move |mut summary, pretty| {
            if let Some(passing) = passing {
                limit_passing_checks(&mut summary.rows, passing);
            }
            json_list(summary.rows, pretty)
        });
    }
    let criteria = Some(Arc::new(Criteria { is_abridged: true, ..Criteria::default() }));
    let options = ReadOptions { criteria, ..call.read_options()? };
    Ok(read_with(&call, request, options, |mut summary, pretty| {
        summary.rows.iter_mut().for_each(NodeSummary::abridge);
        json_list(summary.rows, pretty)
    }))
}

/// Keeps the first passing checks. That of gossip always stays, since it shows that a node has an agent.
fn limit_passing_checks(nodes: &mut [NodeSummary], limit: usize) {
    let mut seen = 0;
    for node in nodes {
        node.checks.retain(|it| {
            let is_counted = it.check.is_passing() && it.check.check_id != SERF_HEALTH;
            seen += usize::from(is_counted);
            !is_counted || seen <= limit
        });
    }
}

/// Parses a parameter that is a number of rows.
fn count(name: &str, value: Option<&[u8]>) -> Result<Option<usize>, Response> {
    let parse = |text| {
        parse_u64(text)
            .and_then(|count| usize::try_from(count).ok())
            .filter(|count| *count <= ROWS_MAX)
            .ok_or_else(|| bad_request(format!("Invalid {name}: expected 0 to {ROWS_MAX}")))
    };
    value.map(parse).transpose()
}

/// Returns one node. As in Consul 0.7.1, the body is empty if it doesn't exist.
pub(crate) fn node(call: Call<'_>) -> Result<ResponseFuture, Response> {
    let request = NodeSummaries::Node(call.required_path_param("Missing node name")?.into());
    read(&call, request, |summary, pretty| match summary.rows.first() {
        Some(node) => json(node, pretty),
        None => Response::new(StatusCode::OK),
    })
}

/// Returns the number of nodes, and the checks that are not passing.
pub(crate) fn problems(call: Call<'_>) -> Result<ResponseFuture, Response> {
    read(&call, FailingChecks, |summary, pretty| {
        let body = bodies::summary::Problems { node_count: summary.total, checks: Vec::new() };
        let envelope = Envelope::of_first_list(&Serialized(body));
        json_rows(envelope, summary.rows, |check, out| check.encode(out), pretty)
    })
}

/// Returns what `consul status` says. The requests that it is made of check the token.
pub(crate) fn status(call: Call<'_>) -> Result<ResponseFuture, Response> {
    let (own, asked) = (call.api.agent.datacenter(), call.datacenter_name());
    if asked != own {
        return Err(bad_request(format!("This agent is in {own}; ask an agent in {asked}")));
    }
    let Some(report) = call.api.config.report_status.clone() else {
        return Err(Response::text(StatusCode::NOT_IMPLEMENTED, "The status is not configured"));
    };
    let (token, pretty) = (call.request_token(), call.pretty());
    Ok(ResponseFuture::new(async move {
        Ok(json(&Serialized(report(token).await.map_err(internal_error)?), pretty))
    }))
}

/// Lists or searches keys, without their values; with `?at`, those of the past.
pub(crate) fn keys(call: Call<'_>) -> Result<ResponseFuture, Response> {
    let text = |value: Option<&[u8]>| Text::from(value.unwrap_or_default());
    let request = KeySummaries {
        prefix: text(call.query.get("prefix")),
        separator: text(call.query.get("separator")),
        contains: text(call.query.get("contains")),
        locked_only: call.query.is_on("locked"),
        limit: count("limit", call.query.non_empty("limit"))?.unwrap_or(KEYS_DEFAULT),
    };
    if request.contains.len() > SEARCH_BYTES_MAX {
        return Err(bad_request(format!("Search text exceeds {SEARCH_BYTES_MAX} byte limit")));
    }
    if call.query.has("at") {
        return history::past_summaries(&call, request, keys_json);
    }
    read(&call, request, keys_json)
}

fn keys_json(summary: Summary<KeySummary>, pretty: bool) -> Response {
    let body = bodies::summary::KeySummaries { total: summary.total, keys: Vec::new() };
    let write = |key: KeySummary, out: &mut Vec<u8>| {
        Serialized(bodies::summary::KeySummary::from(&key)).encode(out);
    };
    json_rows(Envelope::of_first_list(&Serialized(body)), summary.rows, write, pretty)
}

/// Reads a summary and renders it with `show`. Without a leader it falls back to a stale read, as Consul 0.7.1 does.
fn read<Q, T>(
    call: &Call<'_>,
    request: Q,
    show: impl FnOnce(Summary<T>, bool) -> Response + Send + 'static,
) -> Result<ResponseFuture, Response>
where
    Q: TypedRead<Response = Summary<T>> + Clone + 'static,
    T: SummaryRow,
{
    Ok(read_with(call, request, call.read_options()?, show))
}

fn read_with<Q, T>(
    call: &Call<'_>,
    request: Q,
    options: ReadOptions,
    show: impl FnOnce(Summary<T>, bool) -> Response + Send + 'static,
) -> ResponseFuture
where
    Q: TypedRead<Response = Summary<T>> + Clone + 'static,
    T: SummaryRow,
{
    let cluster = call.read_cluster();
    let (pretty, accepts_gzip) = (call.pretty(), gzip::is_accepted(call.request));
    ResponseFuture::new(async move {
        let mut result = cluster.read(request.clone(), options.clone()).await;
        let has_no_leader = result.as_ref().is_err_and(|error| *error.kind() == Error::NoLeader);
        if has_no_leader && options.consistency == Consistency::Default {
            let stale = ReadOptions { consistency: Consistency::Stale, ..options };
            result = cluster.read(request, stale).await;
        }
        let WithMeta { response: summary, meta } = result.map_err(|error| read_error(&error))?;
        let is_filtered = summary.is_filtered;
        let response = if is_long(&summary.rows) {
            scheduler::offload(Priority::Low, move || show(summary, pretty)).await
        } else {
            show(summary, pretty)
        };
        let response = with_meta(response, &meta).with_header("Vary", "Accept-Encoding");
        let response = mark_filtered(response, is_filtered);
        Ok(if accepts_gzip { gzip::compress(response) } else { response })
    })
}

/// Returns whether even the first chunk belongs in the background: a single row can have thousands of nested ones.
fn is_long(rows: &[impl SummaryRow]) -> bool {
    rows.len() > INLINE_ROWS_MAX
        || rows.iter().map(|row| 1 + row.nested_rows()).sum::<usize>() > INLINE_ROWS_MAX
}
