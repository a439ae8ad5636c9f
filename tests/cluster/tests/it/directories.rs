//! Data directories that earlier releases left after `kill -9` open without data loss.
//!
//! `fixtures/data` has the archives of each release, with the agents' last API responses.

mod backed_up;
mod format2;
mod recording;

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::process::Command;

use cluster::{Agent, AgentSpec, Ports, TIMEOUT, program, quick_settings, wait_until};
use serde_json::{Value, json};
use tempfile::TempDir;

/// The archive of a release.
struct Fixture {
    archive: &'static str,
    /// The number of recorded responses.
    responses: usize,
    /// The fields that its responses lack, and whose values agents work out or draw.
    lacks: &'static [&'static str],
    /// The settings of its agents, as JSON.
    settings: &'static str,
}

const RELEASE_0_0_0: Fixture = Fixture {
    archive: "format-1.tar.gz",
    responses: 11,
    lacks: &[
        NODE_ID,
        "Definition",
        "Type",
        "ServiceTags",
        "ServiceTaggedAddresses",
        "TaggedAddresses",
        "Weights",
        "ServiceWeights",
    ],
    settings: r#"{"acl_datacenter": "dc1", "acl_master_token": "root", "acl_default_policy": "allow"}"#,
};

const RELEASE_0_3_2: Fixture = Fixture {
    archive: "format-1-576b59b.tar.gz",
    responses: 19,
    lacks: &[],
    settings: r#"{"primary_datacenter": "dc1", "acl": {"enabled": true, "default_policy": "deny",
        "enable_token_persistence": true, "tokens": {"initial_management": "root", "agent": "root"}}}"#,
};

/// Fields that change across a restart: the remaining TTL, and indexes of re-registered rows.
const VOLATILE_FIELDS: [&str; 3] = ["TTLLeft", "CreateIndex", "ModifyIndex"];

/// Responses in which only the remaining TTL may change.
const KEEPS_INDEXES: [&str; 5] =
    ["kv__recurse", "kv_lock_leader", "session_list", "acl_list", "query"];

/// Unpacks an archive. The stored results of its TTL checks then last for a day.
fn unpack(archive: &str) -> TempDir {
    let root = tempfile::tempdir().unwrap();
    let archive = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../fixtures/data").join(archive);
    let unpacked = Command::new("tar").arg("-xzf").arg(archive).arg("-C").arg(root.path()).status();
    assert!(unpacked.unwrap().success());
    renew_check_results(root.path());
    root
}

fn renew_check_results(directory: &Path) {
    for path in std::fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path()) {
        if path.is_dir() {
            renew_check_results(&path);
        } else if directory.ends_with("checks/state") {
            let mut result: Value = serde_json::from_slice(&std::fs::read(&path).unwrap()).unwrap();
            result["Expires"] = json!(now() + 86_400);
            std::fs::write(path, result.to_string()).unwrap();
        }
    }
}

/// Returns the seconds since 1970.
fn now() -> i64 {
    std::time::UNIX_EPOCH.elapsed().unwrap().as_secs().try_into().unwrap()
}

/// Creates an agent on a fixture directory, with its original configuration but new ports.
fn agent(root: &Path, name: &str, number: u8, directory: &Path, settings: &Value) -> Agent {
    let address = Ipv4Addr::new(127, 0, 0, number);
    let spec = AgentSpec::new(program(), name, address, Ports::free(address));
    let spec = AgentSpec { is_server: !name.starts_with('c'), ..spec };
    let agent = Agent::new(root, spec.with(&quick_settings()).with(settings));
    std::fs::rename(directory, agent.data_dir()).unwrap();
    agent
}

fn settings(fixture: &Fixture, more: &Value) -> Value {
    let mut settings: Value = serde_json::from_str(fixture.settings).unwrap();
    settings["encrypt"] = json!("cg8StVXbQJ0gPvMd9o7yrg==");
    let all = settings.as_object_mut().unwrap();
    all.extend(more.as_object().unwrap().clone());
    settings
}

/// Returns whether a field is one that responses have gained since, with the value that old data has.
fn is_added(name: &str, value: &Value) -> bool {
    match name {
        "Meta" | "NodeMeta" | "ServiceMeta" | "IgnoreCheckIDs" | "Targets" => {
            value.is_null() || *value == json!({})
        }
        "RemoveEmptyTags" => *value == false,
        "Datacenter" => value == "dc1",
        "NodeChecks"
        | "ServiceChecks"
        | "consul-network-segment"
        | "consul-version"
        | "lan_ipv4"
        | "wan_ipv4" => true,
        _ => false,
    }
}

/// Removes the service `consul` from a recorded list of an agent's services, since agents no longer show it.
fn drop_own_service(path: &str, recorded: &mut Value) {
    if let Some(services) = recorded.as_object_mut().filter(|_| path.starts_with("agent/services"))
    {
        services.remove("consul");
    }
}

