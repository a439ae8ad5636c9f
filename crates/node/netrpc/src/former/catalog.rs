//! Nodes and services: the methods of `Catalog`, and the dumps of `Internal`.

use std::collections::BTreeMap;
use std::sync::Arc;

use model::{
    Check, DeregisterTarget, Deregistration, Error, Instance, Locality, Registration,
    RegistrationMode, Service, ServiceAddress, ServiceAddresses, ServicePort, Text, TextMap,
};
use rpc::Meta;

use super::health::registered_check;
use super::{QueryOptions, Source, WriteRequest, non_empty};

records! {
    /// A node.
    Node {
        id: Text = "ID",
        name: Text = "Node",
        address: Text = "Address",
        datacenter: Text = "Datacenter",
        tagged_addresses: Option<TextMap> = "TaggedAddresses",
        meta: Option<TextMap> = "Meta",
        locality: Option<Locality> = "Locality",
        create_index: u64 = "CreateIndex",
        modify_index: u64 = "ModifyIndex",
    }

    /// A service. Its `Kind` is empty unless it belongs to the service mesh.
    NodeService {
        kind: Text = "Kind",
        id: Text = "ID",
        name: Text = "Service",
        tags: Option<Vec<Text>> = "Tags",
        address: Text = "Address",
        tagged_addresses: ServiceAddresses = "TaggedAddresses",
        meta: Option<TextMap> = "Meta",
        port: i64 = "Port",
        ports: Option<Vec<ServicePort>> = "Ports",
        socket_path: Text = "SocketPath",
        weights: Option<Weights> = "Weights",
        enable_tag_override: bool = "EnableTagOverride",
        locality: Option<Locality> = "Locality",
        create_index: u64 = "CreateIndex",
        modify_index: u64 = "ModifyIndex",
    }

    /// The weights of a service.
    Weights {
        passing: i64 = "Passing",
        warning: i64 = "Warning",
    }

    /// A service with its node, in one flat struct.
    ServiceNode {
        node_id: Text = "ID",
        node: Text = "Node",
        address: Text = "Address",
        datacenter: Text = "Datacenter",
        tagged_addresses: Option<TextMap> = "TaggedAddresses",
        node_meta: Option<TextMap> = "NodeMeta",
        ..service: NodeServiceFields,
    }

    /// The request of `Catalog.Register`.
    RegisterRequest {
        id: Text = "ID",
        node: Text = "Node",
        address: Text = "Address",
        tagged_addresses: Option<TextMap> = "TaggedAddresses",
        node_meta: Option<TextMap> = "NodeMeta",
        locality: Option<Locality> = "Locality",
        skip_node_update: bool = "SkipNodeUpdate",
        service: Option<Box<NodeService>> = "Service",
        check: Option<Box<Check>> = "Check",
        checks: Vec<Check> = "Checks",
        peer: Text = "PeerName",
        ..options: WriteRequest,
    }

    /// The request of `Catalog.Deregister`.
    DeregisterRequest {
        node: Text = "Node",
        service_id: Text = "ServiceID",
        check_id: Text = "CheckID",
        peer: Text = "PeerName",
        ..options: WriteRequest,
    }

    /// A read about one node.
    NodeRequest {
        node: Text = "Node",
        peer: Text = "PeerName",
        ..options: QueryOptions,
    }

    /// A read about one service. A `HealthFilterType` of 1 leaves out critical instances, and 2 keeps only passing ones.
    ServiceRequest {
        service: Text = "ServiceName",
        has_tags: bool = "TagFilter",
        tag: Text = "ServiceTag",
        tags: Vec<Text> = "ServiceTags",
        address: Text = "ServiceAddress",
        health_filter: i64 = "HealthFilterType",
        node_meta: TextMap = "NodeMetaFilters",
        source: Source = "Source",
        connect: bool = "Connect",
        ingress: bool = "Ingress",
        peer: Text = "PeerName",
        sameness_group: Text = "SamenessGroup",
        ..options: QueryOptions,
    }

    /// The response of `Catalog.ListNodes`.
    Nodes {
        nodes: Vec<Node> = "Nodes",
        ..meta: Meta,
    }

    /// The response of `Catalog.ListServices`.
    Services {
        services: BTreeMap<Text, Vec<Text>> = "Services",
        ..meta: Meta,
    }

    /// The response of `Catalog.ServiceNodes`.
    ServiceNodes {
        instances: Vec<ServiceNode> = "ServiceNodes",
        ..meta: Meta,
    }

    /// The response of `Catalog.NodeServices`.
    NodeServices {
        found: Option<ServicesById> = "NodeServices",
        ..meta: Meta,
    }

    /// A node with its services by id.
    ServicesById {
        node: Node = "Node",
        services: BTreeMap<Text, Arc<Service>> = "Services",
    }

    /// The response of `Catalog.NodeServiceList`.
    NodeServiceList {
        found: ServiceList = "NodeServices",
        ..meta: Meta,
    }

    /// A node with the list of its services.
    ServiceList {
        node: Option<Node> = "Node",
        services: Option<Vec<Arc<Service>>> = "Services",
    }

    /// The request of `Internal.ServiceDump`.
    ServiceDumpRequest {
        kind: Text = "ServiceKind",
        has_kind: bool = "UseServiceKind",
        peer: Text = "PeerName",
        ..options: QueryOptions,
    }

    /// The response of `Internal.NodeDump` and `Internal.NodeInfo`.
    NodeDump {
        nodes: Vec<NodeInfo> = "Dump",
        ..meta: Meta,
    }

    /// A node with its services and checks.
    NodeInfo {
        services: Vec<Arc<Service>> = "Services",
        checks: Vec<Arc<Check>> = "Checks",
        ..node: Node,
    }
}

