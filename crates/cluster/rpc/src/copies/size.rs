//! Estimates of the memory of rows in bytes, as if they shared nothing.

use model::subscription::Rows;
use model::{Check, Endpoint, Instance, KvEntry, Node, ReadResponse, Service, Text, TextMap};

/// The memory of a map's first entry, for which it allocates a whole node, and of each entry beside its texts.
const MAP: usize = 450;
const ENTRY: usize = 96;

/// The memory of a named port with a long name.
const PORT: usize = 320;

/// How many times larger a row of the catalog is in memory than in a message.
const CATALOG_FACTOR: usize = 5;

/// Returns that of a subscribed list with this encoded size, without visiting its rows.
pub(super) fn of_list(rows: &Rows, encoded: usize) -> usize {
    match rows {
        Rows::Entries(_) | Rows::Keys(_) => encoded + rows.count() * ENTRY,
        Rows::Instances(_) | Rows::Checks(_) | Rows::Nodes(_) | Rows::Services(_) => {
            encoded * CATALOG_FACTOR
        }
    }
}

/// Returns that of a response that can have a copy.
pub(super) fn of_response(response: &ReadResponse) -> usize {
    use ReadResponse as R;
    match response {
        R::NodeLookup(found) => found.as_deref().map_or(0, node),
        R::CatalogNodes(rows) => rows.iter().map(|row| node(row)).sum(),
        R::CatalogService(rows) | R::HealthService(rows) => {
            rows.iter().map(|row| instance(row)).sum()
        }
        R::HealthNode(rows)
        | R::HealthChecks(rows)
        | R::HealthState(rows)
        | R::MatchingChecks(rows) => rows.iter().map(|row| check(row)).sum(),
        R::CatalogNode(Some(found)) => {
            node(&found.node) + found.services.iter().map(|row| service(row)).sum::<usize>()
        }
        R::CatalogServices(names) => names.iter().map(name_with_tags).sum(),
        R::MatchingServices(Ok(names)) => names.rows.iter().map(name_with_tags).sum(),
        R::KvList(entries) => entries.iter().map(key).sum(),
        _ => 0,
    }
}

pub(super) fn endpoint(endpoint: &Endpoint) -> usize {
    size_of::<Endpoint>() + node(&endpoint.node) + service(&endpoint.service)
}

fn instance(instance: &Instance) -> usize {
    let checks: usize = instance.checks.iter().map(|row| check(row)).sum();
    size_of::<Instance>() + node(&instance.node) + service(&instance.service) + checks
}

fn node(node: &Node) -> usize {
    let maps = map(&node.meta) + node.tagged_addresses.as_ref().map_or(0, map);
    size_of::<Node>() + node.name.len() + node.address.len() + node.id.len() + maps
}

fn service(service: &Service) -> usize {
    let names = service.id.len() + service.name.len() + service.address.len();
    let tags = texts(service.tags.as_deref().unwrap_or_default());
    let details = service.details.as_deref().map_or(0, |details| {
        let addresses = details.tagged_addresses.iter();
        let addresses = addresses.map(|(tag, to)| ENTRY + tag.len() + to.address.len());
        let others = details.socket_path.len() + details.ports.len() * PORT;
        size_of_val(details) + MAP + addresses.sum::<usize>() + others
    });
    size_of::<Service>() + names + tags + map(&service.meta) + details
}

fn check(check: &Check) -> usize {
    let names = check.node.len() + check.check_id.len() + check.name.len() + check.service_id.len();
    let definition =
        check.definition().iter().map(|(name, value)| ENTRY + name.len() + value.size());
    let details = definition.sum::<usize>() + texts(check.service_tags());
    size_of::<Check>() + names + check.notes.len() + check.output.len() + details
}

fn name_with_tags((name, tags): &(Text, Vec<Text>)) -> usize {
    ENTRY + name.len() + texts(tags)
}

fn key(entry: &KvEntry) -> usize {
    ENTRY + entry.key().len() + entry.value().len()
}

fn texts(texts: &[Text]) -> usize {
    texts.iter().map(|text| size_of::<Text>() + text.len()).sum()
}

fn map(map: &TextMap) -> usize {
    let entries = map.iter().map(|(key, value)| ENTRY + key.len() + value.len());
    if map.is_empty() { 0 } else { MAP + entries.sum::<usize>() }
}
