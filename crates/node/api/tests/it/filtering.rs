//! `?filter`: the language, its limits, and where it is evaluated. `scripts/filter.txt` has the endpoints of the catalog.

use std::sync::Arc;

use http_server::{Method, Request, ResponseBody, Service as _, ServiceResponse};
use model::{Check, Instance, Node, ReadResponse, Service};
use serde_json::Value;
use testkit::catalog::{defined_check, weighted_service};
use testkit::{FakeCluster, FakeResponse};

use crate::agent_services::TestAgent;
use crate::fixtures;

mod other_lists;
mod random;

/// An instance in which each field has a different value.
fn sample() -> Arc<Instance> {
    let node = Node {
        name: "n1".into(),
        id: "n-id".into(),
        address: "10.0.0.1".into(),
        tagged_addresses: Some([("lan".into(), "10.0.0.2".into())].into()),
        meta: [("rack".into(), "r1".into())].into(),
        ..Node::default()
    };
    let service = Service {
        id: "web-1".into(),
        name: "web".into(),
        tags: Some(vec!["nothing".into()]),
        address: "10.0.0.3".into(),
        port: 80,
        enable_tag_override: true,
        meta: [("v".into(), "2".into()), ("a.b".into(), "\"é\n".into())].into(),
        ..Service::default()
    };
    let check = Check {
        node: "n1".into(),
        check_id: "c".into(),
        name: "alive".into(),
        status: "passing".into(),
        notes: "note".into(),
        output: "x".repeat(4096).into(),
        service_id: "web-1".into(),
        service_name: "web".into(),
        ..Check::default()
    };
    let checks = vec![Arc::new(defined_check(check)), Arc::default()];
    Arc::new(Instance {
        node: node.into(),
        service: weighted_service(service).into(),
        checks,
        rendered: Default::default(),
    })
}

/// Lists these instances below `/v1/health` or `/v1/catalog`. Also returns whether the work left the event loop.
fn list(
    subject: &str,
    rows: Vec<Arc<Instance>>,
    expression: &str,
) -> (Result<Vec<Value>, String>, bool) {
    let wrap = if subject == "health" {
        ReadResponse::HealthService
    } else {
        ReadResponse::CatalogService
    };
    let response = FakeResponse::Read(wrap(rows), rpc::Meta::default());
    get(&format!("{subject}/service/web"), Some(response), expression)
}

/// Like [`list`], for any path below `/v1/` and any response of the cluster.
fn get(
    path: &str,
    response: Option<FakeResponse>,
    expression: &str,
) -> (Result<Vec<Value>, String>, bool) {
    let fake = FakeCluster::new();
    if let Some(response) = response {
        fake.push_response(response);
    }
    let config = api::Config { acl_datacenter: "dc1".into(), ..api::Config::default() };
    let escaped: String = expression.bytes().map(|byte| format!("%{byte:02x}")).collect();
    let target = format!("/v1/{path}?filter={escaped}");
    let request = Request::new(&Method::GET, &target, &[], Default::default()).unwrap();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
    let (response, is_offloaded) = runtime.block_on(async {
        match api::service(fake.cluster(), fixtures::agent(), config).call(request) {
            ServiceResponse::Ready(response) => (response, false),
            ServiceResponse::LongPoll(pending) | ServiceResponse::Deferred(pending) => {
                (pending.await, true)
            }
        }
    });
    let ResponseBody::Full(body) = response.body else { panic!("the list is too long") };
    let text = || format!("{} {}", response.status.as_u16(), String::from_utf8_lossy(&body));
    (serde_json::from_slice(&body).map_err(|_| text()), is_offloaded)
}

fn holds(expression: &str) -> Result<bool, String> {
    filter::compile(expression.as_bytes(), filter::catalog::instance, b"dc1")
        .and_then(|predicate| filter::Budget::background().evaluate(&predicate, &sample()))
        .map_err(|error| error.to_string())
}

