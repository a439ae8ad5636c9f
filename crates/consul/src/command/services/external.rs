//! `-external` of `consul services register` and `deregister`: services without an agent, which only the catalog has.
//!
//! Each instance has a node of its own, whose name follows from the instance's id.

use anyhow::{Result, anyhow, bail};
use client::{Client, Method, WriteOptions};
use model::{CRITICAL, DERIVED_CHECK, SERF_HEALTH};
use serde_json::{Value as Json, json};

use crate::console::Console;
use crate::flags::flags;
use crate::outcome::Failure;

/// The output of a check until its first result.
const NOT_RUN: &str = "This check has not run yet. Agents with external_checks.enabled run it.";

flags! {
    /// Flags for services without an agent.
    pub(super) struct ExternalFlags {
        /// The service has no agent, like a hosted database. It is on the node external-ID of the catalog.
        external: bool,
    }
}

fn node_of(id: &str) -> String {
    format!("external-{id}")
}

/// Refuses the flags that make no sense for an external service.
pub(super) fn validate(address: &str, check: Option<&Json>) -> Result<(), Failure> {
    if address.is_empty() {
        return Err(Failure::usage("-external needs -name and -address, and takes no files"));
    }
    if check.is_some_and(|check| !check["TTL"].is_null()) {
        return Err(Failure::usage(
            "-check-ttl needs an agent; -external takes -check-http, -check-tcp or -check-grpc",
        ));
    }
    Ok(())
}

/// Registers a service of flags, with its node and its check.
pub(super) async fn register(
    client: &Client,
    console: &mut Console<'_>,
    name: &str,
    mut body: Json,
) -> Result<()> {
    let id = body["ID"].as_str().filter(|id| !id.is_empty()).unwrap_or(name).to_owned();
    let (node, check_id) = (node_of(&id), format!("{DERIVED_CHECK}{id}"));
    let stored = checks_of(client, &node).await?;
    let mut take = |key: &str| body.as_object_mut().and_then(|fields| fields.remove(key));
    let (_, definition) = (take("Name"), take("Check"));
    (body["ID"], body["Service"]) = (id.as_str().into(), name.into());
    let mut registration = json!({
        "Node": node,
        "Address": body["Address"],
        // consul-esm selects its nodes by this pair.
        "NodeMeta": {"external-node": "true"},
        "Service": body,
    });
    if let Some(definition) = definition {
        // As at an agent, a check that is registered again keeps its result, unless that is of another target.
        let has_target = |it: &Json| {
            let text = |of: &Json, key: &str| of[key].as_str().unwrap_or_default().to_owned();
            let is_same = |key: &str| text(&it["Definition"], key) == text(&definition, key);
            ["HTTP", "TCP", "GRPC"].into_iter().all(is_same)
        };
        let unrun = json!({"Status": CRITICAL, "Output": NOT_RUN});
        let before = stored.iter().find(|it| it["CheckID"] == check_id && has_target(it));
        let before = before.unwrap_or(&unrun);
        registration["Check"] = json!({
            "CheckID": check_id,
            "Name": format!("Service '{name}' check"),
            "ServiceID": id,
            "Status": before["Status"],
            "Output": before["Output"],
            "Definition": definition,
        });
    }
    write(client, "/v1/catalog/register", &registration).await?;
    if registration["Check"]["Output"] == NOT_RUN {
        console.eprintln(format_args!(
            "The check of {name} is critical until an agent with external_checks.enabled has run it."
        ));
    }
    Ok(())
}

/// Deregisters a service, and its node unless that has got anything else.
pub(super) async fn deregister(client: &Client, id: &str) -> Result<()> {
    let node = node_of(id);
    let checks = checks_of(client, &node).await?;
    let found = read(client, "/v1/catalog/node/", &node).await?;
    let services =
        Vec::from_iter(found["Services"].as_object().into_iter().flat_map(|it| it.keys()));
    if !services.iter().any(|it| it.eq_ignore_ascii_case(id)) {
        bail!("the catalog has no such service on the node {node:?}, or the token may not read it");
    }
    let is_alone = services.len() == 1 && checks.iter().all(|it| it["ServiceID"] != "");
    let service = if is_alone { "" } else { id };
    write(client, "/v1/catalog/deregister", &json!({"Node": node, "ServiceID": service})).await
}

/// Mentions `-external` if the agent doesn't know the service that it should deregister.
pub(super) fn suggest(error: client::Error) -> anyhow::Error {
    match error {
        client::Error::Unexpected { code: 404, .. } => {
            let reason = error.to_string();
            anyhow!("{}; a service without an agent needs -external", reason.trim_end_matches('.'))
        }
        other => other.into(),
    }
}

