//! `consul acl` against a server whose ACLs deny by default, from the bootstrap on.

use std::fs;
use std::net::Ipv4Addr;
use std::path::Path;

use consul::console::Console;
use serde_json::{Value, json};

use crate::dns_client::{A, query_udp};
use crate::ports::free_ports;
use crate::process::Agent;

pub(crate) const ROOT: &str = "11111111-2222-4333-8444-555555555555";

/// Starts a server with a service in its configuration, on a loopback address of this process.
pub(crate) fn start(dir: &Path, ports: [u16; 5]) -> Agent {
    let [http, rpc, dns, lan, wan] = ports;
    let [.., high, low] = std::process::id().to_be_bytes();
    let ip = Ipv4Addr::new(127, high, low, 180);
    let configuration = json!({
        "node_name": "one", "server": true, "bootstrap": true, "data_dir": "data",
        "bind_addr": ip, "client_addr": ip,
        "ports": {"http": http, "server": rpc, "dns": dns, "serf_lan": lan, "serf_wan": wan},
        "acl": {"enabled": true, "default_policy": "deny", "enable_token_persistence": true},
        "service": {"name": "web", "port": 80},
    });
    fs::create_dir_all(dir.join("consul.d")).unwrap();
    fs::write(dir.join("consul.d/server.json"), configuration.to_string()).unwrap();
    let agent = Agent::spawn_configured(dir, ip, [http, rpc, dns]);
    agent.wait_for_log("Gossip encrypt");
    agent.wait_for_body("/v1/acl/token/self", "Anonymous");
    agent
}

/// Runs `consul acl LINE`, and returns its output or its error.
pub(crate) fn acl(agent: &Agent, line: &str, input: &str) -> Result<String, String> {
    let arguments: Vec<String> = format!("acl {line}").split(' ').map(str::to_owned).collect();
    let (mut stdin, mut stdout, mut stderr) = (input.as_bytes(), Vec::new(), Vec::new());
    let env = [("CONSUL_HTTP_ADDR", agent.address.to_string()), ("CONSUL_HTTP_TOKEN", ROOT.into())];
    let mut console = Console {
        client: None,
        stdin: &mut stdin,
        stdout: &mut stdout,
        stderr: &mut stderr,
        stdout_is_terminal: false,
        stderr_is_terminal: false,
        input_keys: None,
        env: env.map(|(name, value)| (name.to_owned(), value)).into(),
    };
    match consul::dispatch::dispatch(&arguments, &mut console) {
        0 => Ok(String::from_utf8(stdout).unwrap()),
        _ => Err(String::from_utf8(stderr).unwrap()),
    }
}

pub(crate) fn acl_json(agent: &Agent, line: &str) -> Value {
    serde_json::from_str(&acl(agent, &format!("{line} -format=json"), "").unwrap()).unwrap()
}

/// Replaces generated ids and times.
fn without_generated(output: &str) -> String {
    let lines = output.split_inclusive('\n').map(|line| match line.split_once(" Time:") {
        Some((label, time)) if time.ends_with(" UTC\n") => {
            format!("{:18}TIME\n", format!("{label} Time:"))
        }
        _ => line.to_owned(),
    });
    let output: String = lines.collect();
    let words = output.split_inclusive([' ', '\n', '"']).map(|word| {
        let bare = word.trim_end_matches([' ', '\n', '"']);
        if model::parse_uuid(bare.as_bytes()).is_some() && !bare.ends_with("000000000001") {
            word.replace(bare, "UUID")
        } else if bare.parse::<jiff::Timestamp>().is_ok() {
            word.replace(bare, "TIME")
        } else {
            word.to_owned()
        }
    });
    words.collect()
}

/// `acl_commands.txt` has command lines, with their input after `<`. `UPDATE_SCRIPTS=1` rewrites the output.
#[test]
fn transcript() {
    let dir = tempfile::tempdir().unwrap();
    let agent = start(dir.path(), free_ports());
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/it/acl_commands.txt");
    let expected = fs::read_to_string(path).unwrap();
    let blocks = expected.lines().filter_map(|line| line.strip_prefix("$ ")).map(|line| {
        let (command, input) = line.split_once(" < ").unwrap_or((line, ""));
        let output = acl(&agent, command, input).unwrap_or_else(|error| format!("! {error}"));
        format!("$ {line}\n{}", without_generated(&output))
    });
    let actual = blocks.collect::<Vec<_>>().join("\n");
    if std::env::var_os("UPDATE_SCRIPTS").is_some() {
        fs::write(path, &actual).unwrap();
    } else {
        assert_eq!(actual, expected);
    }
    let again = acl(&agent, "bootstrap", "").unwrap_err();
    assert!(again.contains("403 (Permission denied: ACL bootstrap no longer allowed"), "{again}");
}

#[test]
fn agent_tokens_apply_at_once_and_survive_a_restart() {
    let (dir, ports) = (tempfile::tempdir().unwrap(), free_ports());
    let agent = start(dir.path(), ports);
    acl(&agent, "bootstrap -", ROOT).unwrap();
    let set = |kind: &str, grant: &str| {
        let token = acl_json(&agent, &format!("token create {grant}"));
        let secret = token["SecretID"].as_str().unwrap();
        acl(&agent, &format!("set-agent-token {kind} -"), secret).unwrap();
        assert!(!agent.log().contains(secret));
    };
    agent.wait_for_log("blocked by ACLs");
    set("agent", "-node-identity=one:dc1");
    set("config_file_service_registration", "-service-identity=web");
    agent.wait_for_body(&format!("/v1/catalog/services?token={ROOT}"), "web");
    assert_eq!(query_udp(agent.dns_address, "web.service.consul", A, |_| true).records, []);
    set("dns", "-policy-name=builtin/global-read-only");
    acl(&agent, "set-agent-token recovery rescue", "").unwrap();

    let assert_applied = |agent: &Agent| {
        let answer = query_udp(agent.dns_address, "web.service.consul", A, |it| it.rcode == 0);
        assert_eq!(answer.records.len(), 1);
        assert_eq!(agent.request("GET", "/v1/agent/self?token=rescue", b"").status, 200);
        assert_eq!(agent.request("GET", "/v1/catalog/services", b"").json(), json!({}));
    };
    assert_applied(&agent);
    agent.kill();
    fs::remove_file(dir.path().join("agent.log")).unwrap();
    let agent = start(dir.path(), ports);
    assert_applied(&agent);

    let tokens = format!("acl {{ tokens {{ default = {ROOT:?} }} }}");
    fs::write(dir.path().join("consul.d/tokens.hcl"), tokens).unwrap();
    agent.request_ok("PUT", "/v1/agent/reload?token=rescue", b"");
    agent.request_ok("PUT", "/v1/kv/a", b"");

    let doctor = || agent.request("GET", "/v1/agent/doctor", b"").json().to_string();
    let set_dns = |secret: &str| {
        let body = json!({"Token": secret}).to_string();
        agent.request_ok("PUT", "/v1/agent/token/dns", body.as_bytes());
    };
    set_dns("5e1f0c9a-7b3d-4c62-9a41-0d8e6f2b7c13");
    assert!(doctor().contains("token for DNS no longer exists"));
    set_dns("");
    assert!(!doctor().contains("token for DNS no longer exists"));
}
