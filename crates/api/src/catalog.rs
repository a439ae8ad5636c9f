//! `/v1/catalog/`: nodes and services.

use std::sync::Arc;

use bytes::Bytes;
use model::{
    CatalogNode, CatalogNodes, CatalogService, CatalogServices, Check, Command, DeregisterTarget,
    Deregistration, Instance, Node, NodeServices, Registration, Service, ServiceTags, Text,
};
use rpc::{WithMeta, WriteOptions};
use scheduler::Priority;

use crate::call::{
    Call, ResponseFuture, collect_json, decode_body, json, json_body, json_rows, read_error,
    with_meta,
};
use crate::error::cluster_error;
use crate::http::{Response, ResponseBody};
use crate::json::{DecodeError, Encode, Envelope, Reader, decode, object, render};
use crate::routes::Api;
use crate::translate;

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
    let pretty = call.pretty();
    let translates = call.uses_wan_addresses();
    let encode = move |mut node, out: &mut Vec<u8>| {
        if translates {
            translate::node(&mut node);
        }
        node.encode(out);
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
    let pretty = call.pretty();
    let translates = call.uses_wan_addresses();
    let encode = move |mut instance, out: &mut Vec<u8>| {
        if translates {
            translate::instance(&mut instance);
        }
        ServiceNode(&instance).encode(out);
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
    let pretty = call.pretty();
    let translates = call.uses_wan_addresses();
    Ok(call.read(CatalogNode { node }, options, move |found| {
        let Some(NodeServices { mut node, mut services }) = found else {
            return json(&None::<Node>, pretty);
        };
        if translates {
            translate::node(&mut node);
        }
        services.sort_by(|a, b| a.id.cmp(&b.id));
        let envelope = Envelope::nested(b"{}", |out, services| {
            object(out, |o| {
                o.field("Node", &node).field("Services", services);
            });
        });
        let encode_member = |service: Arc<Service>, out: &mut Vec<u8>| {
            service.id.encode(out);
            out.push(b':');
            service.encode(out);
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

/// Decodes a registration, applies the defaults, and returns it with its datacenter.
fn read_registration(reader: &mut Reader<'_>) -> Result<(Registration, Text), DecodeError> {
    let mut datacenter = None;
    let mut node = Node::default();
    let (mut service, mut check, mut checks) = (None, None, Vec::new());
    reader.object(|reader, name| {
        match name {
            b"datacenter" => datacenter = reader.text()?,
            b"node" => node.name = reader.text()?.unwrap_or_default(),
            b"address" => node.address = reader.text()?.unwrap_or_default(),
            b"taggedaddresses" => node.tagged_addresses = reader.pairs()?,
            b"id" => node.id = reader.text()?.unwrap_or_default(),
            b"nodemeta" => node.meta = reader.pairs()?.unwrap_or_default(),
            b"service" => service = read_service(reader)?,
            b"check" => check = read_check(reader)?,
            b"checks" => {
                checks.clear();
                reader.list(|reader| {
                    checks.extend(read_check(reader)?);
                    Ok(())
                })?;
            }
            _ => reader.skip()?,
        }
        Ok(())
    })?;
    checks.extend(check);
    for check in &mut checks {
        if check.node.is_empty() {
            check.node = node.name.clone();
        }
    }
    Ok((Registration { node, service, checks }, datacenter.unwrap_or_default()))
}

fn read_service(reader: &mut Reader<'_>) -> Result<Option<Service>, DecodeError> {
    let mut service = Service::default();
    let is_present = reader.object(|reader, name| {
        match name {
            b"id" => service.id = reader.text()?.unwrap_or_default(),
            b"service" => service.name = reader.text()?.unwrap_or_default(),
            b"tags" => service.tags = reader.texts()?,
            b"address" => service.address = reader.text()?.unwrap_or_default(),
            b"port" => service.port = reader.i64()?.unwrap_or_default(),
            b"enabletagoverride" => {
                service.enable_tag_override = reader.bool()?.unwrap_or_default();
            }
            _ => reader.skip()?,
        }
        Ok(())
    })?;
    if service.id.is_empty() {
        service.id = service.name.clone();
    }
    Ok(is_present.then_some(service))
}

fn read_check(reader: &mut Reader<'_>) -> Result<Option<Check>, DecodeError> {
    let mut check = Check::default();
    let is_present = reader.object(|reader, name| {
        let field = match name {
            b"node" => &mut check.node,
            b"checkid" => &mut check.check_id,
            b"name" => &mut check.name,
            b"status" => &mut check.status,
            b"notes" => &mut check.notes,
            b"output" => &mut check.output,
            b"serviceid" => &mut check.service_id,
            b"servicename" => &mut check.service_name,
            _ => return reader.skip(),
        };
        *field = reader.text()?.unwrap_or_default();
        Ok(())
    })?;
    if check.check_id.is_empty() {
        check.check_id = check.name.clone();
    }
    if check.status.is_empty() {
        check.status = Text::from(model::CRITICAL);
    }
    Ok(is_present.then_some(check))
}

fn read_deregistration(reader: &mut Reader<'_>) -> Result<(Deregistration, Text), DecodeError> {
    let (mut datacenter, mut node) = (None, None);
    let (mut service, mut check) = (Text::default(), Text::default());
    reader.object(|reader, name| {
        match name {
            b"datacenter" => datacenter = reader.text()?,
            b"node" => node = reader.text()?,
            b"serviceid" => service = reader.text()?.unwrap_or_default(),
            b"checkid" => check = reader.text()?.unwrap_or_default(),
            _ => reader.skip()?,
        }
        Ok(())
    })?;
    let what = if !service.is_empty() {
        DeregisterTarget::Service(service)
    } else if !check.is_empty() {
        DeregisterTarget::Check(check)
    } else {
        DeregisterTarget::Node
    };
    let deregistration = Deregistration { node: node.unwrap_or_default(), target: what };
    Ok((deregistration, datacenter.unwrap_or_default()))
}

impl Encode for Node {
    /// Omits unset fields of later releases.
    fn encode(&self, out: &mut Vec<u8>) {
        object(out, |o| {
            if !self.id.is_empty() {
                o.field("ID", &self.id);
            }
            o.field("Node", &self.name)
                .field("Address", &self.address)
                .field("TaggedAddresses", &self.tagged_addresses);
            if !self.meta.is_empty() {
                o.field("Meta", &self.meta);
            }
            o.field("CreateIndex", &self.create_index).field("ModifyIndex", &self.modify_index);
        });
    }
}

impl Encode for Service {
    fn encode(&self, out: &mut Vec<u8>) {
        object(out, |o| {
            o.field("ID", &self.id)
                .field("Service", &self.name)
                .field("Tags", &self.tags)
                .field("Address", &self.address)
                .field("Port", &self.port)
                .field("EnableTagOverride", &self.enable_tag_override);
            if !self.meta.is_empty() {
                o.field("Meta", &self.meta);
            }
            o.field("CreateIndex", &self.create_index).field("ModifyIndex", &self.modify_index);
        });
    }
}

/// A service instance in the format of `/v1/catalog/service/`: the fields of node and service in one object.
struct ServiceNode<'a>(&'a Instance);

impl Encode for ServiceNode<'_> {
    fn encode(&self, out: &mut Vec<u8>) {
        let Instance { node, service, .. } = self.0;
        object(out, |o| {
            if !node.id.is_empty() {
                o.field("ID", &node.id);
            }
            o.field("Node", &node.name)
                .field("Address", &node.address)
                .field("TaggedAddresses", &node.tagged_addresses);
            if !node.meta.is_empty() {
                o.field("NodeMeta", &node.meta);
            }
            o.field("ServiceID", &service.id)
                .field("ServiceName", &service.name)
                .field("ServiceTags", service.tags.as_deref().unwrap_or_default())
                .field("ServiceAddress", &service.address);
            if !service.meta.is_empty() {
                o.field("ServiceMeta", &service.meta);
            }
            o.field("ServicePort", &service.port)
                .field("ServiceEnableTagOverride", &service.enable_tag_override)
                .field("CreateIndex", &service.create_index)
                .field("ModifyIndex", &service.modify_index);
        });
    }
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