/// The service of a [`ServiceNode`], whose keys have a prefix.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct NodeServiceFields {
    row: NodeService,
}

fields!(NodeServiceFields {
    row.kind = "ServiceKind",
    row.id = "ServiceID",
    row.name = "ServiceName",
    row.tags = "ServiceTags",
    row.address = "ServiceAddress",
    row.tagged_addresses = "ServiceTaggedAddresses",
    row.meta = "ServiceMeta",
    row.port = "ServicePort",
    row.ports = "ServicePorts",
    row.socket_path = "ServiceSocketPath",
    row.weights = "ServiceWeights",
    row.enable_tag_override = "ServiceEnableTagOverride",
    row.locality = "ServiceLocality",
    row.create_index = "CreateIndex",
    row.modify_index = "ModifyIndex",
});

objects! {
    Locality { region = "Region", zone = "Zone", }
    ServiceAddress { address = "Address", port = "Port", }
    ServicePort { name = "Name", port = "Port", is_default = "Default", }
}

converted! {
    Service => NodeService,
}

impl Node {
    /// Converts a node of this datacenter.
    pub fn new(node: &model::Node, datacenter: &Text) -> Self {
        Self {
            id: node.id.clone(),
            name: node.name.clone(),
            address: node.address.clone(),
            datacenter: datacenter.clone(),
            tagged_addresses: node.tagged_addresses.clone(),
            meta: non_empty(node.shown_meta().into_owned()),
            locality: non_empty(node.locality()),
            create_index: node.create_index,
            modify_index: node.modify_index,
        }
    }
}

impl From<Node> for model::Node {
    fn from(node: Node) -> Self {
        let Node { id, name, address, tagged_addresses, create_index, modify_index, .. } = node;
        let mut meta = node.meta.unwrap_or_default();
        node.locality.unwrap_or_default().add_to(&mut meta);
        Self { name, address, tagged_addresses, id, meta, create_index, modify_index }
    }
}

/// Anti-entropy tells nil from empty. Agents have nil for no `Meta`, and an empty map for no `TaggedAddresses`.
impl From<&Service> for NodeService {
    fn from(service: &Service) -> Self {
        let model::Weights { passing, warning } = service.weights();
        Self {
            kind: Text::default(),
            id: service.id.clone(),
            name: service.name.clone(),
            tags: service.tags.clone(),
            address: service.address.clone(),
            tagged_addresses: service.tagged_addresses().clone(),
            meta: non_empty(service.meta.clone()),
            port: service.port,
            ports: non_empty(service.ports().to_vec()),
            socket_path: service.socket_path().into(),
            weights: Some(Weights { passing: passing.into(), warning: warning.into() }),
            enable_tag_override: service.enable_tag_override,
            locality: service.locality().cloned(),
            create_index: service.create_index,
            modify_index: service.modify_index,
        }
    }
}

