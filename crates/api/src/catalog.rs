//! `/v1/catalog/`: nodes and services.

use std::sync::Arc;

use bytes::Bytes;
use model::{
    CatalogNode, CatalogNodes, CatalogService, CatalogServices, Command, Instance, NodeServices,
    Service, ServiceTags, Text,
};
use rpc::{WithMeta, WriteOptions};
use scheduler::Priority;

use crate::call::{
    Call, ResponseFuture, collect_json, decode_body, json, json_body, json_rows, read_error,
    with_meta,
};
use crate::error::cluster_error;
use crate::http::{Response, ResponseBody};
use crate::json::{Encode, Envelope, decode, object, render};
use crate::routes::Api;
use crate::translate;

mod body;
pub(crate) mod fields;
mod rows;

pub(crate) use body::{read_check, read_node, read_service};
use body::{read_deregistration, read_registration};
pub(crate) use fields::skip_or_refuse;
use rows::ServiceNode;
pub(crate) use rows::{EncodeRow, RowFormat};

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
    let (pretty, format) = (call.pretty(), call.row_format());
    let translates = call.uses_wan_addresses();
    let encode = move |mut node, out: &mut Vec<u8>| {
        if translates {
            translate::node(&mut node);
        }
        format.show(&node).encode(out);
    };
    let show = move |nodes| json_rows(Envelope::array(), nodes, encode, pretty);
    Ok(call.read_list(CatalogNodes, options, |node| &node.name, show))
}

/// Returns the names of all services with their tags. Clients that get the same list share its JSON.
pub(crate) fn services(call: Call<'_>) -> Result<ResponseFuture, Response> {
    let options = call.read_options()?;
    let pretty = call.pretty();
    let cluster = call.api.cluster.clone();
    Ok(ResponseFuture::new(async move {
        let result = cluster.read(CatalogServices, options).await;
        let WithMeta { response: list, meta } = result.map_err(|error| read_error(&error))?;
        let is_long = list.len() > INLINE_SERVICES_MAX && list.rendered(pretty).get().is_none();
        let encode =
            move || Arc::clone(list.rendered(pretty).get_or_init(|| render(&list, pretty).into()));
        let encoded =
            if is_long { scheduler::offload(Priority::Low, encode).await } else { encode() };
        Ok(with_meta(json_body(ResponseBody::Full(Bytes::from_owner(encoded))), &meta))
    }))
}

/// Returns the instances of a service.
pub(crate) fn service(call: Call<'_>) -> Result<ResponseFuture, Response> {
    let options = call.read_options()?;
    let request = CatalogService {
        service: Text::from(call.required_path_param("Missing service name")?),
        tag: call.query.get("tag").map(Text::from),
    };
    let (pretty, format) = (call.pretty(), call.row_format());
    let translates = call.uses_wan_addresses();
    let encode = move |mut instance, out: &mut Vec<u8>| {
        if translates {
            translate::instance(&mut instance);
        }
        format.show(&ServiceNode(&instance)).encode(out);
    };
    let show = move |instances| json_rows(Envelope::array(), instances, encode, pretty);
    Ok(call.read_list(request, options, node_name, show))
}

fn node_name(instance: &Arc<Instance>) -> &Text {
    &instance.node.name
}

/// Returns a node with its services.
pub(crate) fn node(call: Call<'_>) -> Result<ResponseFuture, Response> {
    let options = call.read_options()?;
    let node = Text::from(call.required_path_param("Missing node name")?);
    let (pretty, format) = (call.pretty(), call.row_format());
    let translates = call.uses_wan_addresses();
    Ok(call.read(CatalogNode { node }, options, move |found| {
        let Some(NodeServices { mut node, mut services }) = found else {
            return json(&None::<bool>, pretty);
        };
        if translates {
            translate::node(&mut node);
        }
        services.sort_by(|a, b| a.id.cmp(&b.id));
        let envelope = Envelope::nested(b"{}", |out, services| {
            object(out, |o| {
                o.field("Node", &format.show(&node)).field("Services", services);
            });
        });
        let encode_member = move |mut service: Arc<Service>, out: &mut Vec<u8>| {
            if translates {
                translate::service(&mut service);
            }
            service.id.encode(out);
            out.push(b':');
            format.show(&service).encode(out);
        };
        json_rows(envelope, services, encode_member, pretty)
    }))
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
        let command = Command::Register(Box::new(registration));
        write(&api, command, options, datacenter, pretty).await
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
        write(&api, command, options, datacenter, pretty).await
    }))
}

/// Applies a command in the `datacenter` of the request body, or else in that of `?dc`.
async fn write(
    api: &Api,
    command: Command,
    mut options: WriteOptions,
    datacenter: Text,
    pretty: bool,
) -> Result<Response, Response> {
    if !datacenter.is_empty() {
        options.datacenter = datacenter;
    }
    let result = api.cluster.write(command, options).await;
    result.map_err(|error| cluster_error(&error))?;
    Ok(json(&true, pretty))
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
