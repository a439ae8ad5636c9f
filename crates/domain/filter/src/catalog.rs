//! The [schemas](crate::Schema) of nodes, services and checks. Selectors have the names of the JSON fields.
//!
//! Fields of the service mesh and of cluster peering are empty, so that filters which exclude proxies work.

use std::borrow::Cow;
use std::collections::BTreeMap;

use gocompat::GoDuration;
use model::{
    Check, DEFINITION_FIELDS, DefinitionType, DefinitionValue, Instance, Locality, Node, Service,
    ServiceAddress, ServiceAddresses, ServiceDetails, ServicePort, StoredDefinition, Text, TextMap,
    Weights, node_meta,
};

use crate::budget::steps_for;
use crate::condition::Operator;
use crate::values::{boolean, integer, map, objects, scalar, text, text_map, texts};
use crate::{Budget, Compiled, Condition, Predicate, fields};

static NO_ADDRESSES: TextMap = TextMap::new();
static NO_HEADER: BTreeMap<Text, Vec<Text>> = BTreeMap::new();

/// A node.
pub fn node(condition: Condition<'_>) -> Compiled<Node> {
    fields!(condition, |node: &Node| {
        "ID" => field(text, &node.id),
        "Node" => field(text, &node.name),
        "Address" => field(text, &node.address),
        "Datacenter" => computed(datacenter, ()),
        "TaggedAddresses" => field(text_map, node_addresses(node)),
        "Meta" => field(shown_meta, node),
        "Locality" => computed(locality, node.locality()),
        "PeerName" => field(text, b""),
    })
}

// A new detail of a service doesn't compile until it is named here. It needs a selector in both schemas of services.
const _: fn(&ServiceDetails) = |details| {
    let ServiceDetails { weights: _, tagged_addresses: _, socket_path: _, ports: _, locality: _ } =
        details;
};

/// A service without its node.
pub fn service(condition: Condition<'_>) -> Compiled<Service> {
    fields!(condition, |service: &Service| {
        "ID" => field(text, &service.id),
        "Service" => field(text, &service.name),
        "Tags" => field(texts, tags(service)),
        "Address" => field(text, &service.address),
        "Port" => field(integer, &service.port),
        "Ports" => field(ports, service.ports()),
        "SocketPath" => field(text, service.socket_path()),
        "Locality" => computed(locality, service.locality().cloned().unwrap_or_default()),
        "Meta" => field(text_map, &service.meta),
        "Weights" => computed(weights, service.weights()),
        "TaggedAddresses" => field(service_addresses, service.tagged_addresses()),
        "EnableTagOverride" => field(boolean, &service.enable_tag_override),
        "Kind" => field(text, b""),
        "Connect" => computed(connect, ()),
        "Proxy" => computed(proxy, ()),
        "PeerName" => field(text, b""),
    })
}

/// A check.
pub fn check(condition: Condition<'_>) -> Compiled<Check> {
    fields!(condition, |check: &Check| {
        "Node" => field(text, &check.node),
        "CheckID" => field(text, &check.check_id),
        "Name" => field(text, &check.name),
        "Status" => field(text, &check.status),
        "Notes" => field(text, &check.notes),
        "Output" => field(text, &check.output),
        "ServiceID" => field(text, &check.service_id),
        "ServiceName" => field(text, &check.service_name),
        "ServiceTags" => field(texts, check.service_tags()),
        "Type" => field(text, check.kind().name()),
        "Definition" => field(definition, check.definition()),
        "PeerName" => field(text, b""),
    })
}

/// An instance as `/v1/health/service/` shows it.
pub fn instance(condition: Condition<'_>) -> Compiled<Instance> {
    fields!(condition, |row: &Instance| {
        "Node" => field(node, &row.node),
        "Service" => field(service_of_instance, row),
        "Checks" => field(checks, row),
    })
}