impl From<NodeService> for Service {
    fn from(row: NodeService) -> Self {
        let Weights { passing, warning } = row.weights.unwrap_or_default();
        let mut service = Self {
            id: row.id,
            name: row.name,
            tags: row.tags,
            address: row.address,
            port: row.port,
            enable_tag_override: row.enable_tag_override,
            meta: row.meta.unwrap_or_default(),
            create_index: row.create_index,
            modify_index: row.modify_index,
            details: None,
        };
        service.set_weights(model::Weights::new(passing, warning).unwrap_or_default());
        service.set_tagged_addresses(row.tagged_addresses);
        service.set_socket_path(row.socket_path);
        service.set_ports(row.ports.unwrap_or_default());
        service.set_locality(row.locality.unwrap_or_default());
        service
    }
}

impl NodeService {
    /// Converts the service of a write.
    ///
    /// # Errors
    /// For invalid weights, proxies and gateways. The last two are denials, after which an agent goes on to its other services.
    pub fn registered(self) -> Result<Service, Error> {
        if !self.kind.is_empty() {
            return Err(Error::PermissionDeniedBecause(format!(
                "these servers have no service mesh, which a service of the kind {:?} needs",
                self.kind
            )));
        }
        if let Some(Weights { passing, warning }) = self.weights {
            model::Weights::new(passing, warning).map_err(Error::Invalid)?;
        }
        Ok(self.into())
    }
}

impl ServiceNode {
    /// Converts an instance of this datacenter.
    pub fn new(instance: &Instance, datacenter: &Text) -> Self {
        let Node { id, name, address, datacenter, tagged_addresses, meta, .. } =
            Node::new(&instance.node, datacenter);
        let mut row = NodeService::from(&*instance.service.shown_on(&instance.node));
        row.meta.get_or_insert_default();
        let service = NodeServiceFields { row };
        Self {
            node_id: id,
            node: name,
            address,
            datacenter,
            tagged_addresses,
            node_meta: meta,
            service,
        }
    }
}

impl From<ServiceNode> for Instance {
    fn from(row: ServiceNode) -> Self {
        let ServiceNode { node_id: id, node: name, address, tagged_addresses, .. } = row;
        let node =
            Node { id, name, address, tagged_addresses, meta: row.node_meta, ..Node::default() };
        Self {
            node: Arc::new(node.into()),
            service: Arc::new(row.service.row.into()),
            checks: Vec::new(),
            rendered: Default::default(),
        }
    }
}

impl RegisterRequest {
    /// Converts a registration.
    pub fn new(registration: &Registration, options: WriteRequest) -> Self {
        let node = Node::new(&registration.node, &options.datacenter);
        Self {
            id: node.id,
            node: node.name,
            address: node.address,
            tagged_addresses: node.tagged_addresses,
            node_meta: node.meta,
            locality: node.locality,
            skip_node_update: registration.mode == RegistrationMode::KeepNode,
            service: registration.service.as_ref().map(|it| Box::new(it.into())),
            checks: registration.checks.clone(),
            options,
            ..Self::default()
        }
    }
}

impl TryFrom<RegisterRequest> for Registration {
    type Error = Error;

    fn try_from(request: RegisterRequest) -> Result<Self, Error> {
        let RegisterRequest { id, node: name, address, tagged_addresses, locality, .. } = request;
        let meta = request.node_meta;
        let node = Node { id, name, address, tagged_addresses, meta, locality, ..Node::default() };
        let checks = request.check.map(|it| *it).into_iter().chain(request.checks);
        Ok(Self {
            node: node.into(),
            service: request.service.map(|it| it.registered()).transpose()?,
            checks: checks.map(registered_check).collect(),
            mode: if request.skip_node_update {
                RegistrationMode::KeepNode
            } else {
                RegistrationMode::Write
            },
            keeps_unchanged_node: false,
        })
    }
}

impl DeregisterRequest {
    /// Converts a deregistration.
    pub fn new(deregistration: &Deregistration, options: WriteRequest) -> Self {
        let mut request = Self { node: deregistration.node.clone(), options, ..Self::default() };
        match &deregistration.target {
            DeregisterTarget::Node => {}
            DeregisterTarget::Service(id) => request.service_id = id.clone(),
            DeregisterTarget::Check(id) => request.check_id = id.clone(),
        }
        request
    }
}

impl From<DeregisterRequest> for Deregistration {
    fn from(request: DeregisterRequest) -> Self {
        let target = (non_empty(request.service_id).map(DeregisterTarget::Service))
            .or(non_empty(request.check_id).map(DeregisterTarget::Check));
        Self { node: request.node, target: target.unwrap_or(DeregisterTarget::Node) }
    }
}