#[test]
fn expressions_have_the_meaning_of_bexpr() {
    for expression in [
        "Service.Meta.v==2",
        " (\tService.Port == `80`\n) ",
        r#"Service.Meta["a.b"] == "\"\u00e9\n" and Service.Service == "\x77\145b""#,
        "nothing in Service.Tags and thing not in Service.Tags and eb in Service.Service",
        "Service.Port == 80 or Service.Port == 1 and Service.Port == -2",
        "not Service.Port == 80 or Service.Port == 80",
        "Checks.Status == passing and Checks.Status != passing",
        "Node.Meta.no != `` and Node.Meta.no is empty and Node.Meta.no not matches `.*`",
        r"Node.Node matches `^n\d$` and Service.Service matches `(?i)^\pL+B`",
        "Service.Kind != connect-proxy and Service.Connect.Native == false",
    ] {
        assert_eq!(holds(expression), Ok(true), "{expression}");
        assert_eq!(holds(&format!("not ({expression})")), Ok(false), "{expression}");
    }
}

#[test]
fn errors_name_their_cause() {
    let many = |condition, count| vec![condition; count].join(" or ");
    for (expression, cause) in [
        (" ", "expected a selector at the end"),
        ("Node.ID = 1", "contains or matches at '= 1'"),
        ("Node.ID == 1 AND x", "expected 'and' or 'or' at 'AND x'"),
        ("(Node.ID is empty", "expected ')' at the end"),
        ("Node.ID == \"a", "a closing quote"),
        (r#"Node.ID matches "\d""#, "a valid escape"),
        ("Node.Meta[a] == 1", "a key in quotes"),
        ("node.ID == 1", "the fields here are Node, Service, Checks"),
        ("Node.Meta.a.b == 1", "a value without fields"),
        ("Service.Tags == a", "is a list"),
        ("Node.Meta matches a", "is a map"),
        ("Service.Port == a", "with an integer"),
        ("Node.ID matches `(`", "missing closing )"),
        (r"Node.ID matches `\pL{100}`", "too large"),
        (&"(".repeat(10_000), "32 levels"),
        (&"not ".repeat(1_000), "32 levels"),
        (&"a".repeat(40_000), "32768 bytes"),
        (&format!("Node.ID matches {}", "a".repeat(1025)), "1024 bytes"),
        (&many("Node.ID == 1", 1025), "1024 conditions"),
        (&many("Node.ID matches a", 17), "16 regular expressions"),
    ] {
        let error = holds(expression).unwrap_err();
        assert!(error.contains(cause), "{cause}: {error}");
    }
}

/// Returns a condition for each value in a row, which holds if its selector leads to that value.
fn conditions(selector: &str, value: &Value) -> Vec<String> {
    match value {
        Value::Object(fields) => (fields.iter().filter(|(name, _)| !name.ends_with("Index")))
            .flat_map(|(name, value)| match selector {
                "" => conditions(name, value),
                _ => conditions(&format!("{selector}[{name:?}]"), value),
            })
            .collect(),
        Value::Array(items) if items[0].is_object() => conditions(selector, &items[0]),
        Value::Array(items) => vec![format!("{} in {selector}", items[0])],
        _ => vec![format!("{selector} == {value}")],
    }
}

#[test]
fn every_json_field_but_the_indexes_is_a_selector() {
    for subject in ["health", "catalog"] {
        let rows = list(subject, vec![sample()], "").0.unwrap();
        for condition in conditions("", &rows[0]) {
            assert_eq!(
                list(subject, vec![sample()], &condition).0.as_ref(),
                Ok(&rows),
                "{condition}"
            );
        }
    }
}

#[test]
fn long_evaluations_leave_the_event_loop_and_have_a_limit() {
    let run = |count, expression| list("health", vec![sample(); count], expression);
    assert_eq!(run(1000, "Service.Meta.v == 3"), (Ok(Vec::new()), false));
    assert_eq!(run(2000, "Service.Meta.v == 3"), (Ok(Vec::new()), true));
    assert_eq!(run(100, "not x in Checks.Output"), (Ok(Vec::new()), true));
    assert_eq!(run(0, "Node.ID matches a"), (Ok(Vec::new()), true));
    let error = run(2000, "Checks.Output matches x").0.unwrap_err();
    assert!(error.starts_with("400 Invalid filter: it is too expensive"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn the_agent_filters_its_own_services_and_checks() {
    let agent = TestAgent::new().await;
    agent.put("service/register", r#"{"Name":"web","Port":80,"Check":{"TTL":"15s"}}"#).await;
    agent.put("service/register", r#"{"Name":"db","Check":{"TTL":"15s"}}"#).await;
    for (target, id) in
        [("services?filter=Port==80", "web"), ("checks?filter=ServiceName!=web", "service:db")]
    {
        assert!(agent.get(target).await.as_object().unwrap().keys().eq([id]), "{target}");
    }
}
