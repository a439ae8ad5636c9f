//! Tests of the services and checks under `/v1/agent/`, with a real local state and a fake cluster.

use std::time::Duration;

use agent::local::{ApiScripts, Definitions, LocalConfig, LocalState};
use http_server::{Method, Request, Response, ResponseBody, Service, ServiceResponse};
use model::{Command, CommandResponse, Error, ReadResponse, Text};
use rpc::Meta;
use serde_json::{Value, json};
use testkit::{FakeCluster, FakeResponse, ReceivedRequest};
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

use crate::fixtures;

/// An agent with local state and its API.
pub(crate) struct TestAgent {
    api: api::Router,
    cluster: FakeCluster,
    pub(crate) local: LocalState,
    _task: JoinHandle<()>,
}

impl TestAgent {
    /// Creates an agent whose cluster accepts all writes.
    pub(crate) async fn new() -> Self {
        Self::with_config(LocalConfig::default()).await
    }

    async fn with_config(config: LocalConfig) -> Self {
        Self::with_cluster(Self::accepting_cluster(), config).await
    }

    /// A cluster that accepts all writes.
    pub(crate) fn accepting_cluster() -> FakeCluster {
        let fake = FakeCluster::new();
        // The catalog has no services and checks of this node.
        for empty in [ReadResponse::CatalogNode(None), ReadResponse::HealthNode(Vec::new())] {
            fake.push_response(FakeResponse::Read(empty, Meta::default()));
        }
        for _ in 0..500 {
            fake.push_response(FakeResponse::Write(CommandResponse::Applied(true)));
        }
        fake
    }

    async fn with_cluster(fake: FakeCluster, config: LocalConfig) -> Self {
        Self::with_acl(fake, config, agent::AclResolver::unenforced()).await
    }

    /// Creates an agent with this ACL resolver.
    pub(crate) async fn with_acl(
        fake: FakeCluster,
        config: LocalConfig,
        tokens: agent::AclResolver,
    ) -> Self {
        let config =
            LocalConfig { node: Text::from("n1"), address: Text::from("10.0.0.1"), ..config };
        let (local, task) = LocalState::new(config);
        let (started, is_started) = oneshot::channel();
        let running = task.run(fake.cluster(), Definitions::default(), || 1, started);
        let task = tokio::spawn(running);
        is_started.await.unwrap().unwrap();
        let agent = fixtures::agent_with_local_state(local.clone(), tokens, true);
        let api = api::service(fake.cluster(), agent, api::Config::default());
        Self { api, cluster: fake, local, _task: task }
    }

    /// Sends a request and returns status and body. `line` is a method and a path below `/v1/agent/`, such as
    /// `PUT service/register`.
    pub(crate) async fn request(&self, line: &str, body: &str) -> (u16, String) {
        self.request_with_headers(line, body, &[]).await
    }

    pub(crate) async fn request_with_headers(
        &self,
        line: &str,
        body: &str,
        headers: &[(&str, &str)],
    ) -> (u16, String) {
        let response = self.response(line, body, headers).await;
        let ResponseBody::Full(body) = response.body else {
            panic!("these responses are not streamed");
        };
        let text = String::from_utf8(body.to_vec()).unwrap();
        (response.status.as_u16(), text)
    }

    pub(crate) async fn response(
        &self,
        line: &str,
        body: &str,
        headers: &[(&str, &str)],
    ) -> Response {
        let (method, path) = line.split_once(' ').unwrap();
        let target = format!("/v1/agent/{path}");
        let method: Method = method.parse().unwrap();
        let request =
            Request::new(&method, &target, headers, body.as_bytes().to_vec().into()).unwrap();
        match self.api.call(request) {
            ServiceResponse::Ready(response) => response,
            ServiceResponse::Deferred(response) | ServiceResponse::LongPoll(response) => {
                response.await
            }
        }
    }

    /// Sends a PUT request that must succeed.
    pub(crate) async fn put(&self, path: &str, body: &str) {
        let answer = self.request(&format!("PUT {path}"), body).await;
        assert_eq!(answer, (200, String::new()), "{path} {body}");
    }

    /// Returns the JSON of a GET request.
    pub(crate) async fn get(&self, path: &str) -> Value {
        let (status, body) = self.request(&format!("GET {path}"), "").await;
        assert_eq!(status, 200, "{body}");
        serde_json::from_str(&body).unwrap()
    }