/// Returns the checks of a node, or fails if it has an agent, which would undo the change.
async fn checks_of(client: &Client, node: &str) -> Result<Vec<Json>> {
    let checks: Option<Vec<Json>> =
        serde_json::from_value(read(client, "/v1/health/node/", node).await?)?;
    let checks = checks.unwrap_or_default();
    if checks.iter().any(|it| it["CheckID"] == SERF_HEALTH) {
        bail!("the node {node:?} has an agent, so it cannot have external services");
    }
    Ok(checks)
}

async fn read(client: &Client, path: &str, node: &str) -> Result<Json> {
    Ok(client.send_json(Method::GET, (path, node), None, &WriteOptions::default()).await?)
}

async fn write(client: &Client, path: &str, body: &Json) -> Result<()> {
    client.send_json(Method::PUT, (path, ""), Some(body), &WriteOptions::default()).await?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use crate::testing::mock_agent::{MockAgent, MockResponse};

    const DB: &str = "-external -name=db -address=h -port=5432 -check-tcp=h:5432";

    /// An agent whose catalog has these checks and services on every node.
    fn catalog(checks: Value, services: Value) -> MockAgent {
        MockAgent::tcp(move |request| {
            MockResponse::ok(match request.line.split('/').nth(3) {
                Some("node") if request.line.contains("/health/") => checks.to_string(),
                Some("node") => json!({"Services": services}).to_string(),
                _ => "true".to_owned(),
            })
        })
    }

    fn last_body(mock: &MockAgent) -> Value {
        serde_json::from_slice(&mock.requests().pop().unwrap().body).unwrap()
    }

    #[test]
    fn registers_node_service_and_check_at_once() {
        let mock = catalog(json!([]), json!({}));
        assert_eq!(mock.run("services register", DB).0, 0);
        let expected = json!({
            "Node": "external-db", "Address": "h", "NodeMeta": {"external-node": "true"},
            "Service": {
                "ID": "db", "Service": "db", "Address": "h", "Port": 5432,
                "Tags": [], "Meta": {}, "TaggedAddresses": {},
            },
            "Check": {
                "CheckID": "service:db", "Name": "Service 'db' check", "ServiceID": "db",
                "Status": "critical", "Output": super::NOT_RUN,
                "Definition": {"TCP": "h:5432", "Interval": "10s"},
            },
        });
        assert_eq!(last_body(&mock), expected);
    }

    #[test]
    fn a_check_keeps_its_result_only_for_the_same_target() {
        for (target, status) in [("h:5432", "passing"), ("old:5432", "critical")] {
            let check = json!({
                "CheckID": "service:db", "Status": "passing", "Output": "", "Definition": {"TCP": target},
            });
            let mock = catalog(json!([check]), json!({"db": {}}));
            assert_eq!(mock.run("services register", DB).0, 0);
            assert_eq!(last_body(&mock)["Check"]["Status"], status);
        }
    }

    #[test]
    fn refuses_what_needs_an_agent_and_nodes_that_have_one() {
        let mock = catalog(json!([{"CheckID": "serfHealth"}]), json!({"db": {}}));
        for (command, flags, reason) in [
            ("services register", "-external -name=db", "needs -name and -address"),
            ("services register", "-external db.hcl", "takes no files"),
            ("services register", "-external -name=db -address=h -check-ttl=5s", "needs an agent"),
            ("services register", DB, "has an agent"),
            ("services deregister", "-external db.hcl", "needs -id"),
            ("services deregister", "-external -id=db", "has an agent"),
        ] {
            let (status, text) = mock.run(command, flags);
            assert!(status == 1 && text.contains(reason), "{flags}: {text}");
        }
        assert!(mock.request_lines().iter().all(|line| line.starts_with("GET")));
    }

    #[test]
    fn an_id_that_the_agent_lacks_may_be_external() {
        let mock = MockAgent::tcp(|_| MockResponse::status(404, "Unknown service ID"));
        let (status, text) = mock.run("services deregister", "-id=db");
        assert!(status == 1 && text.contains("needs -external"), "{text}");
    }

    #[test]
    fn the_node_goes_with_its_last_service() {
        for (services, id) in [(json!({"db": {}}), ""), (json!({"db": {}, "other": {}}), "db")] {
            let mock = catalog(json!([]), services);
            assert_eq!(mock.run("services deregister", "-external -id=db").0, 0);
            assert_eq!(last_body(&mock), json!({"Node": "external-db", "ServiceID": id}));
            let (status, text) = mock.run("services deregister", "-external -id=gone");
            assert!(status == 1 && text.contains("no such service"), "{text}");
        }
    }
}
