//! `/v1/health/`: health checks, and service instances with their checks.

use std::sync::Arc;

use gocompat::strconv::parse_bool;
use http_server::Response;
use model::{
    Check, CheckList, HealthChecks, HealthNode, HealthService, HealthState, Instance,
    MatchingChecks, Text, TypedRead,
};
use rpc::ReadOptions;

use crate::call::translate;
use crate::call::{Call, ResponseFuture};
use crate::endpoints::catalog::RowFormat;
use crate::error::bad_request;
use crate::json::Encode;

pub(crate) mod metrics;
pub(crate) mod services;
pub(crate) mod unattended;

/// Returns the checks of a node.
pub(crate) fn node(call: Call<'_>) -> Result<ResponseFuture, Response> {
    let options = call.read_options()?;
    let node = Text::from(call.required_path_param("Missing node name")?);
    Ok(read_checks(&call, HealthNode { node }, options))
}

/// Returns the checks of a service.
pub(crate) fn checks(call: Call<'_>) -> Result<ResponseFuture, Response> {
    let options = call.read_options()?;
    let service = Text::from(call.required_path_param("Missing service name")?);
    Ok(read_by_node_meta(&call, CheckList::Service(HealthChecks { service }), options))
}

/// Returns the checks in a state.
pub(crate) fn state(call: Call<'_>) -> Result<ResponseFuture, Response> {
    let options = call.read_options()?;
    let state = Text::from(call.required_path_param("Missing check state")?);
    Ok(read_by_node_meta(&call, CheckList::State(HealthState { state }), options))
}

/// Applies `?node-meta` on the servers, since a check has only the name of its node.
fn read_by_node_meta(call: &Call<'_>, list: CheckList, options: ReadOptions) -> ResponseFuture {
    let node_meta = call.node_meta();
    match list {
        list if !node_meta.is_empty() => {
            read_checks(call, MatchingChecks { list, node_meta }, options)
        }
        CheckList::Service(request) => read_checks(call, request, options),
        CheckList::State(request) => read_checks(call, request, options),
    }
}

fn read_checks<Q>(call: &Call<'_>, request: Q, options: ReadOptions) -> ResponseFuture
where
    Q: TypedRead<Response = Vec<Arc<Check>>> + 'static,
{
    let format = call.row_format();
    let selection = call.selection(filter::catalog::check);
    let encode = move |check: Arc<Check>, out: &mut Vec<u8>| format.show(&check).encode(out);
    call.read_list(request, options, selection, |check| &check.node, encode)
}

/// Returns the instances of a service with their nodes and checks.
pub(crate) fn service(call: Call<'_>) -> Result<ResponseFuture, Response> {
    let options = call.read_options()?;
    let request = HealthService {
        service: Text::from(call.required_path_param("Missing service name")?),
        tag: call.query.get("tag").map(Text::from),
        passing_only: is_passing_only(&call)?,
    };
    let format = call.row_format();
    let translates = call.uses_wan_addresses();
    let selection = call.instance_selection(filter::catalog::instance);
    Ok(call.read_list(request, options, selection, node_name, instance_encoder(format, translates)))
}

fn is_passing_only(call: &Call<'_>) -> Result<bool, Response> {
    match call.query.get("passing") {
        None => Ok(false),
        Some([]) => Ok(true),
        Some(value) => str::from_utf8(value)
            .ok()
            .and_then(parse_bool)
            .ok_or_else(|| bad_request("Invalid value for ?passing")),
    }
}

fn node_name(instance: &Arc<Instance>) -> &Text {
    &instance.node.name
}

/// Returns the encoder of service instances, which copies their cached JSON.
///
/// This is the most frequent read of a cluster, and its result rarely changes.
pub(crate) fn instance_encoder(
    format: RowFormat,
    uses_wan_addresses: bool,
) -> impl Fn(Arc<Instance>, &mut Vec<u8>) {
    move |instance, out| match uses_wan_addresses.then(|| translate::instance(&instance)).flatten()
    {
        Some(translated) => format.show(&translated).encode(out),
        None => encode_cached(&instance, &format, out),
    }
}

/// One cache is enough: an instance belongs to one datacenter, and a process has one kind of responses.
fn encode_cached(instance: &Instance, format: &RowFormat, out: &mut Vec<u8>) {
    if let Some(cached) = instance.rendered.get() {
        return out.extend_from_slice(cached.as_bytes());
    }
    let start = out.len();
    format.show(&instance.shown()).encode(out);
    if let Some(json) = model::CachedJson::new(&out[start..]) {
        // Another thread may have been first.
        let _ = instance.rendered.set(json);
    }
}
