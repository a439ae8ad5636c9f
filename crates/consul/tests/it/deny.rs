//! What a cluster that denies by default keeps from strangers and from other services.

use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;

use harness::{TIMEOUT, wait_until};
use serde_json::json;
use tempfile::tempdir;

use crate::process::Agent;

const DENY: &str = r#"-hcl=acl { enabled = true, default_policy = "deny"
    tokens { initial_management = "root", agent = "root" } }"#;

fn start_server(dir: &Path, flags: &[&str]) -> Agent {
    let server = Agent::start_without_leader(dir, "s", &[&["-bootstrap", DENY], flags].concat());
    server.wait_for_body("/v1/catalog/nodes?token=root", "Address");
    server
}

/// Starts a client agent that has no settings of access control.
fn start_client(dir: &Path, server: &Agent) -> Agent {
    let client = Agent::start_client_without_writes(dir, "c", server);
    client.wait_for_body("/v1/catalog/nodes?token=root", "Address");
    client
}

/// Sends bytes, and returns what arrives until the connection ends.
fn exchange(address: SocketAddr, bytes: &[u8]) -> Vec<u8> {
    let (mut stream, mut response) = (TcpStream::connect(address).unwrap(), Vec::new());
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    stream.write_all(bytes).unwrap();
    stream.read_to_end(&mut response).unwrap();
    response
}

#[test]
fn a_client_agent_without_settings_follows_its_servers() {
    let dirs = [(); 2].map(|()| tempdir().unwrap());
    let server = start_server(dirs[0].path(), &[]);
    let client = start_client(dirs[1].path(), &server);
    for (method, path, body) in [
        ("PUT", "/v1/agent/service/register", r#"{"Name": "web"}"#),
        ("GET", "/v1/agent/self", ""),
        ("GET", "/v1/acl/tokens", ""),
    ] {
        assert_eq!(client.request(method, path, body.as_bytes()).status, 403, "{path}");
        client.request_ok(method, &format!("{path}?token=root"), body.as_bytes());
    }

    let file = dirs[1].path().join("data/servers-enforce-acls");
    wait_until(TIMEOUT, "the agent records what its servers do", || {
        std::fs::metadata(&file).map_err(|error| error.to_string())
    });
    [server, client].into_iter().for_each(Agent::kill);
    let alone = Agent::start_lone_client(dirs[1].path(), &[]);
    let response = alone.request("PUT", "/v1/agent/service/register", br#"{"Name": "db"}"#);
    assert_ne!(response.status, 200, "{}", response.text());
}

#[test]
fn only_writers_of_a_check_see_its_credentials() {
    let dirs = [(); 2].map(|()| tempdir().unwrap());
    let server = start_server(dirs[0].path(), &[]);
    let client = start_client(dirs[1].path(), &server);
    let put = |path: &str, body: serde_json::Value| {
        server.request("PUT", &format!("/v1/{path}?token=root"), body.to_string().as_bytes()).json()
    };
    let definition =
        json!({"HTTP": "http://127.0.0.1:1/?key=s3cret", "Header": {"Authorization": ["s3cret"]}});
    let check = json!({"Name": "db", "ServiceID": "db", "Definition": definition});
    put(
        "catalog/register",
        json!({"Node": "n", "Address": "127.0.0.1", "Service": {"Service": "db"}, "Check": check}),
    );
    let token = put("acl/token", json!({"ServiceIdentities": [{"ServiceName": "web"}]}));
    let web = token["SecretID"].as_str().unwrap();
    for path in ["health/service/db", "health/checks/db", "health/node/n", "health/state/any"] {
        // With the last two, a client agent subscribes to the list.
        for (agent, query) in
            [(&server, ""), (&client, ""), (&client, "&index=1&wait=1s"), (&client, "&cached")]
        {
            for (token, is_shown) in [("root", true), (web, false)] {
                let text =
                    agent.request("GET", &format!("/v1/{path}?token={token}{query}"), b"").text();
                assert!(text.contains("Authorization"), "{path} {query}: {text}");
                assert_eq!(text.contains("s3cret"), is_shown, "{path} {query}: {text}");
            }
        }
    }
}

#[test]
fn a_request_without_a_token_needs_a_name_of_the_agent() {
    let dirs = [(); 2].map(|()| tempdir().unwrap());
    let allowed = r#"-hcl=http_config { allowed_hosts = ["consul.example"] }"#;
    let (open, denying) =
        (Agent::start_as(dirs[0].path(), "o", &[allowed]), start_server(dirs[1].path(), &[]));
    for (agent, host, token, is_served) in [
        (&open, "localhost:8500", "", true),
        (&open, "[::1]:8500", "", true),
        (&open, "consul.service.consul", "", true),
        (&open, "Consul.Example:8500", "", true),
        (&open, "page.example:8500", "", false),
        // Without access control, a page can make one up.
        (&open, "page.example:8500", "any", false),
        (&denying, "page.example:8500", "", false),
        (&denying, "page.example:8500", "root", true),
    ] {
        let request =
            format!("GET /v1/status/leader?token={token} HTTP/1.0\r\nHost: {host}\r\n\r\n");
        let response = String::from_utf8(exchange(agent.address, request.as_bytes())).unwrap();
        let expected = if is_served { " 200 " } else { "http_config.allowed_hosts" };
        assert!(response.contains(expected), "{host} {token}: {response}");
    }
}

#[test]
fn the_log_of_a_new_cluster_needs_the_gossip_key() {
    let dir = tempdir().unwrap();
    let server = start_server(dir.path(), &["-encrypt=AAAAAAAAAAAAAAAAAAAAAA=="]);
    wait_until(TIMEOUT, "the refusal of a connection for the log", || {
        let mut stream = TcpStream::connect(server.rpc_address).unwrap();
        stream.write_all(&[1, 1]).unwrap();
        let log = server.log();
        log.contains("requires a proof of the gossip key").then_some(()).ok_or(log)
    });
}