/// Stands for the `ID` of a node among the volatile fields.
const NODE_ID: &str = "Node.ID";

/// Removes the volatile and the added fields from a response, and sorts its lists.
fn normalize(response: &Value, volatile: &[&str]) -> Value {
    match response {
        Value::Object(fields) => {
            // The `consul` service has a different port in this run.
            let is_consul = fields.get("Service") == Some(&json!("consul"));
            let is_node = fields.contains_key("Node") && fields.contains_key("Address");
            let is_volatile = |name: &str| {
                volatile.contains(&name)
                    || (is_consul && name == "Port")
                    || (is_node && name == "ID" && volatile.contains(&NODE_ID))
            };
            fields
                .iter()
                .map(|(name, value)| (name.clone(), normalize(value, volatile)))
                .filter(|(name, value)| !is_volatile(name) && !is_added(name, value))
                .collect::<serde_json::Map<_, _>>()
                .into()
        }
        Value::Array(items) => {
            let items = items.iter().map(|item| normalize(item, volatile));
            let sorted: BTreeMap<String, Value> =
                items.enumerate().map(|(index, item)| (format!("{item} {index}"), item)).collect();
            sorted.into_values().collect()
        }
        other => other.clone(),
    }
}

/// Waits until the agent's responses match the recorded ones.
fn compare(fixture: &Fixture, agent: &Agent, expected: &Path) {
    let files: Vec<PathBuf> =
        std::fs::read_dir(expected).unwrap().map(|entry| entry.unwrap().path()).collect();
    assert_eq!(files.len(), fixture.responses, "{files:?}");
    for file in files {
        let stem = file.file_stem().unwrap().to_str().unwrap();
        let path = match stem {
            "kv__recurse" => "kv/?recurse&token=root".to_owned(),
            other => format!("{}?token=root", other.replace('_', "/")),
        };
        let volatile =
            if KEEPS_INDEXES.contains(&stem) { &VOLATILE_FIELDS[..1] } else { &VOLATILE_FIELDS };
        let text = std::fs::read_to_string(&file).unwrap();
        let lacking = fixture.lacks.iter().filter(|name| !text.contains(&format!("\"{name}\"")));
        let volatile = &Vec::from_iter(volatile.iter().chain(lacking).copied());
        let mut recorded: Value = serde_json::from_str(&text).unwrap();
        drop_own_service(&path, &mut recorded);
        let recorded = normalize(&recorded, volatile);
        wait_until(TIMEOUT, &format!("{path} is answered as before"), || {
            let actual = normalize(&agent.try_get_json(&format!("/v1/{path}"))?, volatile);
            if actual == recorded {
                return Ok(());
            }
            let (was, is) = (recorded.to_string(), actual.to_string());
            let same = was.chars().zip(is.chars()).take_while(|(was, is)| was == is).count();
            let brief = |text: &str| {
                String::from_iter(text.chars().skip(same.saturating_sub(100)).take(400))
            };
            Err(format!("was {}\nis {}\n{}", brief(&was), brief(&is), agent.log()))
        });
    }
}

#[test]
fn a_single_server_opens_release_0_0_0() {
    open_single_server(&RELEASE_0_0_0);
}

#[test]
fn a_single_server_opens_release_0_3_2() {
    open_single_server(&RELEASE_0_3_2);
}

#[test]
fn three_servers_and_a_client_agent_open_release_0_0_0() {
    open_cluster(&RELEASE_0_0_0);
}

#[test]
fn three_servers_and_a_client_agent_open_release_0_3_2() {
    open_cluster(&RELEASE_0_3_2);
}

fn open_single_server(fixture: &Fixture) {
    let root = unpack(fixture.archive);
    let settings = settings(fixture, &json!({"bootstrap": true}));
    let mut agent = agent(root.path(), "old1", 1, &root.path().join("single"), &settings);
    agent.start();
    compare(fixture, &agent, &root.path().join("expected/single"));
}

fn open_cluster(fixture: &Fixture) {
    let root = unpack(fixture.archive);
    let directory = |name: &str| root.path().join("cluster").join(name);
    let names = [("s2", 2), ("s3", 3), ("s4", 4), ("c5", 5)];
    let mut agents: Vec<Agent> = names
        .into_iter()
        .map(|(name, number)| {
            agent(root.path(), name, number, &directory(name), &settings(fixture, &json!({})))
        })
        .collect();
    // The stored member addresses have the old ports, so join explicitly.
    let servers: Vec<String> =
        agents[..3].iter().map(|agent| agent.spec.serf().to_string()).collect();
    for agent in &mut agents {
        let more = json!({"retry_join": servers, "retry_interval": "1s"});
        let settings = &mut agent.spec.settings;
        settings.extend(more.as_object().unwrap().clone());
        if agent.spec.is_server {
            settings.insert("bootstrap_expect".to_owned(), json!(3));
        }
        agent.start();
    }
    compare(fixture, &agents[3], &root.path().join("expected/cluster"));
}
