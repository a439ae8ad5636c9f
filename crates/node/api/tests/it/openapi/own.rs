//! The bodies of our own endpoints: their schemas, which come from their types, and the proof that a client loses nothing.

use std::collections::BTreeSet;

use bodies::{
    acl, agent, authority, backup, capacity, comparison, generation, health, history,
    kv_replication, lanes, recovery, snapshot, summary, takeover, top, upgrade,
};
use schemars::generate::SchemaSettings;
use schemars::transform::{RecursiveTransform, ReplaceBoolSchemas};
use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value, json};

use super::source::{self, Endpoint};
use super::transcripts::{self, Exchange};
use crate::agent_services::TestAgent;

/// A type that `endpoints.txt` names.
pub(crate) struct Body {
    name: String,
    /// The module of `bodies` that has it.
    pub(crate) subject: &'static str,
    schema: fn(&mut SchemaGenerator) -> Schema,
    /// Decodes JSON as the client does, and encodes it again.
    recode: fn(&Value) -> serde_json::Result<Value>,
}

fn body<T: JsonSchema + Serialize + DeserializeOwned>() -> Body {
    Body {
        name: T::schema_name().into_owned(),
        subject: std::any::type_name::<T>().split("::").nth(1).unwrap(),
        schema: SchemaGenerator::subschema_for::<T>,
        recode: |json| serde_json::to_value(T::deserialize(json)?),
    }
}

pub(crate) fn requests() -> Vec<Body> {
    vec![
        body::<authority::JoinAddressesInput>(),
        body::<authority::JoinTokenInput>(),
        body::<backup::BackupChange>(),
        body::<backup::BackupReport>(),
        body::<backup::RehearsalInput>(),
        body::<history::HistoryConfig>(),
        body::<history::Purge>(),
        body::<lanes::LimitsInput>(),
        body::<recovery::RecoveryRequest>(),
        body::<takeover::TakeoverInput>(),
    ]
}

pub(crate) fn responses() -> Vec<Body> {
    vec![
        body::<acl::Verdict>(),
        body::<agent::Finding>(),
        body::<agent::Readiness>(),
        body::<agent::ReloadReport>(),
        body::<agent::ServiceReport>(),
        body::<authority::AdminToken>(),
        body::<authority::Authority>(),
        body::<authority::CreatedJoinToken>(),
        body::<authority::JoinAddresses>(),
        body::<authority::JoinToken>(),
        body::<backup::BackupReceipt>(),
        body::<backup::BackupStatus>(),
        body::<backup::BackupSynced>(),
        body::<backup::BackupWanted>(),
        body::<capacity::Capacity>(),
        body::<capacity::KvUsage>(),
        body::<comparison::StateComparison>(),
        body::<generation::GenerationChoice>(),
        body::<health::ServiceHealth>(),
        body::<health::UnattendedChecks>(),
        body::<history::Changes>(),
        body::<history::HistoryConflict>(),
        body::<history::HistoryMissing>(),
        body::<history::HistoryNoRecord>(),
        body::<history::HistoryStatus>(),
        body::<history::KeyCount>(),
        body::<history::Reverted>(),
        body::<kv_replication::KvReplication>(),
        body::<lanes::Limits>(),
        body::<recovery::RecordedRecovery>(),
        body::<recovery::RecoveryPlan>(),
        body::<snapshot::RestoreReport>(),
        body::<snapshot::RestoreReview>(),
        body::<summary::KeySummaries>(),
        body::<summary::Problems>(),
        body::<summary::StatusReport>(),
        body::<summary::SyntaxError>(),
        body::<takeover::TakeoverDirectories>(),
        body::<takeover::TakeoverStatus>(),
        body::<takeover::TrialOutcome>(),
        body::<top::Top>(),
        body::<upgrade::UpgradeStatus>(),
    ]
}

/// The schemas of all our own objects, by name. One that both directions have is described as in a response.
pub(super) fn objects() -> Map<String, Value> {
    let mut objects = schemas(&requests(), SchemaSettings::draft2020_12().for_deserialize());
    objects.extend(schemas(&responses(), SchemaSettings::draft2020_12().for_serialize()));
    objects
}

