//! A service's fields in the HTTP API: the decoder, the encoders and the `ContentHash`.
//!
//! The functions take [`Service`] and its details apart without `..`, so the compiler stops at each one that would lose a new field.
//! The agent's registrations take their fields from [`agent::definition::ServiceFields`].

use model::{Instance, Service, ServiceDetails, ServicePort, Text, Weights};

use super::fields::{
    read_addresses, read_meta, read_ports, read_service_locality, read_weights,
    skip_or_refuse_in_service,
};
use super::hashstructure::{flag, fnv, integer, list, map, pair, structure};
use super::rows::{EncodeRow, RowFormat, write_node_identity};
use crate::json::{Decode, DecodeError, Encode, Lossy, Object, Reader, object};

/// Decodes a service of the catalog; `None` for `null`.
pub(crate) fn read_service(reader: &mut Reader<'_>) -> Result<Option<Service>, DecodeError> {
    let (mut service, mut ports) = (Service::default(), Vec::new());
    // The agent's name for `Service`.
    let mut name = Text::default();
    let is_present = reader.object_without_underscores(|reader, key| match key {
        b"name" => name.decode(reader),
        b"ports" => read_ports(reader).map(|it| ports = it),
        _ => read_service_field(reader, key, &mut service),
    })?;
    ServicePort::validate_all(&ports, service.port).map_err(DecodeError::Value)?;
    service.set_ports(ports);
    if service.name.is_empty() {
        service.name = name;
    }
    if service.id.is_empty() {
        service.id = service.name.clone();
    }
    Ok(is_present.then_some(service))
}

/// Decodes a field of a service, refuses it, or skips it.
fn read_service_field(
    reader: &mut Reader<'_>,
    key: &[u8],
    service: &mut Service,
) -> Result<(), DecodeError> {
    // Each detail needs an arm below.
    let ServiceDetails { weights: _, tagged_addresses: _, socket_path: _, ports: _, locality: _ } =
        service.details();
    let Service {
        id,
        name,
        tags,
        address,
        port,
        enable_tag_override,
        meta,
        create_index: _,
        modify_index,
        details: _,
    } = service;
    match key {
        b"id" => id.decode(reader),
        b"service" => name.decode(reader),
        b"tags" => tags.decode(reader),
        b"address" => address.decode(reader),
        b"port" => port.decode(reader),
        b"enabletagoverride" => enable_tag_override.decode(reader),
        b"meta" => read_meta(reader).map(|it| *meta = it),
        b"modifyindex" => modify_index.decode(reader),
        b"weights" => read_weights(reader).map(|it| service.set_weights(it)),
        b"taggedaddresses" => read_addresses(reader).map(|it| service.set_tagged_addresses(it)),
        b"socketpath" => Text::read(reader).map(|it| service.set_socket_path(it)),
        b"locality" => read_service_locality(reader).map(|it| service.set_locality(it)),
        _ => skip_or_refuse_in_service(reader, key),
    }
}

impl EncodeRow for Service {
    fn write_fields(&self, o: &mut Object<'_>, _: &RowFormat) {
        let Self {
            id,
            name,
            tags,
            address,
            port,
            enable_tag_override,
            meta,
            create_index,
            modify_index,
            details: _,
        } = self;
        o.field("ID", id)
            .field("Service", name)
            .field("Tags", tags.as_deref().unwrap_or_default())
            .field("Address", address)
            .field("Port", port)
            .field("EnableTagOverride", enable_tag_override)
            .field("Meta", meta);
        let keys = ["Weights", "TaggedAddresses", "SocketPath", "Ports", "Locality"];
        write_details(self.details(), o, keys);
        o.field("CreateIndex", create_index).field("ModifyIndex", modify_index);
    }
}

/// Writes the weights, and the other details that are set.
fn write_details(details: &ServiceDetails, o: &mut Object<'_>, keys: [&'static str; 5]) {
    let ServiceDetails { weights, tagged_addresses, socket_path, ports, locality } = details;
    let [weights_key, addresses_key, path_key, ports_key, locality_key] = keys;
    o.field(weights_key, weights);
    if !tagged_addresses.is_empty() {
        o.field(addresses_key, tagged_addresses);
    }
    if !socket_path.is_empty() {
        o.field(path_key, &Lossy(socket_path.as_bytes()));
    }
    if !ports.is_empty() {
        o.field(ports_key, ports.as_slice());
    }
    if !locality.is_empty() {
        o.field(locality_key, locality);
    }
}

/// A service instance in the format of `/v1/catalog/service/`: the fields of node and service in one object.
pub(super) struct ServiceNode<'a>(pub(super) &'a Instance);