/// An instance as `/v1/catalog/service/` shows it.
pub fn service_node(condition: Condition<'_>) -> Compiled<Instance> {
    fields!(condition, |row: &Instance| {
        "ID" => field(text, &row.node.id),
        "Node" => field(text, &row.node.name),
        "Address" => field(text, &row.node.address),
        "Datacenter" => computed(datacenter, ()),
        "TaggedAddresses" => field(text_map, node_addresses(&row.node)),
        "NodeMeta" => field(shown_meta, &row.node),
        "ServiceID" => field(text, &row.service.id),
        "ServiceName" => field(text, &row.service.name),
        "ServiceTags" => field(texts, tags(&row.service)),
        "ServiceAddress" => field(text, &row.service.address),
        "ServicePort" => field(integer, &row.service.port),
        "ServicePorts" => field(ports, row.service.ports()),
        "ServiceSocketPath" => field(text, row.service.socket_path()),
        "ServiceLocality" => computed(locality, row.service.locality().cloned().unwrap_or_default()),
        "ServiceMeta" => field(text_map, &row.service.meta),
        "ServiceWeights" => computed(weights, row.service.weights()),
        "ServiceTaggedAddresses" => field(shown_addresses, row),
        "ServiceEnableTagOverride" => field(boolean, &row.service.enable_tag_override),
        "ServiceKind" => field(text, b""),
        "ServiceConnect" => computed(connect, ()),
        "ServiceProxy" => computed(proxy, ()),
        "PeerName" => field(text, b""),
    })
}

/// Returns the predicate of `?node-meta`: the row's node has all of these pairs.
pub fn has_node_meta<T: 'static>(wanted: TextMap, node: fn(&T) -> &Node) -> Predicate<T> {
    Box::new(move |row, budget| {
        budget.spend(wanted.len()) && node_meta::has_all(&node(row).meta, &wanted)
    })
}

/// Returns the predicate of `?tag`, which ignores case.
pub fn has_tag(wanted: &[u8]) -> Predicate<Instance> {
    let wanted = model::to_lowercase(wanted);
    Box::new(move |row, budget| {
        let mut tags = tags(&row.service).iter().take_while(|tag| budget.spend(steps_for(tag)));
        tags.any(|tag| tag.to_lowercase() == wanted)
    })
}

fn tags(service: &Service) -> &[Text] {
    service.tags.as_deref().unwrap_or_default()
}

fn node_addresses(node: &Node) -> &TextMap {
    node.tagged_addresses.as_ref().unwrap_or(&NO_ADDRESSES)
}

fn shown_meta(condition: Condition<'_>) -> Compiled<Node> {
    let test = text_map(condition)?;
    Ok(Box::new(move |node, budget| test_shown(&test, node.shown_meta(), budget)))
}

fn shown_addresses(condition: Condition<'_>) -> Compiled<Instance> {
    let test = service_addresses(condition)?;
    Ok(Box::new(move |row, budget| test_shown(&test, row.shown_addresses(), budget)))
}

/// Tests a map that may be a copy, which has taken a step for each entry.
fn test_shown<V: Clone>(
    test: &Predicate<BTreeMap<Text, V>>,
    shown: Cow<'_, BTreeMap<Text, V>>,
    budget: &Budget,
) -> bool {
    match shown {
        Cow::Borrowed(map) => test(map, budget),
        Cow::Owned(map) => budget.spend(map.len()) && test(&map, budget),
    }
}

fn service_of_instance(condition: Condition<'_>) -> Compiled<Instance> {
    match condition.descend() {
        Some((b"TaggedAddresses", inner)) => shown_addresses(inner),
        _ => condition.field(service, |row: &Instance| &row.service),
    }
}

fn ports(condition: Condition<'_>) -> Compiled<[ServicePort]> {
    objects(condition, |condition| {
        fields!(condition, |port: &ServicePort| {
            "Name" => field(text, &port.name),
            "Port" => field(integer, &port.port),
            "Default" => field(boolean, &port.is_default),
        })
    })
}

fn locality(condition: Condition<'_>) -> Compiled<Locality> {
    fields!(condition, |locality: &Locality| {
        "Region" => field(text, &locality.region),
        "Zone" => field(text, &locality.zone),
    })
}

