//! The [schema](crate::Schema) of prepared queries.

use model::{PreparedQuery, QueryService, Text, Uuid};

use crate::values::{boolean, formatted, integer, objects, text, text_map, texts, uuid};
use crate::{Compiled, Condition, fields};

/// A prepared query without its token, which is a secret.
pub fn query(condition: Condition<'_>) -> Compiled<PreparedQuery> {
    fields!(condition, |query: &PreparedQuery| {
        "ID" => field(uuid, &query.id),
        "Name" => field(text, &query.name),
        "Session" => field(session, &query.session),
        "Template" => field(template, query),
        "Service" => field(service, &query.service),
        "DNS" => field(dns, query),
    })
}

fn session(condition: Condition<'_>) -> Compiled<Option<Uuid>> {
    formatted(condition, |id: &Option<Uuid>| id.map(|id| id.to_string()).unwrap_or_default())
}

fn template(condition: Condition<'_>) -> Compiled<PreparedQuery> {
    fields!(condition, |query: &PreparedQuery| {
        "Type" => field(text, &query.template.kind),
        "Regexp" => field(text, &query.template.regexp),
        "RemoveEmptyTags" => field(boolean, &query.service.details().remove_empty_tags),
    })
}

fn service(condition: Condition<'_>) -> Compiled<QueryService> {
    fields!(condition, |service: &QueryService| {
        "Service" => field(text, &service.service),
        "Failover" => field(failover, service),
        "OnlyPassing" => field(boolean, &service.only_passing),
        "Near" => field(text, &service.near),
        "Tags" => field(texts, service.tags.as_deref().unwrap_or_default()),
        "NodeMeta" => field(text_map, &service.node_meta),
        "ServiceMeta" => field(text_map, &service.details().service_meta),
        "IgnoreCheckIDs" => field(texts, &service.details().ignore_check_ids[..]),
    })
}

fn failover(condition: Condition<'_>) -> Compiled<QueryService> {
    fields!(condition, |service: &QueryService| {
        "NearestN" => field(integer, &service.nearest_n),
        "Datacenters" => field(texts, service.datacenters.as_deref().unwrap_or_default()),
        "Targets" => field(targets, &service.details().targets[..]),
    })
}

fn targets(condition: Condition<'_>) -> Compiled<[Text]> {
    objects(condition, target)
}

fn target(condition: Condition<'_>) -> Compiled<Text> {
    fields!(condition, |datacenter: &Text| {
        "Datacenter" => field(text, datacenter),
    })
}

fn dns(condition: Condition<'_>) -> Compiled<PreparedQuery> {
    fields!(condition, |query: &PreparedQuery| {
        "TTL" => field(text, &query.dns_ttl),
    })
}
