//! The WAN addresses of nodes and services in other datacenters (`translate_wan_addrs`).

use std::sync::Arc;

use model::{Instance, Node, Service, Text};

use crate::call::Call;

impl Call<'_> {
    /// Whether the response shows nodes at their WAN addresses: if it is configured and `?dc` names another datacenter.
    pub(crate) fn uses_wan_addresses(&self) -> bool {
        let is_remote = |datacenter| datacenter != self.api.agent.datacenter().as_bytes();
        self.api.config.translate_wan_addrs && self.query.non_empty("dc").is_some_and(is_remote)
    }
}

/// Replaces the address of a node by its WAN address, if it has one.
pub(crate) fn node(node: &mut Arc<Node>) {
    if let Some(address) = wan(node) {
        Arc::make_mut(node).address = address;
    }
}

/// Replaces address and port of a service by those that are tagged `wan`, if it has them.
pub(crate) fn service(service: &mut Arc<Service>) {
    if has_wan_address(service) {
        let (address, port) = service.address_and_port(true);
        *service = Arc::new(Service { address: address.clone(), port, ..Service::clone(service) });
    }
}

/// Returns an instance as responses show it, with the WAN addresses of node and service; `None` if it has none.
pub(crate) fn instance(instance: &Instance) -> Option<Instance> {
    (wan(&instance.node).is_some() || has_wan_address(&instance.service)).then(|| {
        let mut translated = instance.shown();
        node(&mut translated.node);
        service(&mut translated.service);
        translated
    })
}

fn has_wan_address(service: &Service) -> bool {
    service.address_and_port(true) != service.address_and_port(false)
}

fn wan(node: &Node) -> Option<Text> {
    let address = node.address(true);
    (*address != node.address).then(|| address.clone())
}
