//! `consul acl why` and `who-can` against the verdicts of a server.

use serde_json::{Value, json};

use crate::acl_commands::{ROOT, acl, acl_json, start};
use crate::ports::free_ports;
use crate::process::Agent;

const APP: &str = r#"key_prefix "app/" { policy = "write" } key_prefix "app/ro/" { policy = "read" }
    key "app/pw" { policy = "write" } operator = "read""#;
const TRIAL: &str = r#"key_prefix "app/" { policy = "read" } key "app/pw" { policy = "deny" }
    node "n1" { policy = "deny" } operator = "deny""#;
const LEGACY: &str =
    r#"key "app/" { policy = "deny" } key "app/" { policy = "read" } operator = "deny""#;
const ACTIONS: [&str; 10] = [
    "key write app/x",
    "key read app/pw",
    "key read app/pw2",
    "key list app/ro/",
    "key write ä\"${\\",
    "service write web",
    "service write db",
    "node write n1",
    "operator read",
    "acl read",
];

/// Creates tokens with all sources of rules, and returns the list of tokens.
fn create_tokens(agent: &Agent) -> Vec<Value> {
    for (line, input) in [
        ("bootstrap -", ROOT),
        ("policy create -name=app -rules=-", APP),
        ("policy create -name=guard -rules=-", r#"key "app/pw" { policy = "deny" }"#),
        (
            "policy create -name=far -valid-datacenter=dc2 -rules=-",
            r#"key_prefix "" { policy = "write" }"#,
        ),
        (
            "role create -name=team -policy-name=guard -service-identity=web -node-identity=n1:dc2",
            "",
        ),
        ("token create -description=team -policy-name=app -policy-name=far -role-name=team", ""),
        ("policy create -name=trial -enforce=false -rules=-", TRIAL),
        ("token create -policy-name=trial -node-identity=n1:dc1 -service-identity=db:dc2", ""),
    ] {
        acl(agent, line, input).unwrap();
    }
    for body in [json!({"Rules": LEGACY}), json!({"Type": "management"})] {
        agent.request_ok(
            "PUT",
            &format!("/v1/acl/create?token={ROOT}"),
            body.to_string().as_bytes(),
        );
    }
    serde_json::from_value(acl_json(agent, "token list")).unwrap()
}

fn server_allows(agent: &Agent, token: &Value, action: &str) -> bool {
    let words: Vec<&str> = action.split(' ').collect();
    let body = json!([{"Resource": words[0], "Access": words[1], "Segment": words.get(2)}]);
    let path = format!("/v1/internal/acl/authorize?token={}", token["SecretID"].as_str().unwrap());
    agent.request("POST", &path, body.to_string().as_bytes()).json()[0]["Allow"].as_bool().unwrap()
}

fn selector(token: &Value) -> String {
    format!("-accessor-id={}", token["AccessorID"].as_str().unwrap())
}

fn explain(agent: &Agent, command: &str, action: &str) -> Value {
    serde_json::from_str(&acl(agent, &format!("{command} -format=json {action}"), "").unwrap())
        .unwrap()
}

#[test]
fn verdicts_are_the_servers_and_proposals_grant_only_the_action() {
    let dir = tempfile::tempdir().unwrap();
    let agent = start(dir.path(), free_ports());
    let tokens = create_tokens(&agent);
    for action in ACTIONS {
        let listed = explain(&agent, "who-can", action);
        let listed = listed.as_array().unwrap().iter().map(selector);
        let allowed = tokens.iter().filter(|token| server_allows(&agent, token, action));
        assert!(listed.eq(allowed.map(selector)), "{action}");
    }
    let mut proposals = 0;
    for token in &tokens {
        let verdicts = || ACTIONS.map(|action| server_allows(&agent, token, action));
        let mut expected = verdicts();
        for (at, action) in ACTIONS.into_iter().enumerate() {
            let why = explain(&agent, &format!("why {}", selector(token)), action);
            assert_eq!(why["Allowed"], expected[at], "{action}: {why}");
            if !expected[at] {
                proposals += 1;
                let rules = why["ProposedPolicy"].as_str().unwrap();
                acl(&agent, &format!("policy create -name=p{proposals} -rules=-"), rules).unwrap();
                acl_json(
                    &agent,
                    &format!("token update {} -append-policy-name=p{proposals}", selector(token)),
                );
                expected[at] = why["Conflicts"] == json!([]);
                assert_eq!(verdicts(), expected, "{action}: {why}");
            }
        }
    }
    assert!(proposals > 30, "{proposals}");
}

#[test]
fn the_deciding_rule_is_named_as_in_the_manual() {
    let dir = tempfile::tempdir().unwrap();
    let agent = start(dir.path(), free_ports());
    let team = create_tokens(&agent).into_iter().find(|it| it["Description"] == "team").unwrap();
    let why = |rest: &str| acl(&agent, &format!("why {} {rest}", selector(&team)), "");
    let page = include_str!("../../../../docs/reference/acl.md");
    assert_eq!(why("kv write app/pw").unwrap().trim(), manual::example(page, "text why").trim());
    for (action, error) in [
        ("kv write", "kv needs a NAME"),
        ("operator read a", "operator takes no NAME"),
        ("node list a", "ACCESS must be"),
        ("keys read a", "RESOURCE must be"),
    ] {
        assert!(why(action).unwrap_err().contains(error), "{action}");
    }
}

#[test]
fn the_default_policy_is_that_of_the_servers() {
    let dirs = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let flag = |policy: &str| format!("-hcl=acl {{ enabled = true, default_policy = {policy:?} }}");
    let server = Agent::start_as(dirs[0].path(), "one", &[&flag("allow")]);
    acl(&server, "bootstrap -", ROOT).unwrap();
    let client = Agent::start_client(dirs[1].path(), "two", &server, &[&flag("deny")]);
    for agent in [&server, &client] {
        let why = |action| explain(agent, "why -accessor-id=anonymous", action);
        assert_eq!(why("kv write a")["Reason"], "no rule matches, and the default policy is allow");
        assert_eq!(why("acl read")["Allowed"], false);
    }
}

#[test]
fn proposals_for_a_tree_reach_the_keys_below() {
    let dir = tempfile::tempdir().unwrap();
    let agent = start(dir.path(), free_ports());
    let mut proposals = 0;
    for token in create_tokens(&agent) {
        for (action, below) in [
            ("key list app/ro/", "key list app/ro/x"),
            ("key write-prefix app/ro/", "key write app/ro/x"),
            ("key write-prefix app/p", "key write app/pw"),
            ("key write-prefix app", "key write app/pw"),
        ] {
            let why = explain(&agent, &format!("why {}", selector(&token)), action);
            assert_eq!(why["Allowed"], server_allows(&agent, &token, action), "{action}: {why}");
            let Some(rules) = why["ProposedPolicy"].as_str() else { continue };
            proposals += 1;
            acl(&agent, &format!("policy create -name=p{proposals} -rules=-"), rules).unwrap();
            let link =
                format!("token update {} -append-policy-name=p{proposals}", selector(&token));
            acl_json(&agent, &link);
            let verdicts = [action, below].map(|it| server_allows(&agent, &token, it));
            assert_eq!(verdicts, [why["Conflicts"] == json!([]); 2], "{action}: {why}");
        }
    }
    assert!(proposals > 10, "{proposals}");
}

#[test]
fn a_denied_deletion_of_a_tree_names_the_rule_below() {
    let dir = tempfile::tempdir().unwrap();
    let agent = start(dir.path(), free_ports());
    let team = create_tokens(&agent).into_iter().find(|it| it["Description"] == "team").unwrap();
    let path = format!("/v1/kv/app/?recurse&token={}", team["SecretID"].as_str().unwrap());
    assert_eq!(agent.request("DELETE", &path, b"").status, 403);
    let why = acl(&agent, &format!("why {} kv write-prefix app/", selector(&team)), "").unwrap();
    let expected = r#"Denied: write on key prefix "app/" in dc1
Reason: key "app/pw" { policy = "deny" } in policy "guard" of role "team"
Only in other datacenters: key_prefix "" { policy = "write" } in policy "far"
Remove first, since deny wins: key "app/pw" { policy = "deny" } in policy "guard" of role "team"
To allow it, link a policy with these rules:
  key "app/pw" { policy = "write" }
  key_prefix "app/ro/" { policy = "write" }"#;
    assert_eq!(why.trim(), expected);
}

#[test]
fn a_leading_slash_counts_only_if_the_key_has_it() {
    let dir = tempfile::tempdir().unwrap();
    let agent = start(dir.path(), free_ports());
    let team = create_tokens(&agent).into_iter().find(|it| it["Description"] == "team").unwrap();
    let why = || acl(&agent, &format!("why {} kv write /app/x", selector(&team)), "").unwrap();
    assert!(why().starts_with(r#"Allowed: write on key "app/x""#), "{}", why());
    let set = br#"[{"KV": {"Verb": "set", "Key": "/app/x"}}]"#;
    agent.request_ok("PUT", &format!("/v1/txn?token={ROOT}"), set);
    assert!(why().starts_with(r#"Denied: write on key "/app/x""#), "{}", why());
}

#[test]
fn a_local_token_works_in_its_own_datacenter_only() {
    let dirs = [(); 3].map(|()| tempfile::tempdir().unwrap());
    let settings = |tokens: &str| {
        format!(
            "-hcl=primary_datacenter = \"dc1\"\nacl {{ enabled = true, default_policy = \"allow\", tokens {{ {tokens} }} }}"
        )
    };
    let root = settings(&format!("initial_management = {ROOT:?}"));
    let dc1 = Agent::start_as(dirs[0].path(), "a", &[&root]);
    let own = dc1.request("GET", "/v1/agent/self", b"").json();
    let join = format!("-join-wan=127.0.0.1:{}", own["Config"]["Ports"]["SerfWan"]);
    let replica = settings(&format!("replication = {ROOT:?}"));
    let dc2 = Agent::start_as(dirs[1].path(), "b", &["-datacenter=dc2", &join, &replica]);
    let dc3 = Agent::start_as(dirs[2].path(), "c", &["-datacenter=dc3", &join, &settings("")]);
    dc2.wait_for_response("/v1/acl/replication", "has a replica", |it| {
        it.json()["ReplicatedIndex"] != 0
    });
    let create = "token create -local -policy-name=global-management";
    for (home, token) in [&dc1, &dc2].map(|it| acl_json(it, create)).iter().enumerate() {
        for (at, agent) in [&dc1, &dc2, &dc3].into_iter().enumerate() {
            let why = acl(agent, &format!("why {} acl read", selector(token)), "");
            assert_eq!(why.is_ok_and(|it| it.starts_with("Allowed")), at == home, "{home} in {at}");
            let listed = explain(agent, "who-can", "acl read");
            let is_listed =
                listed.as_array().unwrap().iter().any(|it| selector(it) == selector(token));
            assert_eq!(is_listed, at == home, "{home} in {at}");
        }
    }
}

#[test]
fn a_proposal_for_a_list_takes_no_access_away() {
    let dir = tempfile::tempdir().unwrap();
    let agent = start(dir.path(), free_ports());
    acl(&agent, "bootstrap -", ROOT).unwrap();
    let rules = r#"key_prefix "" { policy = "write" } key "app/" { policy = "read" }"#;
    acl(&agent, "policy create -name=p -rules=-", rules).unwrap();
    let token = acl_json(&agent, "token create -policy-name=p");
    let why = explain(&agent, &format!("why {}", selector(&token)), "kv list app/");
    assert_eq!(why["ProposedPolicy"], "key \"app/\" { policy = \"list\" }\n");
}
