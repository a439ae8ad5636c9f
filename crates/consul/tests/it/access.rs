//! Access control of every endpoint for every kind of token, with and without `acl_enforce_version_8`.
//!
//! The endpoints are those of the program's own list, so a new one without a request here fails the test.
//! `access.txt` has the expected results, one line per request.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::path::Path;

use harness::http::Response;
use serde_json::json;

use crate::process::Agent;

/// The tokens, in the order of the table's columns: no rules, unknown token, read access, write access, management.
const TOKENS: [&str; 5] = ["anonymous", "unknown", "reader", "writer", "root"];

/// Tokens with accessors, each with the column whose results it must get.
const EQUIVALENTS: [(&str, &str); 6] = [
    ("empty", "anonymous"),
    ("elsewhere", "anonymous"),
    ("deleted", "unknown"),
    ("policy", "reader"),
    ("role", "writer"),
    ("manager", "root"),
];

/// Tokens that no legacy token equals. They have the last columns.
const NEWER: [&str; 4] = ["service", "node", "auditor", "acl-admin"];

/// How to compare the responses for different tokens.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    /// A read, whose result may be filtered.
    Read,
    /// A write, which is allowed or not. Each attempt gets a new object.
    Write,
    /// A write that stops the agent; sent only with tokens that must be rejected.
    Stops,
    /// A read with an endless response; sent only with tokens that must be rejected.
    Streams,
}

use Kind::{Read, Stops, Streams, Write};

