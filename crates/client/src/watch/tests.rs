use std::collections::VecDeque;

use bytes::Bytes;
use futures::future::BoxFuture;
use locks::Mutex;
use serde_json::{Value, json};
use tokio::time::Instant;

use super::*;
use crate::{Config, Meta, Pieces, Request, Response, Transport};

fn plan(parameters: Value) -> Result<Plan, PlanError> {
    match parameters {
        Value::Object(parameters) => Plan::parse(parameters),
        other => panic!("{other} is not an object"),
    }
}

/// An agent that responds from a list of a header and a body each, and records the requests.
#[derive(Debug, Clone, Default)]
struct FakeAgent(Arc<Mutex<FakeState>>);

#[derive(Debug, Default)]
struct FakeState {
    responses: VecDeque<((&'static str, &'static str), String)>,
    requests: Vec<String>,
}

impl Transport for FakeAgent {
    fn send(&self, request: Request) -> BoxFuture<'_, std::io::Result<Response>> {
        let mut state = self.0.lock();
        state.requests.push(request.uri().path_and_query().unwrap().to_string());
        let ((name, value), body) = state.responses.pop_front().unwrap();
        let body = Pieces::new(futures::stream::iter([Ok(Bytes::from(body))]));
        let response = http::Response::builder().header(name, value).body(body).unwrap();
        Box::pin(async { Ok(response) })
    }
}

