//! A policy with `"Enforce": false`, from its creation until it is enforced.

use serde_json::{Value, json};

use crate::acl_commands::{ROOT, acl, acl_json, start};
use crate::dns_client::{A, query_udp};
use crate::ports::free_ports;
use crate::process::Agent;

const ACCESSOR: &str = "6a1253d2-1785-44fd-91c2-f8e78c745511";
const SECRET: &str = "22222222-2222-4333-8444-555555555555";
const GRANT: &str = r#"key_prefix "" { policy = "write" }"#;
const RULES: &str = r#"key_prefix "secret/" { policy = "deny" }
    agent "one" { policy = "deny" } service "consul" { policy = "deny" }"#;

/// Returns a server, and the policy that the token `SECRET` has besides read access to everything, and write access to keys.
fn start_with_policy(dir: &std::path::Path) -> (Agent, Value) {
    let agent = start(dir, free_ports());
    acl(&agent, "bootstrap -", ROOT).unwrap();
    acl(&agent, "policy create -name=trial -enforce=false -rules=-", RULES).unwrap();
    acl(&agent, "policy create -name=writer -rules=-", GRANT).unwrap();
    let links = "-policy-name=trial -policy-name=writer -policy-name=builtin/global-read-only";
    acl_json(&agent, &format!("token create -accessor={ACCESSOR} -secret={SECRET} {links}"));
    let policy = acl_json(&agent, "policy read -name=trial");
    (agent, policy)
}

fn status(agent: &Agent, method: &str, path: &str) -> u16 {
    agent.request(method, &format!("/v1/{path}&token={SECRET}"), b"").status
}

fn count(agent: &Agent) -> u32 {
    let metrics =
        agent.request("GET", &format!("/v1/agent/metrics?format=prometheus&token={ROOT}"), b"");
    let value =
        |line: &str| line.strip_prefix("consul_acl_would_deny{policy=\"trial\"} ")?.parse().ok();
    metrics.text().lines().find_map(value).unwrap_or(0)
}

#[test]
fn what_it_would_deny_is_allowed_counted_and_logged() {
    let dir = tempfile::tempdir().unwrap();
    let (agent, _) = start_with_policy(dir.path());
    agent.wait_for_body(&format!("/v1/health/service/consul?token={ROOT}"), "passing");
    for (method, path, expected) in [
        ("PUT", "kv/public?", (200, 0)),
        ("GET", "kv/?recurse", (200, 0)),
        ("PUT", "kv/secret/a?", (200, 1)),
        ("PUT", "kv/secret/b?", (200, 1)),
        ("GET", "kv/secret/a?", (200, 1)),
        ("GET", "kv/secret/?keys", (200, 1)),
        ("DELETE", "kv/?recurse", (200, 1)),
        ("GET", "catalog/services?", (200, 1)),
        ("GET", "agent/self?", (200, 1)),
        ("GET", "agent/self?", (200, 1)),
        ("PUT", "agent/reload?", (403, 0)),
        ("PUT", "event/fire/deploy?", (403, 0)),
    ] {
        let before = count(&agent);
        assert_eq!((status(&agent, method, path), count(&agent) - before), expected, "{path}");
    }
    acl(&agent, "set-agent-token dns -", SECRET).unwrap();
    let before = count(&agent);
    let answer = query_udp(agent.dns_address, "consul.service.consul", A, |_| true);
    assert!(answer.records.len() == 1 && count(&agent) > before);

    agent.wait_for_log("would deny read on agent \"one\"");
    let (log, page) = (agent.log(), include_str!("../../../../docs/reference/acl.md"));
    assert!(log.contains(manual::example(page, "text unenforced").trim()), "{log}");
    assert!(log.matches("would deny write").count() == 1 && !log.contains(SECRET), "{log}");
}

#[test]
fn it_is_shown_and_explained_until_an_update_enforces_it() {
    let dir = tempfile::tempdir().unwrap();
    let (agent, policy) = start_with_policy(dir.path());
    let path = format!("/v1/acl/policy/{}?token={ROOT}", policy["ID"].as_str().unwrap());
    agent.request_ok("PUT", &path, json!({"Name": "trial", "Rules": RULES}).to_string().as_bytes());
    let run = |line: &str| acl(&agent, line, "").unwrap();
    for line in
        ["policy read -name=trial", "policy list", "policy update -name=trial -description=d"]
    {
        assert_eq!(run(line).matches("Enforce:      false").count(), 1, "{line}");
    }
    let path = format!("/v1/acl/policies?filter=Enforce==false&token={ROOT}");
    assert_eq!(agent.request("GET", &path, b"").json()[0]["Name"], "trial");
    for command in ["why -accessor-id=6a1253d2", "who-can"] {
        let output = run(&format!("{command} kv write secret/a"));
        assert!(
            output.contains(r#"key_prefix "" { policy = "write" } in policy "writer""#),
            "{output}"
        );
        assert!(output.contains(r#"deny if enforced: key_prefix "secret/""#), "{output}");
    }

    assert_eq!(acl_json(&agent, "policy update -name=trial -enforce")["Enforce"], Value::Null);
    assert_eq!((status(&agent, "PUT", "kv/secret/a?"), count(&agent)), (403, 0));
    let refused = acl(&agent, "policy update -name=global-management -enforce=false", "");
    assert!(refused.unwrap_err().contains("always enforced"));
}

#[test]
fn it_grants_nothing_that_it_denies() {
    let dir = tempfile::tempdir().unwrap();
    let agent = start(dir.path(), free_ports());
    acl(&agent, "bootstrap -", ROOT).unwrap();
    let rules = format!("{GRANT} {RULES}");
    acl(&agent, "policy create -name=trial -enforce=false -rules=-", &rules).unwrap();
    let token = format!("token create -accessor={ACCESSOR} -secret={SECRET} -policy-name=trial");
    acl_json(&agent, &token);
    for (method, path, expected) in
        [("PUT", "kv/public?", 200), ("PUT", "kv/secret/a?", 403), ("DELETE", "kv/?recurse", 403)]
    {
        assert_eq!(status(&agent, method, path), expected, "{path}");
    }
    let output = acl(&agent, "why -accessor-id=6a1253d2 kv write secret/a", "").unwrap();
    assert!(output.contains(r#"Reason: key_prefix "secret/" { policy = "deny" }"#), "{output}");
}
