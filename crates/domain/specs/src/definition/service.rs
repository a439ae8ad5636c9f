//! The description of a service: its fields as they are written, and the definition that they result in.

use model::{
    Locality, Service, ServiceAddresses, ServiceDetails, ServicePort, Text, TextMap, Weights,
};

use super::CheckDefinition;
use super::field::{Field, Slot, fields};

fields! {
    /// The fields of a service, without its checks and its token.
    pub struct ServiceFields {
        /// The id, unique on this node.
        id: String = "ID",
        /// The name under which the service is found.
        name: String = "Service",
        /// The tags. The API distinguishes an empty list from none.
        tags: Option<Vec<String>> = "Tags",
        /// The address; empty for that of the node.
        address: String = "Address",
        /// The port.
        port: i64 = "Port",
        /// Whether tags that are changed in the catalog stay.
        enable_tag_override: bool = "EnableTagOverride",
        /// The metadata.
        meta: TextMap = "Meta",
        /// The weights in DNS responses.
        weights: Weights = "Weights",
        /// Further addresses, such as `wan`.
        tagged_addresses: ServiceAddresses = "TaggedAddresses",
        /// The path of the Unix socket on which it listens.
        socket_path: String = "SocketPath",
        /// Several ports by name, instead of `port`.
        ports: Vec<ServicePort> = "Ports",
        /// The region and the zone.
        locality: Locality = "Locality",
    }
}

/// The definition of a service.
#[derive(Clone, PartialEq, Eq, Default)]
pub struct ServiceDefinition {
    /// The service. Its indexes are ignored, and an empty id defaults to the name.
    pub service: Service,
    /// The checks of the service. Empty ids and names are derived from the service's.
    pub checks: Vec<CheckDefinition>,
    /// The ACL token for the registration; empty for the agent's own.
    pub token: Text,
}

impl From<ServiceFields> for Service {
    fn from(fields: ServiceFields) -> Self {
        let ServiceFields {
            id,
            name,
            tags,
            address,
            port,
            enable_tag_override,
            meta,
            weights,
            tagged_addresses,
            socket_path,
            ports,
            locality,
        } = fields;
        let mut service = Self {
            id: id.into(),
            name: name.into(),
            tags: tags.map(|tags| tags.into_iter().map(Text::from).collect()),
            address: address.into(),
            port,
            enable_tag_override,
            meta,
            ..Self::default()
        };
        service.set_weights(weights);
        service.set_tagged_addresses(tagged_addresses);
        service.set_socket_path(socket_path.into());
        service.set_ports(ports);
        service.set_locality(locality);
        service
    }
}

impl From<&Service> for ServiceFields {
    fn from(service: &Service) -> Self {
        let ServiceDetails { weights, tagged_addresses, socket_path, ports, locality } =
            service.details();
        Self {
            id: service.id.to_string(),
            name: service.name.to_string(),
            tags: service.tags.as_ref().map(|tags| tags.iter().map(Text::to_string).collect()),
            address: service.address.to_string(),
            port: service.port,
            enable_tag_override: service.enable_tag_override,
            meta: service.meta.clone(),
            weights: *weights,
            tagged_addresses: tagged_addresses.clone(),
            socket_path: String::from_utf8_lossy(socket_path.as_bytes()).into_owned(),
            ports: ports.clone(),
            locality: locality.clone(),
        }
    }
}