impl FakeAgent {
    fn watch(&self, parameters: Value, responses: &[(&'static str, &str)]) -> JsonWatch {
        let plan = plan(parameters).unwrap();
        let name =
            if plan.name() == "agent_service" { "x-consul-contenthash" } else { "x-consul-index" };
        let responses = responses.iter().map(|(value, body)| ((name, *value), (*body).to_owned()));
        self.0.lock().responses.extend(responses);
        JsonWatch::new(Client::with_transport(self.clone(), Config::default()).unwrap(), plan)
    }

    fn requests(&self) -> Vec<String> {
        self.0.lock().requests.clone()
    }
}

#[tokio::test]
async fn parameters_become_requests() {
    for (parameters, expected) in [
        (json!({"type": "key", "key": "a/b"}), "kv/a/b"),
        (
            json!({"type": "keyprefix", "prefix": "a/", "stale": true, "datacenter": "dc2"}),
            "kv/a/?recurse=&dc=dc2&stale=",
        ),
        (json!({"type": "services", "filter": "f"}), "catalog/services?filter=f"),
        (json!({"type": "nodes", "stale": false, "filter": "f"}), "catalog/nodes?filter=f"),
        (json!({"type": "service", "service": "web", "tag": ""}), "health/service/web"),
        (
            json!({"type": "service", "service": "web", "tag": "a", "passingonly": true}),
            "health/service/web?tag=a&passing=1",
        ),
        (
            json!({"type": "service", "service": "web", "tag": ["a", "b"], "filter": "f"}),
            "health/service/web?tag=a&tag=b&filter=f",
        ),
        (json!({"type": "checks", "filter": "f"}), "health/state/any?filter=f"),
        (json!({"type": "checks", "state": "critical"}), "health/state/critical"),
        (json!({"type": "checks", "service": "web", "state": ""}), "health/checks/web"),
        (json!({"type": "event"}), "event/list"),
        (json!({"type": "event", "name": "deploy"}), "event/list?name=deploy"),
        (json!({"type": "agent_service", "service_id": "a b"}), "agent/service/a%20b"),
    ] {
        assert_eq!(plan(parameters.clone()).unwrap().name(), parameters["type"]);
        let agent = FakeAgent::default();
        agent.watch(parameters, &[("1", "null")]).next().await.unwrap();
        assert_eq!(agent.requests(), [format!("/v1/{expected}")]);
    }
}

#[tokio::test]
async fn later_fields_follow_those_of_the_original() {
    let instances = r#"[{"Checks":[{"Type":"ttl","Node":"n"}],"Future":1.5,
        "Service":{"Address":"","Meta":{"a":"<"},"Port":80},"Node":{"ID":"i","Node":"n","ModifyIndex":2}}]"#;
    for (parameters, response, expected) in [
        (
            json!({"type": "service", "service": "web"}),
            instances,
            r#"[{"Node":{"Node":"n","ID":"i","ModifyIndex":2},"Service":{"Port":80,"Address":"","Meta":{"a":"\u003c"}},"Checks":[{"Node":"n","Type":"ttl"}],"Future":1.5}]"#,
        ),
        (
            json!({"type": "key", "key": "k"}),
            r#"[{"Flags":18446744073709551615,"Future":[],"Key":"k","ModifyIndex":4}]"#,
            r#"{"Key":"k","ModifyIndex":4,"Flags":18446744073709551615,"Session":"","Future":[]}"#,
        ),
        (json!({"type": "keyprefix", "prefix": "k"}), "[]", "null"),
        (json!({"type": "nodes"}), "null", "[]"),
        (json!({"type": "services"}), r#"{"a":[]}"#, r#"{"a":[]}"#),
    ] {
        let mut watch = FakeAgent::default().watch(parameters, &[("1", response)]);
        assert_eq!(watch.next().await.unwrap().json(), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn a_later_field_is_a_change_and_an_index_is_none() {
    let responses = [
        ("1", r#"[{"Node":"n","Meta":{},"ModifyIndex":1}]"#),
        ("2", r#"[{"Node":"n","Meta":{},"ModifyIndex":2}]"#),
        ("3", r#"[{"Node":"n","Meta":{"ModifyIndex":"a"},"ModifyIndex":3}]"#),
    ];
    let mut watch = FakeAgent::default().watch(json!({"type": "nodes"}), &responses);
    assert_eq!([watch.next().await.unwrap().index(), watch.next().await.unwrap().index()], [1, 3]);
}

#[tokio::test(start_paused = true)]
async fn a_service_of_the_agent_waits_on_its_hash() {
    let responses = [("a", r#"{"Port":1}"#), ("a", r#"{"Port":1}"#), ("b", r#"{"Port":2}"#)];
    let agent = FakeAgent::default();
    let mut watch = agent.watch(json!({"type": "agent_service", "service_id": "w"}), &responses);
    for expected in [responses[0].1, responses[2].1] {
        let change = watch.next().await.unwrap();
        assert_eq!((change.index(), change.json().as_str()), (0, expected));
    }
    let waiting = "/v1/agent/service/w?hash=a&wait=300000ms";
    assert_eq!(agent.requests(), ["/v1/agent/service/w", waiting, waiting]);
}

#[test]
fn invalid_parameters_are_refused() {
    let cases = [
        (json!({}), "Watch type must be specified"),
        (json!({"type": "", "key": "a"}), "Watch type must be specified"),
        (json!({"type": 1}), "Expecting type to be a string"),
        (json!({"type": "moon"}), "Unsupported watch type: moon"),
        (json!({"type": "moon", "stale": 1}), "Unsupported watch type: moon"),
        (json!({"datacenter": 1}), "Expecting datacenter to be a string"),
        (json!({"token": ["x"]}), "Expecting token to be a string"),
        (json!({"type": "key"}), "Must specify a single key to watch"),
        (json!({"type": "key", "key": ""}), "Must specify a single key to watch"),
        (json!({"type": "key", "key": null}), "Expecting key to be a string"),
        (json!({"type": "key", "key": "a", "stale": "yes"}), "Expecting stale to be a boolean"),
        (json!({"type": "keyprefix"}), "Must specify a single prefix to watch"),
        (json!({"type": "service"}), "Must specify a single service to watch"),
        (
            json!({"type": "service", "service": "a", "tag": [1]}),
            "Expecting every tag to be a string",
        ),
        (json!({"type": "agent_service"}), "Must specify a single service_id to watch"),
        (
            json!({"type": "connect_leaf", "service": "a"}),
            "Unsupported watch type: connect_leaf (there is no service mesh)",
        ),
        (json!({"type": "key", "key": "a", "filter": "f"}), "Invalid parameters: [filter]"),
        (
            json!({"type": "service", "service": "a", "passingonly": "true"}),
            "Expecting passingonly to be a boolean",
        ),
        (
            json!({"type": "checks", "service": "a", "state": "any"}),
            "Cannot specify service and state",
        ),
        (json!({"type": "event", "stale": true}), "Invalid parameters: [stale]"),
        (
            json!({"type": "nodes", "key": "a", "Token": "t", "prefix": 1}),
            "Invalid parameters: [Token key prefix]",
        ),
    ];
    for (parameters, problem) in cases {
        let reason = plan(parameters.clone()).unwrap_err();
        assert_eq!(reason.to_string(), problem, "{parameters}");
    }
}

#[test]
fn a_plans_token_is_not_shown() {
    let plan = plan(json!({"type": "nodes", "token": "secret"})).unwrap();
    assert!(!format!("{plan:?}").contains("secret"));
}

#[test]
fn json_as_the_original_has_it() {
    fn read<T: serde::de::DeserializeOwned>(raw: &str) -> T {
        serde_json::from_str(raw).unwrap()
    }
    let check = r#"{"Node":"n","CheckID":"c","Name":"C","Status":"passing","Notes":"","Output":"<&>","ServiceID":"","ServiceName":"","CreateIndex":4,"ModifyIndex":5}"#;
    let entry = format!(
        r#"[{{"Node":{{"Node":"n","Address":"1.1.1.1","TaggedAddresses":{{"wan":"2.2.2.2","lan":"1.1.1.1"}},"CreateIndex":1,"ModifyIndex":2}},
            "Service":{{"ID":"w","Service":"web","Tags":null,"Address":"","Port":80,"EnableTagOverride":false,"CreateIndex":3,"ModifyIndex":3}},
            "Checks":[{check}]}}]"#
    );
    let cases = [
        (
            Watched::Key(read(
                r#"{"LockIndex":1,"Key":"a","Flags":2,"Value":"aGk=","CreateIndex":3,"ModifyIndex":4}"#,
            )),
            r#"{"Key":"a","CreateIndex":3,"ModifyIndex":4,"LockIndex":1,"Flags":2,"Value":"aGk=","Session":""}"#,
        ),
        (
            Watched::Keys(Some(read(
                r#"[{"LockIndex":0,"Key":"\u2028a","Flags":0,"Value":null,"Session":"s","CreateIndex":3,"ModifyIndex":4}]"#,
            ))),
            r#"[{"Key":"\u2028a","CreateIndex":3,"ModifyIndex":4,"LockIndex":0,"Flags":0,"Value":null,"Session":"s"}]"#,
        ),
        (Watched::Key(None), "null"),
        (Watched::Keys(None), "null"),
        (
            Watched::Services(read(r#"{"web":["b","a"],"consul":[]}"#)),
            r#"{"consul":[],"web":["b","a"]}"#,
        ),
        (
            Watched::Nodes(read(
                r#"[{"Node":"n","Address":"1.1.1.1","TaggedAddresses":null,"CreateIndex":1,"ModifyIndex":2}]"#,
            )),
            r#"[{"Node":"n","Address":"1.1.1.1","TaggedAddresses":null}]"#,
        ),
        (
            Watched::Instances(read(&entry)),
            r#"[{"Node":{"Node":"n","Address":"1.1.1.1","TaggedAddresses":{"lan":"1.1.1.1","wan":"2.2.2.2"}},"Service":{"ID":"w","Service":"web","Tags":null,"Port":80,"Address":"","EnableTagOverride":false},"Checks":[{"Node":"n","CheckID":"c","Name":"C","Status":"passing","Notes":"","Output":"\u003c\u0026\u003e","ServiceID":"","ServiceName":""}]}]"#,
        ),
        (Watched::Checks(read("[]")), "[]"),
        (Watched::Events(Vec::new()), "[]"),
    ];
    for (value, expected) in cases {
        assert_eq!(value.json().unwrap(), expected);
    }
    let nodes = Watched::Services(read(r#"{"a":["x"],"b":[]}"#));
    let expected = "{\n    \"a\": [\n        \"x\"\n    ],\n    \"b\": []\n}";
    assert_eq!(nodes.json_indented().unwrap(), expected);
}

#[test]
fn the_example_in_the_manual_is_correct() {
    const MANUAL: &str = include_str!("../../../../docs/reference/watches.md");
    let example = manual::example(MANUAL, "json key");
    let pair = serde_json::from_str(example).unwrap();
    assert_eq!(Watched::Key(Some(pair)).json().unwrap(), example);
}

/// Services by name, at an index.
fn services(index: u64, names: &[&str]) -> Answer<Watched> {
    let services = names.iter().map(|name| ((*name).to_owned(), None));
    answer(index, Watched::Services(services.collect()))
}

fn answer(index: u64, value: Watched) -> Answer<Watched> {
    Answer { value, meta: Meta { index, ..Meta::default() } }
}

#[test]
fn only_new_values_are_changes() {
    // Each case has a response, whether it is reported as a change, and the index of the next query.
    let cases = [
        (services(5, &[]), true, 5),
        (services(5, &[]), false, 5),
        (services(6, &[]), false, 6),
        (services(7, &["a"]), true, 7),
        // The same index means the same state.
        (services(7, &["b"]), false, 7),
        // After a restore, or from a server that lags behind.
        (services(3, &["a"]), false, 0),
        (services(3, &["a"]), false, 3),
        (services(2, &["b"]), true, 0),
        (services(2, &["b"]), false, 2),
        (services(0, &["b"]), false, 0),
        (services(0, &[]), true, 1),
        (services(0, &[]), false, 1),
    ];
    let plan = plan(json!({"type": "services"})).unwrap();
    let mut progress = WatchState::new();
    for (number, (answer, fires, next)) in cases.into_iter().enumerate() {
        let change = progress.on_response(&plan, Instant::now(), answer);
        assert_eq!((change.is_some(), progress.index), (fires, next), "{number}");
    }

    let mut progress = WatchState::new();
    let first = progress.on_response(&plan, Instant::now(), services(0, &[]));
    assert_eq!((first, progress.index), (Some(1), 1));
}

#[tokio::test(start_paused = true)]
async fn events_are_returned_once() {
    let events = |ids: &[u64]| {
        let event = |id| json!({"ID": format!("00000000-0000-0000-0000-{id:012x}")});
        Value::from_iter(ids.iter().map(event)).to_string()
    };
    // The index and the events of a response, and the new ones among them.
    let cases = [
        ("1", &[][..], Some(&[][..])),
        ("9", &[9], Some(&[9])),
        ("9", &[9], None),
        // The index is a hash, so a smaller one doesn't mean an older state.
        ("4", &[9, 3, 4], Some(&[3, 4])),
        ("5", &[3, 4, 5], Some(&[5])),
        // The agent no longer has the last known event.
        ("8", &[7, 8], Some(&[7, 8])),
        // The agent was restarted.
        ("1", &[], Some(&[])),
    ];
    let bodies = cases.map(|(index, ids, _)| (index, events(ids)));
    let responses = bodies.each_ref().map(|(index, body)| (*index, body.as_str()));
    let (parameters, agent) = (json!({"type": "event"}), FakeAgent::default());
    let mut whole = FakeAgent::default().watch(parameters.clone(), &responses);
    agent.watch(parameters.clone(), &responses);
    let client = Client::with_transport(agent, Config::default()).unwrap();
    let mut typed = Watch::new(client, plan(parameters).unwrap());
    for new in cases.into_iter().filter_map(|(.., new)| new) {
        assert_eq!(whole.next().await.unwrap().json(), events(new));
        let expected = Watched::Events(serde_json::from_str(&events(new)).unwrap());
        assert_eq!(*typed.next().await.unwrap().value, expected);
    }
}

/// Responds from a list, and records the queries.
struct Script {
    answers: Mutex<VecDeque<Result<Answer<Watched>, Error>>>,
    queries: Mutex<Vec<(u64, u64)>>,
    start: Instant,
}

impl Source for &Script {
    async fn ask(&self, _: &Plan, index: u64) -> Result<Answer<Watched>, Error> {
        let second = self.start.elapsed().as_secs();
        self.queries.lock().push((second, index));
        let next = self.answers.lock().pop_front();
        match next {
            Some(answer) => answer,
            None => std::future::pending().await,
        }
    }
}

#[tokio::test(start_paused = true)]
async fn continues_after_failures() {
    let failed = || Err(Error::Body("broken".to_owned()));
    let answers = [
        Ok(services(4, &[])),
        failed(),
        failed(),
        Ok(services(5, &[])),
        failed(),
        failed(),
        failed(),
        failed(),
        failed(),
        failed(),
        failed(),
        Ok(services(0, &["a"])),
    ];
    let script = Script {
        answers: Mutex::new(answers.into()),
        queries: Mutex::default(),
        start: Instant::now(),
    };
    let mut watch = Watch::new(&script, plan(json!({"type": "services"})).unwrap());
    let mut results = Vec::new();
    while results.len() < 11 {
        results.push(match watch.next().await {
            Ok(change) => format!("{} {}", change.index, change.value.json().unwrap()),
            Err(failure) => failure.to_string(),
        });
    }
    let retry = |span| format!("Watch (type: services) errored: broken, retry in {span}");
    let expected = [
        "4 {}".to_owned(),
        retry("5s"),
        retry("20s"),
        retry("5s"),
        retry("20s"),
        retry("45s"),
        retry("1m20s"),
        retry("2m5s"),
        retry("3m0s"),
        retry("3m0s"),
        r#"1 {"a":null}"#.to_owned(),
    ];
    assert_eq!(results, expected);

    // A cancelled call doesn't shorten the pause.
    let cut = tokio::time::timeout(Duration::from_millis(10), watch.next());
    cut.await.unwrap_err();
    let cut = tokio::time::timeout(Duration::from_secs(9), watch.next());
    cut.await.unwrap_err();
    let queries = std::mem::take(&mut *script.queries.lock());
    let expected = [
        (0, 0),
        (0, 4),
        (5, 4),
        (25, 4),
        (25, 5),
        (30, 5),
        (50, 5),
        (95, 5),
        (175, 5),
        (300, 5),
        (480, 5),
        (660, 5),
        // After a response without an index there is a pause.
        (661, 0),
    ];
    assert_eq!(queries, expected);
}