impl EncodeRow for ServiceNode<'_> {
    fn write_fields(&self, o: &mut Object<'_>, format: &RowFormat) {
        let Instance { node, service, .. } = self.0;
        let Service {
            id,
            name,
            tags,
            address,
            port,
            enable_tag_override,
            meta,
            create_index,
            modify_index,
            details: _,
        } = &**service;
        write_node_identity(node, o, format);
        o.field("NodeMeta", &*node.shown_meta())
            .field("ServiceID", id)
            .field("ServiceName", name)
            .field("ServiceTags", tags.as_deref().unwrap_or_default())
            .field("ServiceAddress", address)
            .field("ServiceMeta", meta);
        let keys = [
            "ServiceWeights",
            "ServiceTaggedAddresses",
            "ServiceSocketPath",
            "ServicePorts",
            "ServiceLocality",
        ];
        write_details(service.details(), o, keys);
        o.field("ServicePort", port)
            .field("ServiceEnableTagOverride", enable_tag_override)
            .field("CreateIndex", create_index)
            .field("ModifyIndex", modify_index);
    }
}

/// A service in a summary. Since the lists are long, it has `Meta` and the details only if they are set.
pub(crate) struct ShortService<'a>(pub(crate) &'a Service);

impl Encode for ShortService<'_> {
    fn encode(&self, out: &mut Vec<u8>) {
        let Self(service) = self;
        object(out, |o| {
            o.field("ID", &service.id)
                .field("Service", &service.name)
                .field("Tags", &service.tags)
                .field("Address", &service.address)
                .field("Port", &service.port)
                .field("EnableTagOverride", &service.enable_tag_override);
            if !service.meta.is_empty() {
                o.field("Meta", &service.meta);
            }
            o.field("CreateIndex", &service.create_index)
                .field("ModifyIndex", &service.modify_index);
            if service.weights() != Weights::default() {
                o.field("Weights", &service.weights());
            }
            if !service.tagged_addresses().is_empty() {
                o.field("TaggedAddresses", service.tagged_addresses());
            }
        });
    }
}

/// Returns the `ContentHash` of a service as responses show it.
///
/// It has the value that Consul 1.21 computes for its Go struct, which the tests of its Go client assert.
pub(crate) fn content_hash(service: &Service) -> String {
    let Service {
        id,
        name,
        tags,
        address,
        port,
        enable_tag_override,
        meta,
        create_index: _,
        modify_index: _,
        details: _,
    } = service;
    let ServiceDetails { weights, tagged_addresses, socket_path, ports, locality } =
        service.details();
    let weights = [
        ("Passing", integer(weights.passing.into())),
        ("Warning", integer(weights.warning.into())),
    ];
    let addresses = tagged_addresses.iter().map(|(tag, it)| {
        let fields = [("Address", fnv(&it.address)), ("Port", integer(it.port))];
        (tag, structure("ServiceAddress", &fields))
    });
    let mut fields = vec![
        ("ID", fnv(id)),
        ("Service", fnv(name)),
        ("Tags", list(tags.iter().flatten().map(|tag| fnv(tag)))),
        ("Meta", map(meta.iter().map(|(key, value)| (key, fnv(value))))),
        ("Port", integer(*port)),
        ("Address", fnv(address)),
        ("SocketPath", fnv(socket_path)),
        ("TaggedAddresses", map(addresses)),
        ("Weights", structure("AgentWeights", &weights)),
        ("EnableTagOverride", flag(*enable_tag_override)),
    ];
    fields.extend(["Kind", "ContentHash", "PeerName"].map(|name| (name, fnv(b""))));
    fields
        .extend(["CreateIndex", "ModifyIndex", "Proxy", "Connect"].map(|name| (name, integer(0))));
    // The hash of Consul 1.21 lacks these two, but their changes must end a blocking query.
    if !ports.is_empty() {
        let values =
            ports.iter().flat_map(|it| [fnv(&it.name), integer(it.port), flag(it.is_default)]);
        fields.push(("Ports", list(values)));
    }
    if !locality.is_empty() {
        fields.push(("Locality", pair(fnv(&locality.region), fnv(&locality.zone))));
    }
    format!("{:x}", structure("AgentService", &fields))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The value is that of `TestAPI_AgentService` of the Go client.
    #[test]
    fn the_hash_is_that_of_consul() {
        let (id, name) = ("foo".into(), "foo".into());
        let tags = Some(vec!["bar".into(), "baz".into()]);
        let service = Service { id, name, tags, port: 8000, ..Service::default() };
        assert_eq!(content_hash(&service), "3e352f348d44f7eb");
    }
}
