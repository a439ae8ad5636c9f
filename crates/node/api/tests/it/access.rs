//! Tests of the ACL rules for the services and checks of an agent (`acl_enforce_version_8`).

use std::time::Duration;

use agent::local::{ApiScripts, LocalConfig};
use futures::StreamExt;
use http_server::ResponseBody;
use model::Text;

use crate::agent_services::TestAgent;
use crate::fixtures;

/// An agent with the service `web`, a check of the service and one of the node. All tokens have this grant.
async fn node(grant: &str, api_scripts: ApiScripts) -> TestAgent {
    let config = LocalConfig { api_scripts, ..LocalConfig::default() };
    let before = fixtures::acl_resolver_in_turn(&["everything", "everything", grant]);
    let node = TestAgent::with_acl(TestAgent::accepting_cluster(), config, before).await;
    for (path, body) in [
        ("service/register", r#"{"ID":"w","Name":"web","Check":{"TTL":"1h"}}"#),
        ("check/register", r#"{"Name":"mem","TTL":"1h"}"#),
    ] {
        let (status, error) = node.request(&format!("PUT {path}"), body).await;
        assert_eq!(status, 200, "{error}");
    }
    node
}

const WEB: &str = "403 Permission denied: requires write on service \"web\"";
const DB: &str = "403 Permission denied: requires write on service \"db\"";
const N1: &str = "403 Permission denied: requires write on node \"n1\"";
const NO_CHECK: &str =
    "404 Unknown check ID \"nothing\". Ensure that the check ID is passed, not the check name.";
const NO_SERVICE: &str = "404 Unknown service ID \"nothing\". Ensure that the service ID is passed, not the service name.";
// Tokens that may not read the service or node get no name that the request lacks.
const ID_W: &str = "403 Permission denied: requires write on the service with id \"w\"";
const ID_NONE: &str = "403 Permission denied: requires write on the service with id \"nothing\"";
const OF_W: &str =
    "403 Permission denied: requires write on the service or node of check \"service:w\"";
const MEM: &str = "403 Permission denied: requires write on the service or node of check \"mem\"";
const OF_NONE: &str =
    "403 Permission denied: requires write on the service or node of check \"nothing\"";
const DONE: &str = "200 ";

/// A request, its body, and the response for each of [`GRANTS`].
type Change = (&'static str, &'static str, [&'static str; 5]);

const GRANTS: [&str; 5] = [
    "nothing",
    "service:=read node:=read agent:=write",
    "service:web=write",
    "service:db=write",
    "node:n1=write",
];

// One request per line, so that the responses form columns.
#[rustfmt::skip]
const CHANGES: [Change; 14] = [
    ("PUT service/register", r#"{"ID":"w","Name":"web"}"#, [WEB, WEB, DONE, WEB, WEB]),
    ("PUT service/register", r#"{"Name":"db"}"#, [DB, DB, DB, DONE, DB]),
    // A new name needs the permission for both the old and the new service.
    ("PUT service/register", r#"{"ID":"w","Name":"db"}"#, [DB, DB, DB, ID_W, DB]),
    ("PUT check/register", r#"{"Name":"c","TTL":"1h","ServiceID":"w"}"#, [ID_W, WEB, DONE, ID_W, ID_W]),
    ("PUT check/register", r#"{"Name":"d","TTL":"1h"}"#, [N1, N1, N1, N1, DONE]),
    ("PUT check/pass/service:w", "", [OF_W, WEB, DONE, OF_W, OF_W]),
    ("PUT check/warn/mem", "", [MEM, N1, MEM, MEM, DONE]),
    ("PUT check/fail/nothing", "", [OF_NONE, OF_NONE, NO_CHECK, NO_CHECK, NO_CHECK]),
    ("PUT check/update/service:w", r#"{"Status":"passing"}"#, [OF_W, WEB, DONE, OF_W, OF_W]),
    ("PUT service/maintenance/w?enable=true", "", [ID_W, WEB, DONE, ID_W, ID_W]),
    ("PUT service/maintenance/nothing?enable=true", "", [ID_NONE, ID_NONE, NO_SERVICE, NO_SERVICE, NO_SERVICE]),
    ("PUT maintenance?enable=true", "", [N1, N1, N1, N1, DONE]),
    ("PUT check/deregister/mem", "", [MEM, N1, MEM, MEM, DONE]),
    ("PUT service/deregister/w", "", [ID_W, WEB, DONE, ID_W, ID_W]),
];

#[tokio::test(start_paused = true)]
async fn changes_need_the_rule_of_what_they_change() {
    for (column, grant) in GRANTS.into_iter().enumerate() {
        let node = node(grant, ApiScripts::Allowed).await;
        for (line, body, answers) in CHANGES {
            let (status, text) = node.request(line, body).await;
            let answer = format!("{status} {text}");
            assert_eq!(answer, answers[column], "{line} {body} with {grant:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn lists_are_filtered_by_read_access() {
    let web = r#""w":{"ID":"w""#;
    for (grant, services, checks) in [
        ("nothing", vec![], vec![]),
        ("service:web=read", vec![web], vec!["service:w"]),
        ("node:n1=read", vec![], vec!["mem"]),
        ("service:we=read node:n=read", vec![web], vec!["mem", "service:w"]),
        ("disabled", vec![web], vec!["mem", "service:w"]),
    ] {
        let node = node(grant, ApiScripts::Allowed).await;
        for (line, is_filtered) in
            [("GET services", services.is_empty()), ("GET checks", checks.len() < 2)]
        {
            let response = node.response(line, "", &[]).await;
            let has_header = response.headers().any(|(name, _)| name.ends_with("Filtered-By-ACLs"));
            assert_eq!(has_header, is_filtered, "{grant}: {line}");
        }
        let shown = node.request("GET services", "").await.1;
        assert_eq!(shown != "{}", !services.is_empty(), "{grant}: {shown}");
        assert!(services.iter().all(|it| shown.contains(it)), "{grant}: {shown}");
        let shown = node.request("GET checks", "").await.1;
        for check in ["mem", "service:w"] {
            let is_shown = shown.contains(&format!("\"{check}\":{{"));
            assert_eq!(is_shown, checks.contains(&check), "{grant}: {shown}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn scripts_require_the_setting_and_a_permission() {
    let script = r#"{"Name":"s","Script":"true","Interval":"1h"}"#;
    let refused = "script checks registered over the HTTP API are disabled";
    for (grant, api_scripts, expected) in [
        ("node:n1=write", ApiScripts::Allowed, ""),
        ("disabled", ApiScripts::Refused, refused),
        ("everything", ApiScripts::Refused, refused),
        ("nothing", ApiScripts::Allowed, "Permission denied: requires write on node"),
    ] {
        let node = node(grant, api_scripts).await;
        let token = [("X-Consul-Token", "t")];
        let (status, text) = node.request_with_headers("PUT check/register", script, &token).await;
        assert_eq!(status == 200, expected.is_empty(), "{grant} {api_scripts:?}: {text}");
        assert!(text.starts_with(expected), "{grant} {api_scripts:?}: {text}");
    }
}

#[tokio::test(start_paused = true)]
async fn cross_origin_scripts_are_rejected() {
    let node = node("disabled", ApiScripts::Allowed).await;
    let script = r#"{"Name":"s","Script":"true","Interval":"1h"}"#;
    let docker =
        r#"{"Name":"s","Check":{"DockerContainerID":"c","Script":"true","Interval":"1h"}}"#;
    let ttl = r#"{"Name":"s","TTL":"1h"}"#;
    // Other writes with these headers are accepted, as those of a console behind a proxy.
    let cross_origin = [("Origin", "http://evil.example"), ("Sec-Fetch-Site", "same-origin")];
    for (line, body) in [("PUT check/register", script), ("PUT service/register", docker)] {
        let (status, text) = node.request_with_headers(line, body, &cross_origin).await;
        let expected = "cannot register a script check from origin \"http://evil.example\"";
        assert_eq!((status, text.starts_with(expected)), (403, true), "{line}: {text}");
        let own = [("Origin", "http://localhost")];
        assert_eq!(node.request_with_headers(line, body, &own).await.0, 200, "{line}");
    }
    let answer = node.request_with_headers("PUT check/register", ttl, &cross_origin).await;
    assert_eq!(answer, (200, String::new()));
}

#[tokio::test(start_paused = true)]
async fn pages_of_other_sites_read_but_do_not_write() {
    let node = node("disabled", ApiScripts::Allowed).await;
    for mark in [("Origin", "http://other.example"), ("Sec-Fetch-Site", "cross-site")] {
        for line in ["PUT service/deregister/w", "PUT check/deregister/mem", "PUT leave"] {
            let (status, text) = node.request_with_headers(line, "", &[mark]).await;
            assert_eq!((status, text.starts_with("a page of another site")), (403, true), "{line}");
        }
        for line in ["GET service/deregister/w", "POST check/deregister/mem"] {
            assert_eq!(node.request_with_headers(line, "", &[mark]).await.0, 405, "{line}");
        }
        let (status, checks) = node.request_with_headers("GET checks", "", &[mark]).await;
        assert!(status == 200 && checks.contains("\"mem\"") && checks.contains("service:w"));
    }
}

#[tokio::test(start_paused = true)]
async fn the_token_of_the_request_goes_into_the_catalog() {
    let node = node("everything", ApiScripts::Allowed).await;
    node.take_writes();
    let body = r#"{"Name":"db"}"#;
    let token = [("X-Consul-Token", "mine")];
    node.request_with_headers("PUT service/register", body, &token).await;
    let tokens: Vec<Text> = node.take_writes().into_iter().map(|(_, token)| token).collect();
    assert!(tokens.contains(&Text::from("mine")), "{tokens:?}");
}

#[tokio::test(start_paused = true)]
async fn a_jwt_counts_as_a_token_only_if_it_is_known() {
    const JWT: &str = "eyJhbGciOiJIUzI1NiJ9.e30.c2ln";
    for (grant, is_used) in [("everything", true), ("unknown", false)] {
        let acl = fixtures::acl_resolver_in_turn(&[grant, "everything"]);
        let node =
            TestAgent::with_acl(TestAgent::accepting_cluster(), LocalConfig::default(), acl).await;
        let header = [("Authorization", &*format!("Bearer {JWT}"))];
        let body = r#"{"Name":"db","Meta":[]}"#;
        assert_eq!(node.request_with_headers("PUT service/register", body, &header).await.0, 200);
        assert_eq!(node.take_writes().iter().any(|(_, token)| *token == JWT), is_used);
    }
}

#[tokio::test(start_paused = true)]
async fn the_derived_id_names_a_check_with_its_own_id() {
    let node = node("everything", ApiScripts::Allowed).await;
    let body = r#"{"Name":"api","Meta":{"v":1.5},"Check":{"CheckID":"alive","TTL":"1h"}}"#;
    assert_eq!(node.request("PUT service/register", body).await.0, 200);
    assert!(node.request("GET service/api", "").await.1.contains(r#""Meta":{"v":"1.5"}"#));
    assert_eq!(node.request("PUT check/pass/service:api", "").await.0, 200);
    assert_eq!(node.request("PUT check/deregister/service:api", "").await.0, 200);
    assert!(!node.request("GET checks", "").await.1.contains("alive"));
}

#[tokio::test(start_paused = true)]
async fn the_log_stream_ends_with_its_token() {
    for (later, ends) in [("agent:=read", false), ("nothing", true), ("unknown", true)] {
        let acl = fixtures::acl_resolver_in_turn(&["everything", later]);
        let node =
            TestAgent::with_acl(TestAgent::accepting_cluster(), LocalConfig::default(), acl).await;
        let ResponseBody::Stream(lines) = node.response("GET monitor", "", &[]).await.body else {
            panic!("the log is not streamed")
        };
        let counted = tokio::time::timeout(Duration::from_secs(60), lines.count()).await;
        assert_eq!(counted.is_ok(), ends, "{later}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_agent_logs_its_own_denial_once_with_the_accessor_and_the_route() {
    let node = node("nothing", ApiScripts::Allowed).await;
    let log = testkit::Log::begin("rpc::refusals");
    for _ in 0..3 {
        assert_eq!(node.request("PUT service/register", r#"{"Name":"db"}"#).await.0, 403);
    }
    assert_eq!(node.request("GET services", "").await.0, 200);
    let [line] = &log.lines()[..] else { panic!("{:?}", log.lines()) };
    let accessor = model::Uuid::from_u128(7);
    let start = format!("/v1/agent/service/register was refused to accessor {accessor} from ");
    let end = r#" on n1.dc1: Permission denied: requires write on service "db""#;
    assert!(line.contains(&start) && line.ends_with(end), "{line}");
}
