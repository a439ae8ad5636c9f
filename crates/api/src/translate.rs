//! The WAN addresses of nodes in other datacenters (`translate_wan_addrs`).

use std::sync::Arc;

use model::{Instance, Node, Text};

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

/// Replaces the address of a service instance's node. The address of the service stays.
pub(crate) fn instance(instance: &mut Arc<Instance>) {
    if wan(&instance.node).is_some() {
        let mut translated = Arc::clone(&instance.node);
        node(&mut translated);
        *instance = instance.with_node(&translated);
    }
}

fn wan(node: &Node) -> Option<Text> {
    let address = node.address(true);
    (*address != node.address).then(|| address.clone())
}