/// The names of the fields of a body, and of the objects in it.
pub(crate) fn field_names(body: &Body) -> BTreeSet<String> {
    let objects = schemas(std::slice::from_ref(body), SchemaSettings::draft2020_12());
    let fields = objects.values().filter_map(|object| object["properties"].as_object());
    fields.flat_map(Map::keys).cloned().collect()
}

fn schemas(bodies: &[Body], mut settings: SchemaSettings) -> Map<String, Value> {
    settings.definitions_path = "/components/schemas".into();
    let mut replace_bools = ReplaceBoolSchemas::default();
    replace_bools.skip_additional_properties = true;
    let settings =
        settings.with_transform(replace_bools).with_transform(RecursiveTransform(simplify));
    let mut generator = settings.into_generator();
    for body in bodies {
        (body.schema)(&mut generator);
    }
    generator.take_definitions(true)
}

/// Gives a derived schema the forms of those from `types.txt`.
fn simplify(schema: &mut Schema) {
    let Some(schema) = schema.as_object_mut() else { return };
    // The comments of the types are written for Rust.
    for keyword in ["description", "title", "default", "minItems", "maxItems"] {
        schema.remove(keyword);
    }
    match schema.get("additionalProperties") {
        Some(Value::Bool(true)) => schema["additionalProperties"] = json!({}),
        Some(Value::Bool(false)) => drop(schema.remove("additionalProperties")),
        _ => {}
    }
    match schema.get("format").and_then(Value::as_str) {
        Some("uint") => schema["format"] = json!("uint64"),
        Some("double") => drop(schema.remove("format")),
        _ => {}
    }
    if let Some(Value::Array(variants)) = schema.remove("oneOf") {
        schema.insert("type".into(), json!("string"));
        schema.insert(
            "enum".into(),
            variants.iter().map(|variant| variant["const"].clone()).collect(),
        );
    }
    if let Some(Value::Array(required)) = schema.get_mut("required") {
        required.sort_by(|one, other| one.as_str().cmp(&other.as_str()));
    }
    let required = schema.get("required").cloned().unwrap_or(json!([]));
    for (name, field) in
        schema.get_mut("properties").and_then(Value::as_object_mut).into_iter().flatten()
    {
        describe_null(field, required.as_array().unwrap().contains(&json!(name)));
    }
}

/// Describes an `Option`. Its `None` is `null` in a required field, and else a missing field, unless that is marked `nullable`.
fn describe_null(field: &mut Value, is_required: bool) {
    let is_marked = field.as_object_mut().unwrap().remove("nullable").is_some();
    let present = if field["type"][1] == "null" {
        field["type"] = field["type"][0].take();
        field.take()
    } else if field["anyOf"][1]["type"] == "null" {
        field["anyOf"][0].take()
    } else {
        return;
    };
    *field = if is_required || is_marked {
        json!({"anyOf": [present, {"type": "null"}]})
    } else {
        present
    };
}

/// The beginnings of the paths that HashiCorp's Consul has added after 0.7.1. Every other addition is our own.
const LATER_CONSUL: [&str; 11] = [
    "/v1/acl/",
    "/v1/agent/health/",
    "/v1/agent/host",
    "/v1/agent/metrics",
    "/v1/agent/service/",
    "/v1/agent/token/",
    "/v1/agent/version",
    "/v1/internal/acl/authorize",
    "/v1/operator/autopilot/",
    "/v1/operator/raft/",
    "/v1/operator/usage",
];

/// The bodies of our own endpoints that are no objects of ours. The past of a key has the form of `/v1/kv/`.
const WITHOUT_TYPE: [&str; 6] = ["bool", "bytes", "empty", "text", "{any}", "KVEntry"];

/// Returns `Finding` for a body such as `[Finding]` or `Finding | null`.
fn object_name(body: &str) -> &str {
    body.trim_end_matches(" | null").trim_matches(['[', ']'])
}

fn is_own(endpoint: &Endpoint) -> bool {
    endpoint.is_addition && !LATER_CONSUL.iter().any(|path| endpoint.path.starts_with(path))
}

#[test]
fn every_body_of_an_own_endpoint_is_a_type_of_bodies() {
    let declared =
        BTreeSet::from_iter(requests().into_iter().chain(responses()).map(|body| body.name));
    for endpoint in source::endpoints().iter().filter(|endpoint| is_own(endpoint)) {
        let request = endpoint.body.iter().map(|(body, _)| body);
        for name in
            endpoint.responses.values().flatten().chain(request).map(|body| object_name(body))
        {
            let is_declared = declared.contains(name) || WITHOUT_TYPE.contains(&name);
            assert!(is_declared, "{}: declare {name} in `bodies`, and list it here", endpoint.id);
        }
    }
}

