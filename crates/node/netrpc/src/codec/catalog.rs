//! Nodes and services: the methods of `Catalog`, and the dumps of `Internal`.

use std::collections::BTreeMap;
use std::sync::Arc;

use hashicorp::catalog::{FLAT_SERVICE, Weights, use_default_port};
use hashicorp::table::Row as _;
use hashicorp::{overlay, records};
use model::{
    Check, DeregisterTarget, Deregistration, Error, Instance, Locality, Registration,
    RegistrationMode, Service, Text, TextMap,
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

overlay! {
    /// The service of a write. Its `Kind` is empty unless it belongs to the service mesh.
    pub NodeService {
        kind: Text = "Kind",
        weights: Option<Weights> = "Weights",
        ..row: Service = Service::table(),
    }
}

overlay! {
    /// The service of a [`ServiceNode`], whose `Meta` is never nil.
    pub NodeServiceFields {
        meta: TextMap = "ServiceMeta",
        ..row: Service = FLAT_SERVICE,
    }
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

impl From<&Service> for NodeService {
    fn from(service: &Service) -> Self {
        let weights = Some(service.weights().into());
        Self { kind: Text::default(), weights, row: service.clone() }
    }
}

impl NodeService {
    /// Converts the service of a write.
    ///
    /// # Errors
    /// For invalid weights, proxies and gateways. The last two are denials, after which an agent goes on to its other services.
    pub fn registered(mut self) -> Result<Service, Error> {
        if !self.kind.is_empty() {
            return Err(Error::PermissionDeniedBecause(format!(
                "these servers have no service mesh, which a service of the kind {:?} needs",
                self.kind
            )));
        }
        if let Some(Weights { passing, warning }) = self.weights {
            self.row.set_weights(model::Weights::new(passing, warning).map_err(Error::Invalid)?);
        }
        use_default_port(&mut self.row);
        Ok(self.row)
    }
}

impl ServiceNode {
    /// Converts an instance of this datacenter.
    pub fn new(instance: &Instance, datacenter: &Text) -> Self {
        let Node { id, name, address, datacenter, tagged_addresses, meta, .. } =
            Node::new(&instance.node, datacenter);
        let mut row = Arc::unwrap_or_clone(instance.service.shown_on(&instance.node));
        let service = NodeServiceFields { meta: std::mem::take(&mut row.meta), row };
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
        let mut service = Service { meta: row.service.meta, ..row.service.row };
        use_default_port(&mut service);
        Self {
            node: Arc::new(node.into()),
            service: Arc::new(service),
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