fn datacenter(condition: Condition<'_>) -> Compiled<()> {
    let (test, name) = (text(condition)?, Text::from(condition.datacenter));
    Ok(Box::new(move |(), budget| test(&name, budget)))
}

/// The checks of an instance. A condition on their fields holds if it holds for one check.
fn checks(condition: Condition<'_>) -> Compiled<Instance> {
    match condition.descend() {
        None if condition.comparison.operator == Operator::IsEmpty => {
            condition.test(|_| 1, |row: &Instance| row.checks.is_empty())
        }
        Some((b"ServiceTags", inner)) => {
            let test = texts(inner)?;
            Ok(Box::new(move |row, budget| {
                budget.spend(1) && row.checks.iter().any(|it| test(row.tags_of(it), budget))
            }))
        }
        _ => {
            let test = check(condition)?;
            Ok(Box::new(move |row, budget| {
                budget.spend(1) && row.checks.iter().any(|it| test(it, budget))
            }))
        }
    }
}

fn weights(condition: Condition<'_>) -> Compiled<Weights> {
    fields!(condition, |weights: &Weights| {
        "Passing" => computed(integer, i64::from(weights.passing)),
        "Warning" => computed(integer, i64::from(weights.warning)),
    })
}

fn service_addresses(condition: Condition<'_>) -> Compiled<ServiceAddresses> {
    map(condition, |condition| {
        fields!(condition, |tagged: &ServiceAddress| {
            "Address" => field(text, &tagged.address),
            "Port" => field(integer, &tagged.port),
        })
    })
}

fn connect(condition: Condition<'_>) -> Compiled<()> {
    fields!(condition, |unset: &()| {
        "Native" => field(boolean, &false),
    })
}

fn proxy(condition: Condition<'_>) -> Compiled<()> {
    fields!(condition, |unset: &()| {
        "DestinationServiceID" => field(text, b""),
        "DestinationServiceName" => field(text, b""),
    })
}

/// The definition of a check. Fields that are not set have the zero value of their type.
fn definition(condition: Condition<'_>) -> Compiled<StoredDefinition> {
    let found = condition.descend().and_then(|(name, inner)| {
        Some((DEFINITION_FIELDS.into_iter().find(|field| field.0.as_bytes() == name)?, inner))
    });
    let Some(((name, kind), inner)) = found else {
        return Err(condition.unknown_field(&DEFINITION_FIELDS.map(|field| field.0)));
    };
    let (test, unset) = (definition_value(inner, kind)?, DefinitionValue::Flag(false));
    Ok(Box::new(move |fields, budget| test(fields.get(name.as_bytes()).unwrap_or(&unset), budget)))
}

fn definition_value(condition: Condition<'_>, kind: DefinitionType) -> Compiled<DefinitionValue> {
    use DefinitionValue as V;
    match kind {
        DefinitionType::Text => condition.field(text, |value: &V| match value {
            V::Text(text) => text.as_bytes(),
            _ => b"",
        }),
        DefinitionType::Flag => condition.computed(boolean, V::is_set),
        DefinitionType::Size => condition.computed(integer, |value: &V| match value {
            V::Size(size) => i64::try_from(*size).unwrap_or(i64::MAX),
            _ => 0,
        }),
        DefinitionType::Duration => condition.computed(duration, |value: &V| match value {
            V::Duration(nanos) => *nanos,
            _ => 0,
        }),
        DefinitionType::List => condition.field(texts, |value: &V| match value {
            V::List(list) => list.as_slice(),
            _ => &[],
        }),
        DefinitionType::Header => condition.field(header, |value: &V| match value {
            V::Header(header) => header,
            _ => &NO_HEADER,
        }),
    }
}

fn duration(condition: Condition<'_>) -> Compiled<i64> {
    scalar(condition, "a duration", |text| GoDuration::parse(text).ok().map(|nanos| nanos.0))
}

fn header(condition: Condition<'_>) -> Compiled<BTreeMap<Text, Vec<Text>>> {
    map(condition, |condition| condition.field(texts, Vec::as_slice))
}
