//! Compares the local state with the catalog, as a pure function.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use model::{Check, Error, Node, NodeServices, SERF_HEALTH, Service, Text};

use super::state::{Item, LocalCheck, State};

/// The catalog's entries of this node.
#[derive(Debug, Clone, Default)]
pub(super) struct Catalog {
    /// The node and its services; `None` if the node is not registered.
    pub(super) node: Option<NodeServices>,
    /// The checks of the node and its services.
    pub(super) checks: Vec<Arc<Check>>,
}

/// The differences between the local state and the catalog.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Differences {
    /// The items to update or remove.
    pub(super) items: BTreeSet<Item>,
    /// The checks among them that the catalog has with another status.
    pub(super) statuses: BTreeSet<Item>,
    /// The ids of the items to remove.
    pub(super) removals: BTreeMap<Item, Text>,
    /// Services that take their tags from the catalog (`EnableTagOverride`).
    pub(super) catalog_tags: BTreeMap<Text, Option<Vec<Text>>>,
    /// The services and checks that the catalog has, whether they differ or not.
    pub(super) in_catalog: BTreeSet<Item>,
}

/// Compares the local state with the catalog.
///
/// The check `serfHealth` belongs to the leader and is ignored. So does the service `consul-backup` of a server, with its check.
pub(super) fn compare(state: &State, catalog: &Catalog) -> Differences {
    let mut differences = Differences::default();
    let mut services = BTreeMap::new();
    let mut checks = BTreeMap::new();
    if let Some(node) = &catalog.node {
        let remote = node.services.iter();
        services.extend(remote.map(|service| (service.id.to_lowercase(), service)));
    }
    let serf_health = Text::from(SERF_HEALTH).to_lowercase();
    let remote = catalog.checks.iter();
    checks.extend(remote.map(|check| (check.check_id.to_lowercase(), check)));
    checks.remove(&serf_health);
    differences.in_catalog.extend(services.keys().cloned().map(Item::Service));
    differences.in_catalog.extend(checks.keys().cloned().map(Item::Check));

    for (key, local_service) in &state.services {
        let remote = services.remove(key);
        let mut tags = &local_service.service.tags;
        if let Some(remote) = remote
            && local_service.service.enable_tag_override
            && !local_service.has_new_tags
            && remote.tags != *tags
        {
            differences.catalog_tags.insert(key.clone(), remote.tags.clone());
            tags = &remote.tags;
        }
        if remote.is_none_or(|remote| !is_same_service(&local_service.service, tags, remote)) {
            differences.items.insert(Item::Service(key.clone()));
        }
    }
    for (key, local_check) in &state.checks {
        let remote = checks.remove(key);
        if remote.is_none_or(|remote| !is_same_check(state, local_check, remote)) {
            differences.items.insert(Item::Check(key.clone()));
        }
        if remote.is_some_and(|remote| remote.status != local_check.check.status) {
            differences.statuses.insert(Item::Check(key.clone()));
        }
        // The token of a check that has moved may not replace its former entry, so that is removed first.
        if let Some(remote) = remote
            && remote.service_id.to_lowercase() != local_check.check.service_id.to_lowercase()
            && (state.rejections.get(&Item::Check(key.clone())))
                .is_some_and(|error| matches!(error.kind(), Error::PermissionDeniedBecause(_)))
        {
            differences.remove(Item::Check(key.clone()), &remote.check_id);
        }
    }
    if state.is_server() {
        services.remove(model::backup::SERVICE.as_bytes());
        checks.remove(model::backup::SERVICE.as_bytes());
    }
    for (key, check) in checks {
        // The catalog removes it together with its service.
        if !services.contains_key(&check.service_id.to_lowercase()) {
            differences.remove(Item::Check(key), &check.check_id);
        }
    }
    for (key, service) in services {
        differences.remove(Item::Service(key), &service.id);
    }
    let node = catalog.node.as_ref().map(|node| &*node.node);
    if node.is_none_or(|node| !is_same_node(&state.node, node)) {
        differences.items.insert(Item::Node);
    }
    differences
}

impl Differences {
    pub(super) fn remove(&mut self, item: Item, id: &Text) {
        self.items.insert(item.clone());
        self.removals.insert(item, id.clone());
    }
}

/// The address is not compared: the leader takes it from gossip and would change it back.
pub(super) fn is_same_node(local: &Node, remote: &Node) -> bool {
    local.tagged_addresses == remote.tagged_addresses
        && local.id == remote.id
        && local.meta == remote.meta
}

fn is_same_service(local: &Service, tags: &Option<Vec<Text>>, remote: &Service) -> bool {
    let Service {
        id,
        name,
        tags: _,
        address,
        port,
        enable_tag_override,
        meta,
        create_index: _,
        modify_index: _,
        details,
    } = local;
    (id, name, tags, address) == (&remote.id, &remote.name, &remote.tags, &remote.address)
        && (*port, *enable_tag_override) == (remote.port, remote.enable_tag_override)
        && (meta, details) == (&remote.meta, &remote.details)
}

pub(super) fn is_same_check(state: &State, local_check: &LocalCheck, remote: &Check) -> bool {
    let local = &local_check.check;
    // A deferred output must not be sent early because of a comparison.
    let is_output_synced = local_check.output_due.is_some() || local.output == remote.output;
    // HashiCorp's older servers drop the type, so a missing one is sent only once.
    let is_kind_synced =
        local.kind() == remote.kind() || (remote.kind().name().is_empty() && state.was_compared);
    local.check_id == remote.check_id
        && local.name == remote.name
        && local.status == remote.status
        && local.notes == remote.notes
        && local.service_id == remote.service_id
        && local.service_name == remote.service_name
        && is_output_synced
        && is_kind_synced
}