    /// Returns the report of a reload whose service the servers deny.
    pub(crate) async fn report_of_denied_reload() -> Value {
        let fake = FakeCluster::new();
        for empty in [ReadResponse::CatalogNode(None), ReadResponse::HealthNode(Vec::new())] {
            fake.push_response(FakeResponse::Read(empty, Meta::default()));
        }
        for _ in 0..50 {
            fake.push_response(FakeResponse::Error(Error::PermissionDenied));
        }
        let node = Self::with_cluster(fake, LocalConfig::default()).await;
        let service = model::Service { name: "web".into(), ..Default::default() };
        let services = vec![agent::definition::ServiceDefinition { service, ..Default::default() }];
        let definitions = Definitions { services, checks: Vec::new() };
        node.local.reload(definitions, model::TextMap::default()).await.unwrap();
        let (status, body) = node.request("PUT reload?report", "").await;
        assert_eq!(status, 200, "{body}");
        serde_json::from_str(&body).unwrap()
    }

    /// A field of a check.
    async fn check(&self, id: &str, field: &str) -> String {
        let checks = self.get("checks").await;
        checks[id][field].as_str().unwrap_or("none").to_owned()
    }

    /// Returns the commands since the last call, with their tokens.
    pub(crate) fn take_writes(&self) -> Vec<(Command, Text)> {
        let received = self.cluster.take_requests().into_iter();
        received
            .filter_map(|received| match received {
                ReceivedRequest::Write(command, options) => Some((command, options.token)),
                _ => None,
            })
            .collect()
    }
}