/// Method, path and body of a request. Names in braces are placeholders for new objects.
type Request = (&'static str, String, String);

/// Returns the requests for an endpoint.
fn requests(method: &str, path: &str) -> Option<Vec<(Kind, Request)>> {
    let kv = "[{\"KV\":{\"Verb\":\"VERB\",\"Key\":\"app/x\",\"Value\":\"eA==\"}}]";
    let node = r#"{"Node":"NODE","Address":"10.0.0.9"}"#;
    let web = r#"{"Node":"other","Address":"10.0.0.7","Service":{"ID":"web","Service":"web"}}"#;
    let check = r#"{"Node":"other","Address":"10.0.0.7","Check":{"CheckID":"c","Name":"c"}}"#;
    let query = r#"{"Name":"NAME","Service":{"Service":"web"}}"#;
    let key = r#"{"Key":"cg8StVXbQJ0gPvMd9o7yrg=="}"#;
    let get = |path: &str| (Read, ("GET", path.to_owned(), String::new()));
    let send = |method, path: &str, body: &str| (Write, (method, path.to_owned(), body.to_owned()));
    let put = |path: &str, body: &str| send("PUT", path, body);
    let same = || vec![get(path)];
    Some(match (method, path) {
        ("GET", "/v1/kv/") => {
            vec![get("/v1/kv/app/x"), get("/v1/kv/?recurse"), get("/v1/kv/?keys&separator=/")]
        }
        ("PUT", "/v1/kv/") => vec![put("/v1/kv/app/y", "x")],
        ("DELETE", "/v1/kv/") => {
            vec![send("DELETE", "/v1/kv/app/y", ""), send("DELETE", "/v1/kv/app/y?recurse", "")]
        }
        ("PUT", "/v1/txn") => vec![
            put(path, &kv.replace("VERB", "set")),
            put(path, &kv.replace("VERB", "check-index")),
            (Read, ("PUT", path.to_owned(), kv.replace("VERB", "get"))),
        ],
        ("ANY", "/v1/health/service/") => vec![get("/v1/health/service/web")],
        ("ANY", "/v1/health/checks/") => vec![get("/v1/health/checks/web")],
        ("ANY", "/v1/health/node/") => vec![get("/v1/health/node/other")],
        (
            "GET",
            "/v1/kv-usage" | "/v1/health/services" | "/v1/health/metrics" | "/v1/health/unattended",
        ) => same(),
        ("ANY", "/v1/health/state/") => vec![get("/v1/health/state/any")],
        ("ANY", "/v1/catalog/register") => {
            vec![put(path, &node.replace("NODE", "{fresh}")), put(path, web), put(path, check)]
        }
        ("ANY", "/v1/catalog/deregister") => vec![
            put(path, r#"{"Node":"{node}"}"#),
            put(path, r#"{"Node":"{node}","ServiceID":"s"}"#),
            put(path, r#"{"Node":"{node}","CheckID":"c"}"#),
        ],
        ("ANY", "/v1/catalog/service/") => vec![get("/v1/catalog/service/web")],
        ("ANY", "/v1/internal/ui/node/") => vec![get("/v1/internal/ui/node/other")],
        ("GET", "/v1/catalog/node-services/") => vec![get("/v1/catalog/node-services/other")],
        ("ANY", "/v1/catalog/node/") => vec![get("/v1/catalog/node/other")],
        (
            "ANY",
            "/v1/catalog/datacenters"
            | "/v1/catalog/nodes"
            | "/v1/catalog/services"
            | "/v1/session/list"
            | "/v1/acl/list"
            | "/v1/acl/replication"
            | "/v1/coordinate/datacenters"
            | "/v1/coordinate/nodes"
            | "/v1/internal/ui/nodes"
            | "/v1/internal/ui/services"
            | "/v1/status/leader"
            | "/v1/status/peers"
            | "/v1/agent/members"
            | "/v1/agent/services"
            | "/v1/agent/checks"
            | "/v1/event/list",
        )
        | ("GET", "/v1/internal/ui/keys" | "/v1/internal/ui/problems")
        | ("GET", "/v1/query" | "/v1/operator/raft/configuration" | "/v1/operator/replication") => {
            same()
        }
        ("GET", "/v1/coordinate/node/") => vec![get("/v1/coordinate/node/other")],
        ("PUT", "/v1/coordinate/update") => {
            vec![put(path, r#"{"Node":"{fresh}","Coord":{"Vec":[0,0,0,0,0,0,0,0]}}"#)]
        }
        ("PUT", "/v1/session/create") => vec![put(path, r#"{"Node":"other","Checks":[]}"#)],
        ("PUT", "/v1/session/destroy/" | "/v1/session/renew/") => {
            vec![put(&format!("{path}{{session}}"), "")]
        }
        ("ANY", "/v1/session/info/") => vec![get("/v1/session/info/{session}")],
        ("ANY", "/v1/session/node/") => vec![get("/v1/session/node/other")],
        ("POST", "/v1/query") => vec![
            send("POST", path, &query.replace("NAME", "{fresh}")),
            send("POST", path, &query.replace("NAME", "")),
        ],
        ("GET", "/v1/query/") => vec![
            get("/v1/query/{query}"),
            get("/v1/query/{query}/explain"),
            get("/v1/query/{query}/execute"),
        ],
        ("PUT", "/v1/query/") => {
            vec![put("/v1/query/{query}", r#"{"Name":"{fresh}","Service":{"Service":"web"}}"#)]
        }
        ("DELETE", "/v1/query/") => vec![send("DELETE", "/v1/query/{query}", "")],
        ("PUT", "/v1/acl/bootstrap" | "/v1/acl/token" | "/v1/acl/policy" | "/v1/acl/role") => {
            vec![put(path, r#"{"Name":"{fresh}"}"#)]
        }
        (
            "GET",
            "/v1/acl/tokens"
            | "/v1/acl/policies"
            | "/v1/acl/roles"
            | "/v1/acl/auth-methods"
            | "/v1/acl/binding-rules"
            | "/v1/acl/templated-policies"
            | "/v1/operator/authority"
            | "/v1/operator/join-addresses"
            | "/v1/operator/join-tokens",
        ) => vec![get(path)],
        (_, "/v1/acl/token/" | "/v1/acl/policy/" | "/v1/acl/role/") => {
            let kind = path.split('/').nth(3)?;
            let one = format!("{path}{{{kind}}}");
            match (method, kind) {
                ("GET", _) => vec![get(&one)],
                ("PUT", "token") => vec![put(&one, "{}"), put(&format!("{one}/clone"), "")],
                ("PUT", _) => vec![put(&one, r#"{"Name":"{fresh}"}"#)],
                _ => vec![send("DELETE", &one, "")],
            }
        }
        (
            _,
            "/v1/acl/auth-method/"
            | "/v1/acl/binding-rule/"
            | "/v1/operator/authority/node/"
            | "/v1/operator/join-token/",
        ) => {
            let one = format!("{path}11111111-1111-1111-1111-111111111111");
            vec![match method {
                "GET" => get(&one),
                "PUT" => put(&one, "{}"),
                _ => send("DELETE", &one, ""),
            }]
        }
        ("POST", "/v1/acl/login" | "/v1/acl/logout") => vec![send("POST", path, "{}")],
        ("GET", "/v1/acl/templated-policy/name/") => vec![get(&format!("{path}builtin/dns"))],
        ("POST", "/v1/acl/templated-policy/preview/") => {
            vec![(Read, ("POST", format!("{path}builtin/dns"), String::new()))]
        }
        ("POST", "/v1/internal/acl/authorize") => {
            let body = r#"[{"Resource":"service","Segment":"web","Access":"write"}]"#;
            vec![(Read, ("POST", path.to_owned(), body.to_owned()))]
        }
        ("GET", "/v1/internal/acl/why/") => {
            vec![get("/v1/internal/acl/why/{token}?resource=key&access=read&name=app/x")]
        }
        ("POST", "/v1/internal/ui/yaml") => vec![send("POST", &format!("{path}?key=app/y"), "a")],
        ("PUT", "/v1/agent/token/") => vec![put("/v1/agent/token/dns", r#"{"Token":""}"#)],
        (
            "PUT",
            "/v1/acl/create"
            | "/v1/operator/autopilot/configuration"
            | "/v1/operator/backup"
            | "/v1/operator/backup/sync"
            | "/v1/operator/backup/report"
            | "/v1/operator/limits"
            | "/v1/acl/auth-method"
            | "/v1/acl/binding-rule"
            | "/v1/operator/authority/rotate"
            | "/v1/operator/authority/token/admin"
            | "/v1/operator/join-token",
        ) => vec![put(path, "{}")],
        ("PUT", "/v1/operator/join-addresses") => vec![put(path, r#"{"Addresses":[]}"#)],
        ("PUT", "/v1/operator/authority/token/replication/") => {
            vec![put(&format!("{path}dc2"), "")]
        }
        ("PUT", "/v1/operator/takeover") => {
            vec![put(&format!("{path}?cas=1"), r#"{"Phase":"serving","Plan":null}"#)]
        }
        ("PUT", "/v1/operator/backup/rehearsal") => vec![put(path, r#"{"Store":"s"}"#)],
        ("PUT", "/v1/acl/update") => vec![put(path, r#"{"ID":"extra"}"#)],
        ("PUT", "/v1/acl/destroy/") => vec![put("/v1/acl/destroy/extra", "")],
        ("PUT", "/v1/acl/clone/") => vec![put("/v1/acl/clone/reader", "")],
        ("ANY", "/v1/acl/info/") => vec![get("/v1/acl/info/reader")],
        ("ANY", "/v1/agent/self")
        | (
            "GET",
            "/v1/acl/token/self" | "/v1/agent/metrics" | "/v1/operator/keyring" | "/v1/snapshot",
        ) => {
            vec![send("GET", path, "")]
        }
        ("ANY", "/v1/agent/join/") => vec![put("/v1/agent/join/127.0.0.1:1", "")],
        ("ANY", "/v1/agent/force-leave/") => vec![put("/v1/agent/force-leave/nobody", "")],
        ("GET", "/v1/agent/takeover") => vec![send("GET", "/v1/agent/takeover", "")],
        ("PUT", "/v1/agent/takeover/stage") => {
            vec![put("/v1/agent/takeover/stage?term=1&server=127.0.0.1:1", "")]
        }
        ("PUT", "/v1/agent/takeover/release") => vec![put("/v1/agent/takeover/release?kept", "")],
        ("PUT", "/v1/agent/leave") => vec![(Stops, ("PUT", path.to_owned(), String::new()))],
        (
            "PUT",
            "/v1/agent/reload" | "/v1/acl/replication/accept-loss" | "/v1/history/acknowledge",
        ) => vec![put(path, "")],
        ("GET", "/v1/operator/top") => vec![send("GET", "/v1/operator/top?sample=0s", "")],
        ("GET", "/v1/agent/profile") => vec![send("GET", "/v1/agent/profile?sample=0s", "")],
        ("GET", "/v1/agent/monitor" | "/v1/agent/metrics/stream") => {
            vec![(Streams, ("GET", path.to_owned(), String::new()))]
        }
        ("ANY", "/v1/agent/check/register") => vec![
            put(path, r#"{"Name":"node-check","TTL":"1h"}"#),
            put(path, r#"{"Name":"web-check","TTL":"1h","ServiceID":"web"}"#),
        ],
        ("ANY", "/v1/agent/check/deregister/") => {
            vec![put("/v1/agent/check/deregister/{check}", "")]
        }
        ("ANY", "/v1/agent/check/pass/" | "/v1/agent/check/warn/" | "/v1/agent/check/fail/") => {
            vec![put(&format!("{path}mem"), ""), put(&format!("{path}none"), "")]
        }
        ("PUT", "/v1/agent/check/update/") => {
            vec![put("/v1/agent/check/update/mem", r#"{"Status":"passing"}"#)]
        }
        (
            "GET",
            "/v1/agent/service/"
            | "/v1/agent/health/service/id/"
            | "/v1/agent/health/service/name/",
        ) => vec![get(&format!("{path}web"))],
        ("ANY", "/v1/agent/service/register") => vec![put(path, r#"{"Name":"web"}"#)],
        ("ANY", "/v1/agent/service/deregister/") => {
            vec![put("/v1/agent/service/deregister/{service}", "")]
        }
        ("PUT", "/v1/agent/service/maintenance/") => {
            vec![put("/v1/agent/service/maintenance/web?enable=false", "")]
        }
        ("PUT", "/v1/agent/maintenance") => vec![put("/v1/agent/maintenance?enable=false", "")],
        ("PUT", "/v1/event/fire/") => vec![put("/v1/event/fire/deploy", "")],
        ("DELETE", "/v1/operator/raft/peer") => {
            vec![send("DELETE", "/v1/operator/raft/peer?address=10.9.9.9:1", "")]
        }
        (
            "GET",
            "/v1/operator/autopilot/configuration"
            | "/v1/operator/autopilot/health"
            | "/v1/openapi.json"
            | "/v1/operator/autopilot/state"
            | "/v1/operator/backup"
            | "/v1/operator/backup/syncs"
            | "/v1/operator/capacity"
            | "/v1/operator/limits"
            | "/v1/operator/takeover"
            | "/v1/operator/upgrade"
            | "/v1/operator/usage"
            | "/v1/operator/verify"
            | "/v1/agent/configuration"
            | "/v1/history/status"
            | "/v1/agent/doctor"
            | "/v1/internal/ui/status"
            | "/v1/agent/ready"
            | "/v1/agent/version"
            | "/v1/agent/host",
        ) => vec![send("GET", path, "")],
        ("POST", "/v1/agent/takeover/trial") => {
            vec![send("POST", &format!("{path}?kind=rpc&address=127.0.0.1:1"), "")]
        }
        ("POST", "/v1/operator/raft/transfer-leader") => vec![send("POST", path, "")],
        (
            "PUT",
            "/v1/operator/upgrade/finish"
            | "/v1/operator/recovery"
            | "/v1/operator/recovery/acknowledge",
        ) => vec![send("PUT", path, "")],
        ("PUT", "/v1/operator/generation/keep") => {
            vec![send("PUT", &format!("{path}?id=00000000"), "")]
        }
        ("DELETE", "/v1/operator/replication") => {
            vec![send("DELETE", &format!("{path}?target_prefix=app/"), "")]
        }
        ("POST", "/v1/operator/replication/accept-deletions") => {
            vec![send("POST", &format!("{path}?target_prefix=app/"), "")]
        }
        ("POST" | "PUT" | "DELETE", "/v1/operator/keyring") => {
            let method = ["POST", "PUT", "DELETE"].into_iter().find(|it| *it == method)?;
            vec![send(method, path, key)]
        }
        ("GET", "/v1/history/changes") => vec![
            get("/v1/history/changes?kind=kv&name=app/x"),
            send("GET", "/v1/history/changes?accessor={token}", ""),
        ],
        ("GET", "/v1/history/count/") => vec![get("/v1/history/count/{index}")],
        ("GET", "/v1/history/kv/") => {
            vec![get("/v1/history/kv/app/x?at={index}"), get("/v1/history/kv/?recurse&at={index}")]
        }
        ("PUT", "/v1/history/kv/") => vec![put("/v1/history/kv/app/x?at={index}", "")],
        ("PUT", "/v1/history/undo/") => vec![put("/v1/history/undo/{index}", "")],
        ("PUT", "/v1/history/undo") => {
            vec![put("/v1/history/undo?author={token}&since={index}", "")]
        }
        ("PUT", "/v1/history/purge") => vec![put(path, r#"{"Kind":"kv","Name":"app/z"}"#)],
        ("PUT", "/v1/history/config") => vec![put(path, r#"{"Enabled":true}"#)],
        ("GET", "/v1/history/export") => vec![send("GET", "/v1/history/export?after={index}", "")],
        ("PUT", "/v1/snapshot" | "/v1/snapshot/keep-deleted-tokens") => {
            vec![put(path, "no snapshot")]
        }
        ("PUT", "/v1/snapshot/part" | "/v1/snapshot/compare") => {
            vec![put(&format!("{path}?only=kv"), "no snapshot")]
        }
        _ => return None,
    })
}

/// An agent with ACLs and some data.
struct AclAgent {
    agent: Agent,
    created: u32,
    /// The secrets of the tokens with accessors. Legacy tokens have their name as the secret.
    secrets: BTreeMap<&'static str, String>,
}

impl AclAgent {
    fn start(dir: &Path, enforce_version_8: bool) -> Self {
        let configuration = json!({
            "acl_datacenter": "dc1",
            "acl_default_policy": "deny",
            "acl_master_token": "root",
            // Requests without a token set up the data; requests of the table always have one.
            "acl_token": "root",
            "acl_enforce_version_8": enforce_version_8,
            // Coordinate updates would change the responses.
            "disable_coordinates": true,
        });
        let config_dir = dir.join("conf");
        std::fs::create_dir_all(&config_dir).unwrap();
        std::fs::write(config_dir.join("acl.json"), configuration.to_string()).unwrap();
        let flag = format!("-config-dir={}", config_dir.display());
        let mut agent = Self {
            agent: Agent::start_as(dir, "one", &[&flag]),
            created: 0,
            secrets: BTreeMap::new(),
        };
        for (token, access) in [("reader", "read"), ("writer", "write")] {
            let mut rules = format!("operator = \"{access}\" keyring = \"{access}\"\n");
            for kind in ["key", "service", "event", "query", "node", "session", "agent"] {
                writeln!(rules, "{kind} \"\" {{ policy = \"{access}\" }}").unwrap();
            }
            agent.put_ok("/v1/acl/create", &json!({"ID": token, "Rules": rules}).to_string());
            let policy = json!({"Name": token, "Rules": rules.replace(" \"\"", "_prefix \"\"")});
            agent.put_ok("/v1/acl/policy", &policy.to_string());
        }
        agent.create_tokens();
        agent.put_ok("/v1/kv/app/x", "x");
        agent.put_ok("/v1/kv/other", "x");
        agent.put_ok(
            "/v1/catalog/register",
            r#"{"Node":"other","Address":"10.0.0.7","Service":{"ID":"web","Service":"web"},
                "Checks":[{"CheckID":"up","Name":"up","ServiceID":"web"},{"CheckID":"c","Name":"c"}]}"#,
        );
        // A single instance, since the order of several is random, on a node without critical checks.
        agent.put_ok(
            "/v1/catalog/register",
            r#"{"Node":"third","Address":"10.0.0.6","Service":{"ID":"api","Service":"api"}}"#,
        );
        agent.put_ok("/v1/agent/service/register", r#"{"Name":"web"}"#);
        agent.put_ok("/v1/agent/check/register", r#"{"Name":"mem","TTL":"1h"}"#);
        agent.put_ok("/v1/event/fire/deploy", "");
        let (session, query) = (agent.create("{session}"), agent.create("{query}"));
        assert!(session.len() == 36 && query.len() == 36);
        agent.agent.wait_for_body("/v1/event/list", "deploy");
        agent
    }

    fn create_tokens(&mut self) {
        let linked = |policy: &str| json!({"Policies": [{"Name": policy}]});
        let rules = r#"acl = "write""#;
        for (name, datacenter) in [("acls", "dc1"), ("remote", "dc2")] {
            let policy = json!({"Name": name, "Rules": rules, "Datacenters": [datacenter]});
            self.put_ok("/v1/acl/policy", &policy.to_string());
        }
        self.put_ok("/v1/acl/role", r#"{"Name":"writers","Policies":[{"Name":"writer"}]}"#);
        for (name, token) in [
            ("empty", json!({})),
            ("elsewhere", linked("remote")),
            ("deleted", json!({"Roles": [{"Name": "writers"}]})),
            ("policy", linked("reader")),
            ("role", json!({"Roles": [{"Name": "writers"}], "Local": true})),
            ("manager", linked("global-management")),
            ("service", json!({"ServiceIdentities": [{"ServiceName": "web"}]})),
            ("node", json!({"NodeIdentities": [{"NodeName": "one", "Datacenter": "dc1"}]})),
            ("auditor", linked("builtin/global-read-only")),
            ("acl-admin", linked("acls")),
        ] {
            let created = self.put_ok("/v1/acl/token", &token.to_string()).json();
            self.secrets.insert(name, created["SecretID"].as_str().unwrap().to_owned());
        }
        let destroy = format!("/v1/acl/destroy/{}", self.secrets["deleted"]);
        self.put_ok(&destroy, "");
    }

    /// Returns the results of the tokens as columns, and checks that equivalent tokens get the same.
    fn columns(
        &mut self,
        tokens: &[&str],
        kind: Kind,
        request: &Request,
        version_8: bool,
    ) -> String {
        let twins = || EQUIVALENTS.into_iter().filter(|(_, column)| tokens.contains(column));
        let all: Vec<&str> = tokens.iter().copied().chain(twins().map(|(twin, _)| twin)).collect();
        let verdicts = self.verdicts(&all, kind, request, version_8);
        let by_token: BTreeMap<_, _> = all.into_iter().zip(verdicts).collect();
        for (twin, column) in twins() {
            assert_eq!(by_token[twin], by_token[column], "{twin} and {column}: {request:?}");
        }
        tokens.iter().map(|token| format!("{:<9} ", by_token[token])).collect()
    }

    /// Sends a `PUT` that must succeed.
    fn put_ok(&mut self, path: &str, body: &str) -> Response {
        let response = self.agent.request("PUT", path, body.as_bytes());
        assert_eq!(response.status, 200, "{path}: {}", response.text());
        response
    }

    /// Creates an object for a placeholder and returns its ID.
    fn create(&mut self, name: &str) -> String {
        self.created += 1;
        let fresh = format!("fresh-{}", self.created);
        let id = |response: &Response| response.json()["ID"].as_str().unwrap().to_owned();
        match name {
            "{session}" => {
                let session = r#"{"Node":"other","Checks":[]}"#;
                return id(&self.put_ok("/v1/session/create", session));
            }
            "{index}" => {
                self.put_ok("/v1/kv/app/z", &fresh);
                let entries = self.agent.request("GET", "/v1/kv/app/z", b"").json();
                return entries[0]["ModifyIndex"].to_string();
            }
            "{token}" => {
                let created = self.put_ok("/v1/acl/token", "{}").json();
                return created["AccessorID"].as_str().unwrap().to_owned();
            }
            "{policy}" | "{role}" => {
                let path = format!("/v1/acl/{}", name.trim_matches(['{', '}']));
                return id(&self.put_ok(&path, &json!({"Name": fresh}).to_string()));
            }
            "{query}" => {
                let query = json!({"Name": fresh, "Service": {"Service": "api"}}).to_string();
                let created = self.agent.request("POST", "/v1/query", query.as_bytes());
                return id(&created);
            }
            "{node}" => {
                let node = json!({
                    "Node": fresh, "Address": "10.0.0.8", "Service": {"ID": "s", "Service": "web"},
                    "Check": {"CheckID": "c", "Name": "c"},
                });
                self.put_ok("/v1/catalog/register", &node.to_string());
            }
            "{service}" => {
                let service = json!({"Name": fresh}).to_string();
                self.put_ok("/v1/agent/service/register", &service);
            }
            "{check}" => {
                let check = json!({"Name": fresh, "TTL": "1h"}).to_string();
                self.put_ok("/v1/agent/check/register", &check);
            }
            _ => {}
        }
        fresh
    }

    /// Replaces the placeholders of a request with new objects.
    fn fill_placeholders(&mut self, (method, path, body): &Request) -> Request {
        let (mut path, mut body) = (path.clone(), body.clone());
        for name in [
            "{session}",
            "{query}",
            "{node}",
            "{service}",
            "{check}",
            "{token}",
            "{policy}",
            "{role}",
            "{index}",
            "{fresh}",
        ] {
            if path.contains(name) || body.contains(name) {
                let value = self.create(name);
                path = path.replace(name, &value);
                body = body.replace(name, &value);
            }
        }
        (method, path, body)
    }

    fn send(&self, token: &str, (method, path, body): &Request) -> Response {
        let token = self.secrets.get(token).map_or(token, String::as_str);
        let separator = if path.contains('?') { '&' } else { '?' };
        let path = format!("{path}{separator}token={token}");
        self.agent.request(method, &path, body.as_bytes())
    }

    /// Sends a request with each token and returns the results.
    fn verdicts(
        &mut self,
        tokens: &[&str],
        kind: Kind,
        request: &Request,
        enforce_version_8: bool,
    ) -> Vec<&'static str> {
        match kind {
            Read => {
                let request = self.fill_placeholders(request);
                let content = |response: Response| (response.status, response.body);
                let mut verdicts = Vec::new();
                // Earlier writes, such as events, may still arrive. Some responses change all the time.
                for _ in 0..3 {
                    let unfiltered = content(self.send("root", &request));
                    let compare = |&token: &&str| {
                        let response = self.send(token, &request);
                        let refusal = verdict(&response);
                        refusal.unwrap_or(if content(response) == unfiltered {
                            "yes"
                        } else {
                            "less"
                        })
                    };
                    verdicts = tokens.iter().map(compare).collect();
                    if content(self.send("root", &request)) == unfiltered {
                        break;
                    }
                }
                verdicts
            }
            Write => tokens
                .iter()
                .map(|&token| {
                    let request = self.fill_placeholders(request);
                    verdict(&self.send(token, &request)).unwrap_or("yes")
                })
                .collect(),
            Stops | Streams => tokens
                .iter()
                .map(|&token| {
                    let is_allowed = match token {
                        "writer" | "role" | "root" | "manager" => true,
                        "reader" | "policy" | "auditor" => kind == Streams,
                        _ => false,
                    };
                    if is_allowed || !enforce_version_8 {
                        return "-";
                    }
                    verdict(&self.send(token, request)).unwrap_or("yes")
                })
                .collect(),
        }
    }
}

/// Returns how the request was rejected; `None` if the token was accepted.
fn verdict(response: &Response) -> Option<&'static str> {
    let text = response.text();
    match response.status {
        403 if text.contains("ACL not found") => Some("unknown"),
        403 => Some("no"),
        // Errors of the keyring endpoints.
        500 if text.contains("denied") => Some("no"),
        // Errors of a transaction's operations.
        409 if text.contains("Permission denied") => Some("no"),
        _ => None,
    }
}

#[test]
fn every_endpoint_and_every_kind_of_token() {
    let dirs = [tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap()];
    let [mut without, mut with] = [false, true]
        .map(|version_8| AclAgent::start(dirs[usize::from(version_8)].path(), version_8));
    let mut table = String::from(
        "# Access of five tokens, without and with acl_enforce_version_8, and of four newer ones with it. The default policy is deny.\n\
         # no: rejected; unknown: rejected because the token doesn't exist; less: fewer results than for management; -: not sent.\n",
    );
    let columns = TOKENS.map(|token| format!("{token:<9} ")).concat();
    let newer = NEWER.map(|token| format!("{token:<9} ")).concat();
    writeln!(table, "{:<84} {columns}| {columns}| {}", "", newer.trim_end()).unwrap();
    for (method, path) in api::endpoints() {
        let requests = requests(method, path);
        let requests = requests.unwrap_or_else(|| panic!("no request for {method} {path}"));
        for (kind, request) in requests {
            let row = [
                without.columns(&TOKENS, kind, &request, false),
                with.columns(&TOKENS, kind, &request, true),
                with.columns(&NEWER, kind, &request, true),
            ];
            let (method, path, body) = &request;
            let label = match path.as_str() {
                "/v1/txn"
                | "/v1/catalog/register"
                | "/v1/catalog/deregister"
                | "/v1/query"
                | "/v1/agent/check/register" => {
                    let body = body.replace("\"", "").replace(['\n', ' '], "");
                    format!("{method} {path} {body}")
                }
                _ => format!("{method} {path}"),
            };
            let label: String = label.chars().take(84).collect();
            writeln!(table, "{label:<84} {}", row.join("| ").trim_end()).unwrap();
        }
    }
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/it/access.txt");
    if std::env::var_os("UPDATE_SCRIPTS").is_some() {
        std::fs::write(path, &table).unwrap();
        return;
    }
    let expected = std::fs::read_to_string(path).unwrap();
    assert_eq!(table, expected, "UPDATE_SCRIPTS=1 rewrites {path}");
}