/// Returns the path of the first field of `sent` that `kept` lacks, or has with another value.
fn first_loss(sent: &Value, kept: &Value) -> Option<String> {
    match (sent, kept) {
        (Value::Object(sent), Value::Object(kept)) => sent.iter().find_map(|(name, value)| {
            let Some(kept) = kept.get(name) else { return Some(format!(".{name}")) };
            first_loss(value, kept).map(|path| format!(".{name}{path}"))
        }),
        (Value::Array(sent), Value::Array(kept)) if sent.len() == kept.len() => {
            sent.iter().zip(kept).find_map(|(sent, kept)| first_loss(sent, kept))
        }
        // The agent writes a whole float without a fraction.
        (Value::Number(sent), Value::Number(kept))
            if kept.is_f64() && sent.as_f64() == kept.as_f64() =>
        {
            None
        }
        _ => (sent != kept).then(String::new),
    }
}

#[test]
fn a_loss_is_found_at_any_depth() {
    let sent = json!({"A": [{"B": null, "C": 1}]});
    for (kept, expected) in [
        (json!({"A": [{"B": null, "C": 1.0, "D": 0}]}), None),
        (json!({"A": [{"C": 1}]}), Some(".A.B")),
        (json!({"A": [{"B": null, "C": 2}]}), Some(".A.C")),
        (json!({"A": []}), Some(".A")),
    ] {
        assert_eq!(first_loss(&sent, &kept).as_deref(), expected, "{kept}");
    }
}

/// Decodes each object in a response, and encodes it again. Returns how many there were.
fn recode(body: &Body, exchange: &Exchange<'_>) -> usize {
    let objects = match serde_json::from_str(&exchange.body).unwrap() {
        Value::Array(objects) => objects,
        Value::Null => Vec::new(),
        object => vec![object],
    };
    for sent in &objects {
        let kept = (body.recode)(sent).unwrap_or_else(|error| panic!("{}: {error}", exchange.path));
        assert_eq!(first_loss(sent, &kept), None, "{} loses a field of {sent}", body.name);
    }
    objects.len()
}

/// The types are those that the crate `client` returns. Some of Consul's endpoints respond with one too.
#[tokio::test(start_paused = true)]
async fn the_client_decodes_and_encodes_every_own_response_without_a_loss() {
    let (endpoints, bodies) = (source::endpoints(), responses());
    let own_body = |endpoint: &Endpoint, status: u16| {
        let names = endpoint.responses.get(&status)?;
        bodies.iter().find(|body| names.iter().any(|name| object_name(name) == body.name))
    };
    // Each endpoint must show its result. A refusal is the same for all endpoints, so one of them must show it.
    let mut unseen_bodies = BTreeSet::from_iter(bodies.iter().map(|body| &body.name));
    let with_result = endpoints.iter().filter(|endpoint| own_body(endpoint, 200).is_some());
    let mut unseen_endpoints = BTreeSet::from_iter(with_result.map(|endpoint| &endpoint.id));
    let mut scripts = Vec::from_iter(transcripts::scripts().into_iter().map(|(_, script)| script));
    // The agent of the transcripts has no definitions to reload.
    let report = TestAgent::report_of_denied_reload().await;
    scripts.push(format!(
        "> PUT /v1/agent/reload\n< 200\n< Content-Type: application/json\n< | {report}"
    ));
    for script in &scripts {
        for exchange in script.split("\n\n").filter_map(Exchange::parse) {
            if exchange.media_type == Some("application/json")
                && let Some(endpoint) = exchange.endpoint(&endpoints)
                && let Some(body) = own_body(endpoint, exchange.status)
                && recode(body, &exchange) > 0
            {
                unseen_bodies.remove(&body.name);
                if own_body(endpoint, 200).is_some_and(|result| result.name == body.name) {
                    unseen_endpoints.remove(&endpoint.id);
                }
            }
        }
    }
    assert!(unseen_endpoints.is_empty(), "no transcript has the result of {unseen_endpoints:?}");
    assert!(unseen_bodies.is_empty(), "no transcript has {unseen_bodies:?}");
}