#[tokio::test(start_paused = true)]
async fn registrations_are_listed() {
    let node = TestAgent::new().await;
    assert_eq!(node.get("services").await, json!({}));
    assert_eq!(node.get("checks").await, json!({}));
    node.put(
        "service/register",
        r#"{"ID":"web-1","Name":"web","Tags":["<a>"],"Address":"10.0.0.9","Port":80,"EnableTagOverride":true,
            "Checks":[{"TTL":"15s","Notes":"x","Status":"passing"},{},{"ttl":15000000000}]}"#,
    )
    .await;
    node.put("service/register", r#"{"Name":"db","Check":{"TTL":"15s"}}"#).await;
    node.put("check/register", r#"{"Name":"mem","TTL":"15s","ServiceID":"db","Notes":"free"}"#)
        .await;
    assert_eq!(
        node.request("GET services", "").await.1,
        concat!(
            r#"{"db":{"ID":"db","Service":"db","Tags":[],"Address":"","Port":0,"EnableTagOverride":false,"Meta":{},"Weights":{"Passing":1,"Warning":1},"CreateIndex":0,"ModifyIndex":0,"Datacenter":"dc1"},"#,
            r#""web-1":{"ID":"web-1","Service":"web","Tags":["\u003ca\u003e"],"Address":"10.0.0.9","Port":80,"EnableTagOverride":true,"Meta":{},"Weights":{"Passing":1,"Warning":1},"#,
            r#""TaggedAddresses":{"lan_ipv4":{"Address":"10.0.0.9","Port":80},"wan_ipv4":{"Address":"10.0.0.9","Port":80}},"CreateIndex":0,"ModifyIndex":0,"Datacenter":"dc1"}}"#
        )
    );
    let check = |id: &str, name: &str, status: &str, notes: &str, service: (&str, &str)| {
        let tags = if service.1 == "web" { json!(["<a>"]) } else { json!([]) };
        json!({
            "Node": "n1", "CheckID": id, "Name": name, "Status": status, "Notes": notes, "Output": "",
            "ServiceID": service.0, "ServiceName": service.1, "ServiceTags": tags, "Type": "ttl",
            "Definition": {}, "CreateIndex": 0, "ModifyIndex": 0
        })
    };
    let web = ("web-1", "web");
    assert_eq!(
        node.get("checks").await,
        json!({
            "mem": check("mem", "mem", "critical", "free", ("db", "db")),
            "service:db": check("service:db", "Service 'db' check", "critical", "", ("db", "db")),
            "service:web-1:1": check("service:web-1:1", "Service 'web' check", "passing", "x", web),
            "service:web-1:2": check("service:web-1:2", "Service 'web' check", "critical", "", web),
        })
    );
    assert!(node.request("GET checks?pretty", "").await.1.starts_with("{\n    \"mem\": {"));

    // A service is removed with its checks.
    node.put("service/deregister/db", "").await;
    node.put("check/deregister/service:web-1:2", "").await;
    let checks = node.get("checks").await;
    let ids: Vec<&String> = checks.as_object().unwrap().keys().collect();
    assert_eq!(ids, ["service:web-1:1"]);
}

#[tokio::test(start_paused = true)]
async fn catalog_writes_use_the_token_of_each_request() {
    let node = TestAgent::new().await;
    let header = &[("X-Consul-Token", "header")][..];
    for (name, parameters, headers, token) in [
        ("first", "?token=query", header, "query"),
        ("second", "", header, "header"),
        ("third", "?token=", header, "header"),
        ("fourth", "", &[], ""),
    ] {
        let line = format!("PUT service/register{parameters}");
        let body = format!(r#"{{"Name":"{name}","Token":"ignored"}}"#);
        let answer = node.request_with_headers(&line, &body, headers).await;
        assert_eq!(answer, (200, String::new()));
        let written = node.take_writes().into_iter();
        let written: Vec<(Text, Text)> = written
            .filter_map(|(command, token)| match command {
                Command::Register(registration) => Some((registration.service?.name, token)),
                _ => None,
            })
            .collect();
        assert_eq!(written, [(Text::from(name), Text::from(token))]);
    }
}

#[tokio::test(start_paused = true)]
async fn catalog_errors_do_not_fail_a_registration() {
    let fake = FakeCluster::new();
    for _ in 0..200 {
        fake.push_response(FakeResponse::Error(Error::NoLeader));
    }
    let node = TestAgent::with_cluster(fake, LocalConfig::default()).await;
    node.put("service/register", r#"{"Name":"web","Check":{"TTL":"9s"}}"#).await;
    node.put("check/pass/service:web", "").await;
    assert_eq!(node.check("service:web", "Status").await, "passing");
    node.put("maintenance?enable=true", "").await;
    node.put("service/deregister/web", "").await;
    assert_eq!(node.get("services").await, json!({}));
}

#[tokio::test(start_paused = true)]
async fn ttl_updates() {
    let node = TestAgent::new().await;
    node.put("check/register", r#"{"Name":"c","TTL":"15s"}"#).await;
    let long = "ä".repeat(2049);
    let cut = format!("{} ... (captured 4096 of 4098 bytes)", "ä".repeat(2048));
    let update =
        |status: &str, output: &str| format!(r#"{{"status":"{status}","OUTPUT":"{output}"}}"#);
    for (line, body, status, output) in [
        ("PUT check/pass/c", "", "passing", ""),
        ("GET check/warn/c?note=so%20so", "", "warning", "so so"),
        ("POST check/fail/c?note=", "ignored", "critical", ""),
        ("PUT check/update/c", &*update("passing", "ok"), "passing", "ok"),
        ("PUT check/update/c", r#"{"Status":"warning"}"#, "warning", ""),
        (
            "PUT check/update/c",
            &*update("passing", &"x".repeat(4096)),
            "passing",
            &*"x".repeat(4096),
        ),
        ("PUT check/update/c", &*update("critical", &long), "critical", &*cut),
    ] {
        assert_eq!(node.request(line, body).await, (200, String::new()), "{line}");
        assert_eq!(node.check("c", "Status").await, status, "{line}");
        assert_eq!(node.check("c", "Output").await, output, "{line}");
    }
    // The TTL expires without an update.
    node.put("check/pass/c?note=last", "").await;
    tokio::time::sleep(Duration::from_secs(16)).await;
    assert_eq!(node.check("c", "Status").await, "critical");
    assert_eq!(
        node.check("c", "Output").await,
        "TTL expired (last output before timeout follows): last"
    );
}

#[tokio::test(start_paused = true)]
async fn invalid_requests_are_rejected() {
    let node = TestAgent::with_config(LocalConfig {
        own_service: Some(model::Service {
            id: Text::from("consul"),
            name: Text::from("consul"),
            ..model::Service::default()
        }),
        ..LocalConfig::default()
    })
    .await;
    node.put("check/register", r#"{"Name":"asks","TCP":"127.0.0.1:1","Interval":"1h"}"#).await;
    let before = (node.get("services").await, node.get("checks").await);
    const NO_KIND: &str = "Must provide TTL or Script/DockerContainerID/HTTP/TCP and Interval";
    const NO_SERVICE: &str = "Unknown service ID";
    const NO_CHECK: &str = "Unknown check ID";
    const SCRIPTS: &str = "enable_script_checks";
    for (line, body, status, text) in [
        ("PUT check/register", "", 400, "Request decode failed: EOF"),
        ("PUT check/register", "{", 400, "Request decode failed: unexpected EOF"),
        (
            "PUT check/register",
            "[]",
            400,
            "Request decode failed: expected an object, found a list",
        ),
        ("PUT check/register", r#"{"Name":"c","TTL":"15"}"#, 400, "Request decode failed: "),
        ("GET check/register", "{}", 400, "Missing check name"),
        ("PUT check/register", r#"{"Name":"c","Status":"x"}"#, 400, "Bad check status"),
        ("POST check/register", r#"{"Name":"c"}"#, 400, NO_KIND),
        (
            "PUT check/register",
            r#"{"Name":"c","TTL":"9s","ServiceID":"web"}"#,
            404,
            "ServiceID \"web\" does not exist",
        ),
        ("PUT check/register", r#"{"Name":"c","Script":"true","Interval":"9s"}"#, 500, SCRIPTS),
        ("PUT check/register", r#"{"Name":"c","Args":["true"],"Interval":"9s"}"#, 500, SCRIPTS),
        (
            "PUT check/register",
            r#"{"Name":"c","DockerContainerID":"c","Script":"true","Interval":"9s"}"#,
            500,
            SCRIPTS,
        ),
        ("PUT service/register", "", 400, "Request decode failed: EOF"),
        (
            "PUT service/register",
            r#"{"Name":1}"#,
            400,
            "Request decode failed: field \"Name\": expected a string, found a number",
        ),
        ("GET service/register", "{}", 400, "Missing service name"),
        (
            "PUT service/register",
            r#"{"Name":"w","Check":{"TTL":"9s","Status":"x"}}"#,
            400,
            "Status for checks must 'passing', 'warning', 'critical'",
        ),
        // The whole registration is rejected, including its valid checks.
        (
            "PUT service/register",
            r#"{"Name":"w","Checks":[{"TTL":"9s"},{"Script":"true","Interval":"9s"}]}"#,
            500,
            SCRIPTS,
        ),
        ("PUT service/deregister/", "", 404, NO_SERVICE),
        ("PUT service/deregister/consul", "", 404, NO_SERVICE),
        ("PUT check/deregister/", "", 404, NO_CHECK),
        ("PUT check/pass/x", "", 404, NO_CHECK),
        ("PUT check/warn/asks", "", 500, "CheckID \"asks\" does not have associated TTL"),
        ("PUT check/fail/", "", 404, NO_CHECK),
        ("PUT check/update/x", r#"{"Status":"passing"}"#, 404, NO_CHECK),
        ("PUT check/update/x", r#"{"Status":"x"}"#, 400, "Invalid check status: 'x'"),
        ("PUT check/update/x", "{}", 400, "Invalid check status: ''"),
        ("PUT check/update/x", "", 400, "Request decode failed: EOF"),
        (
            "PUT check/update/x",
            r#"{"Output":1}"#,
            400,
            "Request decode failed: field \"Output\": expected a string, found a number",
        ),
        ("POST check/update/x", "{}", 405, "method POST not allowed"),
        ("GET check/update/x", "", 405, "method GET not allowed"),
        ("GET maintenance?enable=true", "", 405, "method GET not allowed"),
        ("POST service/maintenance/consul?enable=true", "", 405, "method POST not allowed"),
        ("PUT metrics", "", 405, "method PUT not allowed"),
        ("PUT maintenance", "", 400, "Missing value for enable"),
        ("PUT maintenance?enable", "", 400, "Invalid value for enable: \"\""),
        ("PUT maintenance?enable=yes", "", 400, "Invalid value for enable: \"yes\""),
        ("PUT service/maintenance/?enable=true", "", 400, "Missing service ID"),
        ("PUT service/maintenance/x", "", 400, "Missing value for enable"),
        ("PUT service/maintenance/x?enable=tRue", "", 400, "Invalid value for enable: \"tRue\""),
        ("PUT service/maintenance/x?enable=true", "", 404, NO_SERVICE),
        ("PUT service/maintenance/x?enable=false", "", 404, NO_SERVICE),
        ("PUT services/", "", 404, "Invalid URL path: "),
    ] {
        let (found, message) = node.request(line, body).await;
        assert_eq!(found, status, "{line} {body}: {message}");
        let is_right = match text {
            SCRIPTS | NO_SERVICE | NO_CHECK => message.contains(text),
            text if text.ends_with(": ") => message.starts_with(text),
            text => message == text,
        };
        assert!(is_right, "{line} {body}: {message}");
    }
    let after = (node.get("services").await, node.get("checks").await);
    assert_eq!(after, before);
}

#[tokio::test(start_paused = true)]
async fn scripts_over_http_where_they_are_allowed() {
    let node = TestAgent::with_config(LocalConfig {
        api_scripts: ApiScripts::Allowed,
        ..LocalConfig::default()
    })
    .await;
    node.put(
        "service/register",
        r#"{"Name":"w","Check":{"Args":["/nonexistent"],"Interval":"9h"}}"#,
    )
    .await;
    assert_eq!(node.check("service:w", "Status").await, "critical");
}

#[tokio::test(start_paused = true)]
async fn maintenance() {
    let node = TestAgent::new().await;
    node.put("service/register", r#"{"ID":"w","Name":"web"}"#).await;
    const OF_NODE: &str = "Maintenance mode is enabled for this node, but no reason was provided. This is a default message.";
    const OF_SERVICE: &str = "Maintenance mode is enabled for this service, but no reason was provided. This is a default message.";
    for (path, id, name, default) in [
        ("maintenance", "_node_maintenance", "Node Maintenance Mode", OF_NODE),
        ("service/maintenance/w", "_service_maintenance:w", "Service Maintenance Mode", OF_SERVICE),
    ] {
        for (parameters, status, notes) in [
            ("enable=false", "none", "none"),
            ("enable=true&reason=", "critical", default),
            // Maintenance mode is already enabled, so the new reason is ignored.
            ("enable=T&reason=other", "critical", default),
            ("enable=0", "none", "none"),
            ("enable=1&reason=new+disks", "critical", "new disks"),
        ] {
            node.put(&format!("{path}?{parameters}"), "").await;
            assert_eq!(node.check(id, "Status").await, status, "{path}?{parameters}");
            assert_eq!(node.check(id, "Notes").await, notes, "{path}?{parameters}");
        }
        assert_eq!(node.check(id, "Name").await, name);
    }
    assert_eq!(node.check("_service_maintenance:w", "ServiceID").await, "w");
    assert_eq!(node.check("_node_maintenance", "ServiceID").await, "");
    node.put("maintenance?enable=False", "").await;
    node.put("service/deregister/w", "").await;
    assert_eq!(node.get("checks").await, json!({}));
}

#[tokio::test(start_paused = true)]
async fn reregistration() {
    let node = TestAgent::new().await;
    let web = r#"{"Name":"web","Check":{"TTL":"15s"}}"#;
    node.put("service/register", web).await;
    node.put("check/pass/service:web?note=fine", "").await;
    node.put("service/register", web).await;
    assert_eq!(node.check("service:web", "Status").await, "passing");
    // Checks that the new definition lacks are kept.
    node.put("service/register", r#"{"Name":"web"}"#).await;
    assert_eq!(node.check("service:web", "Status").await, "passing");
    let check = r#"{"Name":"c","TTL":"15s"}"#;
    node.put("check/register", check).await;
    node.put("check/pass/c", "").await;
    node.put("check/register", check).await;
    assert_eq!(node.check("c", "Status").await, "passing");
}

#[tokio::test(start_paused = true)]
async fn a_service_that_was_read_can_be_registered_at_another_address() {
    let node = TestAgent::new().await;
    node.put("service/register", r#"{"Name":"db","Address":"192.0.2.1","Port":5432}"#).await;
    let mut read = node.get("service/db").await;
    (read["Name"], read["Address"]) = (json!("db"), json!("192.0.2.2"));
    node.put("service/register", &read.to_string()).await;
    let moved = node.get("service/db").await;
    assert_eq!(moved["Address"], "192.0.2.2");
    assert_eq!(moved["TaggedAddresses"]["lan_ipv4"]["Address"], "192.0.2.2");
}
