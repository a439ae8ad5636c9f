//! `/v1/catalog/`: nodes and services.

use std::sync::Arc;

use bytes::Bytes;
use http_server::{Response, ResponseBody};
use model::{
    CatalogNodes, CatalogService, CatalogServices, Command, CommandResponse, Error, Instance,
    MatchingServices, ServiceTags, Text,
};
use rpc::{Cluster, ListBody, ReadOptions, WithMeta, WriteOptions};
use scheduler::Priority;

use crate::call::selection::Selection;
use crate::call::translate;
use crate::call::{
    Call, ResponseFuture, collect_json, decode_body, json, json_body, read_error, with_meta,
};
use crate::error::{bad_request, cluster_error, internal_error};
use crate::json::{Encode, decode, object, render};

mod body;
pub(crate) mod fields;
mod hashstructure;
mod node_services;
mod rows;
mod service;

pub(crate) use body::{read_check, read_node};
use body::{read_deregistration, read_registration};
pub(crate) use fields::skip_or_refuse;
pub(crate) use node_services::{node, node_services};
pub(crate) use rows::{EncodeRow, RowFormat, write_short_check};
use service::ServiceNode;
pub(crate) use service::{ShortService, content_hash, read_service};

/// The longest list of service names that is encoded on the event loop.
const INLINE_SERVICES_MAX: usize = 4096;

/// Returns the names of all known datacenters, nearest first.
pub(crate) fn datacenters(call: Call<'_>) -> Result<ResponseFuture, Response> {
    let (api, pretty) = (call.api.clone(), call.pretty());
    Ok(ResponseFuture::new(async move {
        let names = api.cluster.datacenters().await.map_err(|error| cluster_error(&error))?;
        Ok(json(&names.unwrap_or_else(|| vec![api.agent.datacenter().into()]), pretty))
    }))
}

/// Returns all nodes.
pub(crate) fn nodes(call: Call<'_>) -> Result<ResponseFuture, Response> {
    let options = call.read_options()?;
    let format = call.row_format();
    let translates = call.uses_wan_addresses();
    let encode = move |mut node, out: &mut Vec<u8>| {
        if translates {
            translate::node(&mut node);
        }
        format.show(&node).encode(out);
    };
    let selection = call.selection_by_node(filter::catalog::node, |node| node);
    Ok(call.read_list(CatalogNodes, options, selection, |node| &node.name, encode))
}

/// Returns the names of all services with their tags. Clients that get the same list share its JSON.
pub(crate) fn services(call: Call<'_>) -> Result<ResponseFuture, Response> {
    let options = call.read_options()?;
    let pretty = call.pretty();
    let request = MatchingServices {
        expression: call.filter_expression(),
        node_meta: call.node_meta(),
        datacenter: call.row_format().datacenter,
    };
    let selection = call.selection(filter::catalog::service_node);
    let show = move |list: ListBody<ServiceTags>| async move {
        let list = list.whole().await.map_err(|error| read_error(&error))?;
        let is_long = list.len() > INLINE_SERVICES_MAX && list.rendered(pretty).get().is_none();
        let encode =
            move || Arc::clone(list.rendered(pretty).get_or_init(|| render(&list, pretty).into()));
        let encoded =
            if is_long { scheduler::offload(Priority::Low, encode).await } else { encode() };
        Ok(json_body(ResponseBody::Full(Bytes::from_owner(encoded))))
    };
    if selection.is_empty() && request.node_meta.is_empty() {
        let read = call.list_read(&options).respond((CatalogServices, options), read_error, show);
        return Ok(ResponseFuture::new(read));
    }
    let (cluster, with_consistency) = (call.read_cluster(), call.consistency_header(&options));
    Ok(ResponseFuture::new(async move {
        let WithMeta { response, meta } =
            matching_services(cluster, selection, request, options).await?;
        Ok(with_meta(with_consistency(show(ListBody::Whole(response)).await?), &meta))
    }))
}

/// Lets the servers select among all instances. The agent only validates the expression.
async fn matching_services(
    cluster: Cluster,
    selection: Selection<Instance>,
    request: MatchingServices,
    options: ReadOptions,
) -> Result<WithMeta<ServiceTags>, Response> {
    selection.compile().await?;
    let result = cluster.read(request, options).await;
    let WithMeta { response, mut meta } = result.map_err(|error| read_error(&error))?;
    let services = response.map_err(|error| bad_request(error.to_string()))?;
    meta.is_filtered = services.is_filtered;
    Ok(WithMeta { response: services.rows.into(), meta })
}

/// Returns the instances of a service.
pub(crate) fn service(call: Call<'_>) -> Result<ResponseFuture, Response> {
    let options = call.read_options()?;
    let request = CatalogService {
        service: Text::from(call.required_path_param("Missing service name")?),
        tag: call.query.get("tag").map(Text::from),
    };
    let format = call.row_format();
    let translates = call.uses_wan_addresses();
    let encode = move |instance: Arc<Instance>, out: &mut Vec<u8>| {
        let translated = translates.then(|| translate::instance(&instance)).flatten();
        format.show(&ServiceNode(&translated.unwrap_or_else(|| instance.shown()))).encode(out);
    };
    let selection = call.instance_selection(filter::catalog::service_node);
    Ok(call.read_list(request, options, selection, node_name, encode))
}

fn node_name(instance: &Arc<Instance>) -> &Text {
    &instance.node.name
}

/// Registers a node, and with it a service and checks.
pub(crate) fn register(call: Call<'_>) -> Result<ResponseFuture, Response> {
    let pretty = call.pretty();
    let options = call.write_options();
    let api = call.api.clone();
    Ok(ResponseFuture::new(async move {
        let body = collect_json(&api, call.body).await?;
        let (registration, datacenter) = decode_body(&body, read_registration)?;
        drop(body);
        model::validate::registration(&registration).map_err(internal_error)?;
        let command = Command::Register(Box::new(registration));
        respond(api.cluster.write(command, in_datacenter(options, datacenter)).await, pretty)
    }))
}

/// Deregisters a node, a service or a check.
pub(crate) fn deregister(call: Call<'_>) -> Result<ResponseFuture, Response> {
    let pretty = call.pretty();
    let options = call.write_options();
    let api = call.api.clone();
    Ok(ResponseFuture::new(async move {
        let body = collect_json(&api, call.body).await?;
        let (deregistration, datacenter) = decode_body(&body, read_deregistration)?;
        drop(body);
        let command = Command::Deregister(deregistration);
        respond(api.cluster.write(command, in_datacenter(options, datacenter)).await, pretty)
    }))
}

/// Lets the `datacenter` of a request body take precedence over `?dc`.
fn in_datacenter(options: WriteOptions, datacenter: Text) -> WriteOptions {
    if datacenter.is_empty() { options } else { WriteOptions { datacenter, ..options } }
}

fn respond(result: Result<CommandResponse, Error>, pretty: bool) -> Result<Response, Response> {
    result.map(|_| json(&true, pretty)).map_err(|error| cluster_error(&error))
}

/// The tags of services by name, as an object that is sorted by name.
impl Encode for ServiceTags {
    fn encode(&self, out: &mut Vec<u8>) {
        let mut entries: Vec<_> = self.iter().collect();
        entries.sort_by(|a, b| a.0.cmp(&b.0));
        object(out, |o| {
            for (name, values) in entries {
                o.entry(name, values);
            }
        });
    }
}

pub(crate) fn fuzz(bytes: &[u8]) {
    let _ = decode(bytes, read_registration);
    let _ = decode(bytes, read_deregistration);
}
