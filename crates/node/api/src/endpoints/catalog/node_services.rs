//! `/v1/catalog/node/` and `/v1/catalog/node-services/`: a node with its services.

use std::sync::Arc;

use http_server::Response;
use model::{CatalogNode, NodeServices, Service, Text};
use rpc::WithMeta;

use super::RowFormat;
use crate::call::translate;
use crate::call::{Call, ResponseFuture, json, json_rows, read_error, with_meta};
use crate::json::{Encode, Envelope, object};

/// Returns a node with its services by id.
pub(crate) fn node(call: Call<'_>) -> Result<ResponseFuture, Response> {
    read(&call, Shape::Map)
}

/// Returns a node with the list of its services.
pub(crate) fn node_services(call: Call<'_>) -> Result<ResponseFuture, Response> {
    read(&call, Shape::List)
}

/// The JSON type of `Services`.
#[derive(Clone, Copy, PartialEq)]
enum Shape {
    Map,
    List,
}

struct Output {
    shape: Shape,
    format: RowFormat,
    pretty: bool,
    translates: bool,
}

fn read(call: &Call<'_>, shape: Shape) -> Result<ResponseFuture, Response> {
    let options = call.read_options()?;
    let node = Text::from(call.required_path_param("Missing node name")?);
    let output = Output {
        shape,
        format: call.row_format(),
        pretty: call.pretty(),
        translates: call.uses_wan_addresses(),
    };
    let (cluster, selection) = (call.read_cluster(), call.selection(filter::catalog::service));
    let with_consistency = call.consistency_header(&options);
    Ok(ResponseFuture::new(async move {
        let filter = selection.compile().await?;
        let result = cluster.read(CatalogNode { node }, options).await;
        let WithMeta { response: mut found, meta } = result.map_err(|error| read_error(&error))?;
        if let Some(found) = &mut found {
            let services = found.services.iter().map(|it| it.shown_on(&found.node)).collect();
            found.services = filter.apply(services).await?;
        }
        Ok(with_meta(with_consistency(output.show(found)), &meta))
    }))
}

impl Output {
    fn show(self, found: Option<NodeServices>) -> Response {
        let Self { shape, format, pretty, translates } = self;
        let Some(NodeServices { mut node, mut services }) = found else {
            return match shape {
                Shape::Map => json(&None::<bool>, pretty),
                Shape::List => json(&UnknownNode, pretty),
            };
        };
        if translates {
            translate::node(&mut node);
        }
        services.sort_by(|a, b| a.id.cmp(&b.id));
        let brackets = if shape == Shape::Map { b"{}" } else { b"[]" };
        let envelope = Envelope::nested(brackets, |out, services| {
            object(out, |o| {
                o.field("Node", &format.show(&node)).field("Services", services);
            });
        });
        let encode = move |mut service: Arc<Service>, out: &mut Vec<u8>| {
            if translates {
                translate::service(&mut service);
            }
            if shape == Shape::Map {
                service.id.encode(out);
                out.push(b':');
            }
            format.show(&service).encode(out);
        };
        json_rows(envelope, services, encode, pretty)
    }
}

struct UnknownNode;

impl Encode for UnknownNode {
    fn encode(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(br#"{"Node":null,"Services":null}"#);
    }
}
